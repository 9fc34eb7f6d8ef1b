"""Truncation, encoding and decoding of an attempt's error record."""

from __future__ import annotations

import re
from typing import Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, Unsealed
from callboard.core.records import ErrorRecord
from callboard.core.text.printable import storable

KIND_MAX: Final = 255
MESSAGE_MAX: Final = 2_000
TRACEBACK_MAX: Final = 16_000
"""Limits in characters. Truncation keeps the start of a message and the frames of a traceback."""
RECORD_MAX_BYTES: Final = 4 * (KIND_MAX + MESSAGE_MAX + TRACEBACK_MAX) + 64
UNREADABLE: Final = ErrorRecord("Unknown", "its error can't be read")

_CUT: Final = "[...]"
_FRAME: Final = re.compile(r'^(?=[ |]+File ")', re.MULTILINE)
_PART_MIN: Final = 1_500


def error_record(kind: str, message: str, traceback: str = "") -> ErrorRecord:
    """Build an ErrorRecord within the limits, escaping characters that UTF-8 can't encode."""
    return ErrorRecord(
        _head(kind, KIND_MAX), _head(message, MESSAGE_MAX), shorten_traceback(storable(traceback), TRACEBACK_MAX)
    )


def shorten_traceback(text: str, limit: int) -> str:
    """Fit a traceback into `limit` characters: cut its long messages first, and only then frames from its middle."""
    if len(text) <= limit:
        return text
    parts = _FRAME.split(text)  # each is a frame, and the last frame of an exception has its message
    left, part_max = limit, limit
    for done, size in enumerate(sorted(map(len, parts))):
        part_max = left // (len(parts) - done)
        if size > part_max:
            break
        left -= size
    return _ends("".join(_ends(part, max(part_max, _PART_MIN)) for part in parts), limit)


def _ends(text: str, limit: int) -> str:
    head = limit // 2
    return text if len(text) <= limit else text[:head] + _CUT + text[head + len(_CUT) - limit :]


def encode_error(record: ErrorRecord) -> bytes:
    """Encode the record, cut to the limits first."""
    return encode(list(error_record(*record)), max_bytes=RECORD_MAX_BYTES, what="error record")


def decode_error(data: bytes) -> ErrorRecord:
    """Decode a record, ignoring fields that a newer version appended. For an encrypted one, return a placeholder.

    Raises:
        CodecError: The bytes are no error record within the limits.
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


def read_error(data: bytes | None) -> ErrorRecord:
    """Decode a stored error for display. The record is empty if there is none, and `UNREADABLE` if it is corrupt."""
    try:
        return ErrorRecord("", "") if data is None else decode_error(data)
    except CodecError:
        return UNREADABLE


def _head(text: str, limit: int) -> str:
    clean = storable(text)
    return clean if len(clean) <= limit else clean[: limit - len(_CUT)] + _CUT
