"""Frames on a node's socket: four bytes of length, most significant first, then one message as msgpack."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.codec import FRAME_HEADER_BYTES, FRAME_MAX_BYTES, take_frame
from callboard.core.errors import CodecError
from callboard.core.messages import encode_message

if TYPE_CHECKING:
    from callboard.core.messages import Message

HEADER_BYTES: Final = FRAME_HEADER_BYTES


def frame(message: Message) -> bytes:
    """Encode a message as one frame.

    Raises:
        PayloadTooLarge: It exceeds 1 MiB.
    """
    body = encode_message(message)
    return len(body).to_bytes(HEADER_BYTES, "big") + body


def body_length(header: bytes | bytearray | memoryview) -> int:
    """Return the length in a header, validated before anything is allocated for it.

    Raises:
        CodecError: It is 0 or more than 1 MiB.
    """
    length = int.from_bytes(header[:HEADER_BYTES], "big")
    if not 0 < length <= FRAME_MAX_BYTES:
        raise CodecError(f"a frame of {length:,} bytes was announced; 1 to {FRAME_MAX_BYTES:,} are allowed")
    return length


class FrameBuffer:
    """A buffer that assembles frames from a stream. It allocates only for bytes that have arrived."""

    def __init__(self) -> None:
        self._data = bytearray()

    def __len__(self) -> int:
        """Return the number of buffered bytes."""
        return len(self._data)

    def add(self, data: bytes) -> None:
        """Append received bytes. Call `take` before adding more."""
        self._data += data

    def take(self) -> bytes | None:
        """Remove and return the next complete frame's body, or None.

        Raises:
            CodecError: A header announces nothing or more than 1 MiB; the stream can't be read on.
        """
        return take_frame(self._data, body_length)
