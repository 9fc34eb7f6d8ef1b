"""The message base class, its tag registry, and encoding and decoding of untrusted bytes."""

from __future__ import annotations

from threading import Lock
from typing import TYPE_CHECKING, Any, ClassVar, Final

import msgspec

from callboard.core.codec import FRAME_MAX_BYTES, encode
from callboard.core.errors import CodecError

if TYPE_CHECKING:
    from collections.abc import Callable


_by_tag: dict[int, type[Message]] = {}


_tag_of: dict[type[Message], int] = {}
_envelope = msgspec.msgpack.Decoder(tuple[int, msgspec.Raw])
_decoders: dict[type[Message], msgspec.msgpack.Decoder[Any]] = {}
_making = Lock()
"""msgspec 0.22 crashes the process if two threads use a type for the first time concurrently."""
_MAKING_MAX_S: Final = 1.0
"""Building a decoder takes a millisecond. After a fork, the lock may be held by a thread that no longer exists."""


class Message(msgspec.Struct, frozen=True):
    """The base of all messages. It is a msgspec struct because dataclasses cost a tenth of a process's startup."""

    control: ClassVar[bool] = False
    coalesced: ClassVar[bool] = False


class Control(Message, frozen=True):
    """A message that overtakes the others in a mailbox."""

    control = True


class Coalesced(Message, frozen=True):
    """A message that is queued once, however often it is sent."""

    coalesced = True


def message[M: Message](tag: int) -> Callable[[type[M]], type[M]]:
    """Return a class decorator that registers a message's tag. Tags are part of the protocol and never change."""

    def register(cls: type[M]) -> type[M]:
        if tag in _by_tag:
            raise ValueError(f"tag {tag} is taken by {_by_tag[tag].__name__}")
        _by_tag[tag] = cls
        _tag_of[cls] = tag
        return cls

    return register


def encode_message(value: Message, *, max_bytes: int = FRAME_MAX_BYTES) -> bytes:
    """Encode a message as msgpack.

    Raises:
        PayloadTooLarge: It exceeds max_bytes.
    """
    fields = msgspec.to_builtins(value, builtin_types=(bytes,))
    return encode([_tag_of[type(value)], fields], max_bytes=max_bytes, what=type(value).__name__)


def decode_message(data: bytes | memoryview, *, max_bytes: int = FRAME_MAX_BYTES) -> Message:
    """Decode a message from untrusted bytes.

    Types and limits are checked. Unknown fields are ignored, as a newer node may send them. Only the message's declared
    types are built: decoded without a schema, 1 MiB of empty arrays is a million lists (60 MB, 200 ms).

    Raises:
        CodecError: The bytes are malformed, the tag is unknown, or a field is invalid.
    """
    if len(data) > max_bytes:
        raise CodecError(f"{len(data):,} bytes exceed the limit of {max_bytes:,}")
    what = "a message"
    try:
        tag, fields = _envelope.decode(data)
        kind = _by_tag.get(tag)
        if kind is None:
            raise CodecError(f"unknown message tag {tag}")
        what = kind.__name__
        decoder = _decoders.get(kind) or _make_decoder(kind)
        found: Message = decoder.decode(fields)
    except (msgspec.MsgspecError, ValueError, RecursionError, OverflowError) as error:
        raise CodecError(f"{what} can't be read: {error}"[:300], cause=error) from error
    return found


def message_from[M: "Message"](kind: type[M], fields: dict[str, Any]) -> M:
    """Build a message of a given class from plain data that did not arrive as msgpack.

    Raises:
        msgspec.ValidationError: A field is missing or of another type.
    """
    if kind not in _decoders:
        _make_decoder(kind)
    return msgspec.convert(fields, kind)


def _make_decoder(kind: type[Message]) -> msgspec.msgpack.Decoder[Any]:
    held = _making.acquire(timeout=_MAKING_MAX_S)
    try:
        return _decoders.setdefault(kind, msgspec.msgpack.Decoder(kind))
    finally:
        if held:
            _making.release()
