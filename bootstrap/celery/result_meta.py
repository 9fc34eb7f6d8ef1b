"""The data that Celery's result backend stores beside results: exceptions, states, task ids, children, groups.

Each is a key-value entry of the kind `data`, which a payload key encrypts. It is deleted with the job that owns it.

| id | owner | data |
|---|---|---|
| `celery task` and a digest of a task's id | its workflow | the id of its job |
| `celery children` and that of a job's id | the job | the results of what it pushed, as tuples |
| `celery group` and that of a group's id | its last job, or that job's workflow | its results, as a tuple |
| `celery error` or `celery state`, and that of a job's id | the job | its full exception, or a custom state |
"""

from __future__ import annotations

import json
import zlib
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, PayloadTooLarge
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.core.results.large_results import EXPIRING, PART_BYTES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.context import JobContext
    from callboard.core.ports import JobStore

TASK: Final = "task"
CHILDREN: Final = "children"
GROUP: Final = "group"
_AT_ONCE: Final = 500
_TEXT_MAX_BYTES: Final = 16 << 20
_POSITION: Final = EXPIRING + 1  # entries at earlier positions are swept with the owner's large result
ERROR: Final = "error"
STATE: Final = "state"
MAX_BYTES: Final = 256 << 10


def _id(what: str, name: str) -> str:
    """Return an entry id of fixed length, whatever characters the name has."""
    return f"celery {what} {sha256(name.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def _packed(what: str, name: str, value: Any) -> bytes:
    text = json.dumps(value).encode()
    data = zlib.compress(text)
    if len(data) > PART_BYTES or len(text) > _TEXT_MAX_BYTES:
        raise PayloadTooLarge(f"the {what} of {name} can't be stored: the limit is about 20,000 ids")
    return data


def save(store: JobStore, owner: str, what: str, values: Mapping[str, Any], *, durable: bool = True) -> bool:
    """Store named values for as long as a job exists. Return False if it does not. Raises PayloadTooLarge."""
    puts = [Put(DATA, _id(what, name), _packed(what, name, value), owner, _POSITION) for name, value in values.items()]
    return all(
        store.apply_changes([Change(puts[at : at + _AT_ONCE], owner=owner)], durable=durable).done[0]
        for at in range(0, len(puts), _AT_ONCE)
    )


def load(store: JobStore, what: str, name: str) -> Any:
    """Return the value stored under a name, or None. Raises CodecError."""
    (found,) = store.read_entries([ByIds(DATA, [_id(what, name)])]).entries
    try:
        return json.loads(zlib.decompressobj().decompress(found[0].data, _TEXT_MAX_BYTES)) if found else None
    except (zlib.error, ValueError, RecursionError) as error:
        raise CodecError(
            f"the stored {what} of {name} can't be read: another program has written it, or it is "
            "encrypted with another payload key"
        ) from error


def drop(store: JobStore, what: str, name: str) -> None:
    """Delete the value stored under a name."""
    store.apply_changes([Change([Drop(DATA, _id(what, name))])], durable=True)


class StoredStatus(NamedTuple):
    """A job's stored exception and state. Each is empty if it is missing or unreadable."""

    error: dict[str, Any]
    state: dict[str, Any]


def save_status(store: JobStore, job_id: str, what: str, value: dict[str, Any], by: JobContext | str) -> bool:
    """Store plain data, replacing the previous value. Return False if the run has ended or the job is gone.

    Args:
        store: The job's store.
        job_id: The job that the data describes.
        what: ERROR or STATE.
        value: The data.
        by: The run that writes it, or a job's id. The data is deleted with that job.

    Raises:
        PayloadTooLarge: The data exceeds 256 KiB.
    """
    data = encode(value, max_bytes=MAX_BYTES, what=f"a task's {what}")
    put = Put(DATA, _id(what, job_id), data, by if isinstance(by, str) else by.job_id)
    change = Change([put], owner=by) if isinstance(by, str) else Change([put], run=(by.job_id, by.token))
    return store.apply_changes([change], durable=True).done[0]


def load_status(store: JobStore, job_id: str) -> StoredStatus:
    """Read a job's exception and state in one call."""
    ids = [_id(what, job_id) for what in (ERROR, STATE)]
    try:
        found = {
            entry.id: decode(entry.data, max_bytes=MAX_BYTES)
            for entry in store.read_entries([ByIds(DATA, ids)]).entries[0]
        }
    except CodecError:  # encrypted or foreign: fall back to the job's own record
        found = {}
    return StoredStatus(
        *(cast("dict[str, Any]", one) if isinstance(one := found.get(name), dict) else {} for name in ids)
    )
