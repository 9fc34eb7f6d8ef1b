"""Message bodies that don't fit into a job, in entries of their own.

A job's `data` entries are deleted with it, but can be written only once it exists. So the sender stages the body in
entries that expire, pushes the job, and then moves the body to it. Wherever the sender dies, no job lacks its body.
"""

from __future__ import annotations

import zlib
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from callboard.core.celery_broker.messages import BodyReference, check_size, decompress
from callboard.core.celery_broker.names import job_id_of
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import CELERY_MESSAGE, DATA
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.core.results.large_results import PART_BYTES

if TYPE_CHECKING:
    from callboard.core.celery_broker.messages import Message
    from callboard.core.kv.store import KvStore

_STAGED_TTL_S: Final = 30 * 86_400


class LargeBody:
    """A body that is being sent. Each write can be repeated, and takes one part: a store serves nobody meanwhile.

    Attributes:
        message: The message, with a reference in place of its body.
    """

    def __init__(self, queue: str, message: Message) -> None:
        """Compress and split the body. Raises PayloadTooLarge."""
        check_size(message)
        data = zlib.compress(message.body, zlib.Z_BEST_SPEED)
        parts = [data[start : start + PART_BYTES] for start in range(0, len(data), PART_BYTES)]
        name = sha256(ascii((queue, message.delivery_tag)).encode() + data).hexdigest()[:32]
        reference = BodyReference(name, len(parts))
        self.message = message._replace(body=b"", large_body=reference)
        self._parts = dict(zip(_part_ids(reference, message.task_id), parts, strict=True))

    def stage(self, store: KvStore, delay_s: float) -> None:
        """Write the body before its job is pushed with this delay."""
        ttl_ms = round((delay_s + _STAGED_TTL_S) * 1000)
        for part_id, data in self._parts.items():  # the push makes them durable
            store.apply_changes([Change([Put(CELERY_MESSAGE, part_id, data, position=ttl_ms, from_now=True)])])

    def attach(self, store: KvStore, job_id: str) -> None:
        """Move the body to its job, or delete it if that is gone."""
        for part_id, data in self._parts.items():
            keep = Change([Put(DATA, part_id, data, job_id)], owner=job_id)
            store.apply_changes([keep, Change([Drop(CELERY_MESSAGE, part_id)])])

    def discard(self, store: KvStore) -> None:
        """Delete the staged body of a job that was refused."""
        store.apply_changes([Change([Drop(CELERY_MESSAGE, part_id) for part_id in self._parts])])


def with_body(store: KvStore, message: Message) -> Message:
    """Return a message with its body in place of a reference. Raises CodecError."""
    if message.large_body is None:
        return message
    parts: list[bytes] = []
    for part_id in _part_ids(message.large_body, message.task_id):
        # In this order, a part that is moved during the read is found.
        staged, attached = store.read_entries([ByIds(CELERY_MESSAGE, [part_id]), ByIds(DATA, [part_id])]).entries
        if not (found := staged or attached):
            raise CodecError(f"the large body of task {message.task_id} was deleted with the job that first had it")
        parts.append(found[0].data)
    return message._replace(body=decompress(b"".join(parts)), large_body=None)


def _part_ids(reference: BodyReference, task_id: str) -> list[str]:
    """Return the ids of a body's entries. They end with the task's, by which an erasure finds staged ones."""
    return [f"{reference.name}:{number} {job_id_of(task_id)}" for number in range(reference.parts)]
