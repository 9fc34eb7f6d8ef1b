"""The relay's frames: a length of four bytes, then msgpack. Records and errors are named from closed tables."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from enum import Enum
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

import msgpack
import msgspec

from callboard.backends.store.refusals import StoreClosed
from callboard.core import errors
from callboard.core.codec import SMALL
from callboard.core.errors import CodecError, PushOutcomeUnknown, QueueError, StoreError, Unserialisable, in_words
from callboard.core.kv import values
from callboard.core.kv.groups import shared_keys
from callboard.core.kv.values import Change, Drop, Expect, Put, WriteResult
from callboard.core.lifecycle import Event
from callboard.core.records import NewJobs, Token, batches, jobs, nodes, operators, wait_lists, workflows

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

READS: Final = frozenset(
    {
        "counts",
        "fence",
        "in_order",
        "job",
        "job_states",
        "jobs",
        "read_entries",
        "read_wait_lists",
        "records",
        "sessions",
        "unroutable_jobs",
        "waiting",
        "workflows",
        "job_counts",
    }
)
WRITES: Final = frozenset({"apply_changes", "await_end", "cancel", "push", "retry_failed", "retry_these", "set_queue"})
"""The store operations that a node makes for its jobs."""
REQUEST_MAX_BYTES: Final = 16 << 20
REPLY_MAX_BYTES: Final = (1 << 32) - 1
_HEADER_BYTES: Final = 4
_READ_BYTES: Final = 64 << 10
_RECORD: Final = 0
"""The only key of a map that stands for a record. Other maps have strings as keys."""

_ERRORS: Final[dict[str, type[QueueError]]] = {
    kind.__name__: kind
    for kind in (*vars(errors).values(), StoreClosed)
    if isinstance(kind, type) and issubclass(kind, QueueError)
}
_PLAIN: Final[dict[type, Callable[[Any], object]]] = {
    str: str.__str__,
    int: int,
    float: float,
    bytes: bytes,
    dict: dict,
    list: list,
    tuple: list,
}
"""Conversions for subclasses, such as a StrEnum that names a queue."""


def _forms(kind: Any) -> tuple[Callable[[Any], object], Callable[[Any], object]] | None:
    """Return the functions that take a record apart and rebuild it, or None if the class is no record."""
    if issubclass(kind, Enum):
        return attrgetter("value"), kind
    if kind is NewJobs:
        return attrgetter("parts"), kind
    if kind is frozenset:
        return list, kind
    if hasattr(kind, "_fields"):
        return list, partial(tuple[Any, ...].__new__, kind)
    build: Callable[..., object] = kind
    if is_dataclass(kind):
        names = [field.name for field in fields(kind)]
        return (lambda record: {name: getattr(record, name) for name in names}), lambda parts: build(**parts)
    return None


_CLASSES: Final[list[Any]] = [
    Event,
    frozenset,
    *(
        one
        for module in (values, batches, jobs, nodes, operators, wait_lists, workflows)
        for one in vars(module).values()
        if isinstance(one, type) and one.__module__ == module.__name__
    ),
]
_SPLIT: Final = {kind: forms[0] for kind in _CLASSES if (forms := _forms(kind))}
_BUILD: Final = {kind.__name__: forms[1] for kind in _CLASSES if (forms := _forms(kind))}


def _plain(value: Any) -> object:
    kind = value.__class__
    if kind is tuple:
        return list(value)
    if (split := _SPLIT.get(kind)) is not None:
        return {_RECORD: [kind.__name__, split(value)]}
    for base, convert in _PLAIN.items():
        if isinstance(value, base):
            return convert(value)
    raise TypeError(f"a {kind.__name__} is not a record of the store")


def _record(found: dict[Any, Any]) -> object:
    if _RECORD not in found:
        return found
    name, parts = found[_RECORD]
    return _BUILD[name](parts)


def framed(body: bytes) -> bytes:
    """Put the length before a frame's body."""
    return len(body).to_bytes(_HEADER_BYTES) + body


def frame(*parts: object) -> bytes:
    """Encode one frame. Raises Unserialisable."""
    packer = msgpack.Packer(default=_plain, strict_types=True, unicode_errors="surrogatepass", **SMALL)
    try:
        return framed(packer.pack(list(parts)))
    except (TypeError, ValueError, OverflowError) as error:
        raise Unserialisable(f"a store call can't pass between a job and its node: {error}", cause=error) from error


def decode(body: bytes | memoryview) -> Any:
    """Decode a frame's body, with tuples for lists. Raises CodecError."""
    try:
        return msgpack.unpackb(
            body,
            use_list=False,
            strict_map_key=False,
            object_hook=_record,
            unicode_errors="surrogatepass",
            max_ext_len=0,
        )
    except (KeyError, TypeError, ValueError, msgpack.UnpackException) as error:
        raise CodecError(f"not a frame of the store relay: {type(error).__name__}", cause=error) from error


