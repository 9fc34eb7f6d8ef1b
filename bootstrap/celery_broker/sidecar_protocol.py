"""The messages between Celery's worker and its sidecar: msgpack lists on a socket pair, with a verb first."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from callboard.core.codec import SMALL

if TYPE_CHECKING:
    import socket
    from collections.abc import Sequence

    from callboard.core.records import Token

_RECEIVE_BYTES: Final = 1 << 16
ALIVE_S: Final = 2.0
"""The interval at which a sidecar shows that it is not frozen."""


class WorkerSpec(NamedTuple):
    """What a worker offers. It is the first message, and is sent again after a change.

    Attributes:
        tasks: Each task's own name and its `TaskOptions`, by its job's name.
        buffered: The job names of the tasks with a Strategy of their own.
        buffer_max: The most messages that those hold together.
        facts: What `catalog.register_node` stores.
        is_ordered: A queue is served only while those before it are empty.
    """

    pid: int
    concurrency: int
    queues: Sequence[str]
    tasks: dict[str, tuple[str, Sequence[Any]]]
    buffered: Sequence[str]
    buffer_max: int
    bindings: Sequence[Sequence[str]]
    facts: dict[str, Any]
    is_ordered: bool = False


class Run(NamedTuple):
    """A job for the worker.

    Attributes:
        failure: The kind and message of its error, if it has failed and is only to be reported to Celery.
        lease_boot_s: The end of the node's lease.
        accept_within_s: See `is_overdue`.
    """

    number: int
    job_id: str
    name: str
    queue: str
    body: bytes
    at_most_once: bool
    is_redelivered: bool
    failure: Sequence[str] | None
    token: Token
    lease_boot_s: float
    sent_boot_s: float
    accept_within_s: float

    def is_overdue(self, last_start_boot_s: float, now_boot_s: float) -> bool:
        """Return True if the worker has started nothing for so long that it must leave this job to others.

        The worker asks after it has sent "started", and the sidecar after it has read all that was sent. So the worker
        never runs a job that the sidecar has released.
        """
        return now_boot_s > max(self.sent_boot_s, last_start_boot_s) + self.accept_within_s


class End(NamedTuple):
    """The end of a run, with the fields of `RunEnd`."""

    kind: int
    error: Sequence[str] | None = None
    result: bytes | None = None
    retry_after_s: float | None = None
    snooze_s: float | None = None
    permanent: bool = False


def pack(*message: object) -> bytes:
    """Encode a message."""
    return bytes(msgpack.packb(message, unicode_errors="backslashreplace", **SMALL))


class Receiver:
    """The messages from a socket."""

    def __init__(self, sock: socket.socket) -> None:
        """Read from this socket."""
        self._socket = sock
        self.messages = msgpack.Unpacker(read_size=_RECEIVE_BYTES)

    def receive(self) -> bool:
        """Wait for data, and add it to `messages`. Return False if the other process has closed its end."""
        try:
            data = self._socket.recv(_RECEIVE_BYTES)
        except ConnectionError:
            return False
        self.messages.feed(data)
        return bool(data)
