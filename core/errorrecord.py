"""Why an attempt ended, within bounds, as the bytes that stores keep."""

from __future__ import annotations

from typing import Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, Unsealed
from callboard.core.records import ErrorRecord
from callboard.core.text.printable import storable

KIND_MAX: Final = 255
MESSAGE_MAX: Final = 2_000
TRACEBACK_MAX: Final = 16_000
"""Limits in characters. Of a message the beginning is kept, of a traceback the end."""
RECORD_MAX_BYTES: Final = 4 * (KIND_MAX + MESSAGE_MAX + TRACEBACK_MAX) + 64

_CUT: Final = "[...]"


def error_record(kind: str, message: str, traceback: str = "") -> ErrorRecord:
    """An ErrorRecord within the limits; characters that UTF-8 can't carry are escaped."""
    tail = storable(traceback)
    if len(tail) > TRACEBACK_MAX:
        tail = _CUT + tail[len(_CUT) - TRACEBACK_MAX :]
    return ErrorRecord(_head(kind, KIND_MAX), _head(message, MESSAGE_MAX), tail)


def encode_error(record: ErrorRecord) -> bytes:
    """Encode the record, cut to the limits first."""
    return encode(list(error_record(*record)), max_bytes=RECORD_MAX_BYTES, what="error record")


def decode_error(data: bytes) -> ErrorRecord:
    """The record in these bytes; fields that a newer version appended are left out. Of a sealed one, that it is sealed.

    Raises:
        CodecError: Raised when the bytes are no error record within the limits.
    """
    try:
        value = decode(data, max_bytes=RECORD_MAX_BYTES)
    except Unsealed as error:
        return error_record("Unsealed", error.message)
    match value:
        case [str(kind), str(message), str(traceback), *_]:
            return error_record(kind, message, traceback)
        case _:
            raise CodecError("not an error record: it is an array of kind, message and traceback")


def _head(text: str, limit: int) -> str:
    clean = storable(text)
    return clean if len(clean) <= limit else clean[: limit - len(_CUT)] + _CUT