class Connection:
    """One end of a socket between a worker process and its node."""

    def __init__(self, sock: socket.socket, max_bytes: int) -> None:
        """Take over the socket. `max_bytes` limits the frames that arrive."""
        self.sock = sock
        self.open = True
        self._max_bytes = max_bytes
        self._buffer = bytearray()

    def receive(self) -> Any:
        """Return the next frame, decoded. Raises as `receive_body` and `decode` do."""
        return decode(self.receive_body())

    def receive_body(self) -> memoryview:
        """Return the next frame's body. After a TimeoutError or BlockingIOError it may be called again.

        Raises:
            OSError: The other end has closed the socket.
            CodecError: The frame is too large.
        """
        buffer = self._buffer
        while len(buffer) < (end := _HEADER_BYTES + int.from_bytes(buffer[:_HEADER_BYTES])):
            if end > self._max_bytes:
                raise CodecError(f"a frame of {end:,} bytes exceeds the limit of {self._max_bytes:,}")
            if not (data := self.sock.recv(_READ_BYTES)):
                raise ConnectionResetError("the socket was closed")
            buffer += data
        self._buffer = buffer[end:]
        return memoryview(buffer)[_HEADER_BYTES:end]

    def close(self) -> None:
        """Close this process's copy of the socket. Idempotent."""
        self.open = False
        self.sock.close()

    __del__ = close  # a fork drops its parent's connections


def encode_error(error: Exception) -> tuple[object, ...]:
    """Return an error as plain data, under the nearest class that jobs know."""
    if not isinstance(error, QueueError):
        return StoreError.__name__, f"a store call failed in the node: {in_words(error)}", None
    name = next(kind.__name__ for kind in type(error).__mro__ if _ERRORS.get(kind.__name__) is kind)
    if isinstance(error, PushOutcomeUnknown):
        return name, error.message, error.job_ids
    return name, error.message, error.job if isinstance(error.job, str) else None


def decode_error(name: str, message: str, subject: object) -> QueueError:
    """Rebuild an error from `encode_error`."""
    return _ERRORS[name](message, subject)


# A connection for shared commits has one form of request and reply, which msgspec encodes and validates in C.

_COMMIT: Final = msgspec.msgpack.Decoder(
    list[tuple[list[Put], list[Drop], list[Expect], tuple[str, Token] | None, tuple[str, ...], str]]
)
decode_commit_reply: Final = msgspec.msgpack.Decoder(tuple[bytes, WriteResult | None]).decode
"""Return a reply's encoded error and its result. It has neither if the write was declined."""
DECLINED: Final = framed(msgspec.msgpack.encode((b"", None)))


def commit_request(changes: Sequence[Change]) -> bytes | None:
    """Return the frame of a write, or None if it can't share a commit."""
    if not shared_keys(changes):
        return None
    try:
        return framed(msgspec.msgpack.encode(list(map(_commit_fields, changes))))
    except TypeError, ValueError, OverflowError:  # the store itself says what is wrong with it
        return None


def _commit_fields(change: Change) -> tuple[object, ...]:
    """Return what is sent of a change. Puts and drops travel apart, so it has only the last write of each entry."""
    writes = {write[:2]: write for write in change.writes}.values() if len(change.writes) > 1 else change.writes
    puts: list[Put] = []
    drops: list[Drop] = []
    for write in writes:
        if isinstance(write, Put):
            puts.append(write)
        elif isinstance(write, Drop):
            drops.append(write)
    return puts, drops, change.expects, change.run, change.notify, change.owner


def decode_commit(body: memoryview) -> list[Change] | None:
    """Return the changes of a `commit_request`, or None if a value has another type. Raises CodecError."""
    try:
        return [
            Change([*puts, *drops], expects, run=run, notify=notify, owner=owner)
            for puts, drops, expects, run, notify, owner in _COMMIT.decode(body)
        ]
    except msgspec.ValidationError:
        return None
    except (msgspec.DecodeError, UnicodeError) as error:
        raise CodecError(f"not a frame of the store relay: {type(error).__name__}", cause=error) from error


def commit_reply(outcome: WriteResult | Exception) -> bytes:
    """Return the frame that answers a `commit_request`."""
    if isinstance(outcome, Exception):
        return framed(msgspec.msgpack.encode((frame(*encode_error(outcome))[_HEADER_BYTES:], None)))
    return framed(msgspec.msgpack.encode((b"", outcome)))
