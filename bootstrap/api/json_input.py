"""JSON from callers. Its shape is measured before it is parsed: two bytes of it can take hundreds in memory."""

from __future__ import annotations

from itertools import accumulate
from typing import Any, Final, NamedTuple

import msgspec

from callboard.api.problems import Refusal

DEPTH_MAX: Final = 64
DECODED_MAX_BYTES: Final = 40 << 20
_NOT_STRUCTURE: Final = bytes(set(range(256)) - set(b'"[]{},:'))
_NESTING: Final = {"[": 1, "{": 1, "]": -1, "}": -1, ",": 0, ":": 0}


class Weights(NamedTuple):
    """The memory that each part of a JSON text takes until its job is encoded. The defaults are for plain data."""

    object_bytes: int = 400
    array_bytes: int = 200
    member_bytes: int = 100
    value_bytes: int = 30


def _structure(data: bytes) -> str:
    """Return the brackets, commas and colons outside of strings."""
    marks = data.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_STRUCTURE).replace(b'""', b"")
    return "".join(marks.decode().split('"')[::2])


def decoded_bytes(data: bytes, weights: Weights) -> int:
    """Estimate the memory that this JSON takes once it is decoded."""
    structure = _structure(data)
    return sum(structure.count(mark) * weight for mark, weight in zip("{[:,", weights, strict=True))


def check_decoded_size(size_bytes: int) -> None:
    """Raise Refusal if an estimate is over the limit."""
    if size_bytes > DECODED_MAX_BYTES:
        raise Refusal(
            413,
            "PayloadTooLarge",
            f"the body has too many values: they would take about "
            f"{size_bytes / (1 << 20):.1f} MiB in memory, and the limit is {DECODED_MAX_BYTES >> 20}; send "
            "them in several parts, or pass a reference",
        )


def parse_json(body: bytes) -> Any:
    """Return the JSON value of a body. Raises Refusal."""
    if max(accumulate(map(_NESTING.__getitem__, _structure(body))), default=0) > DEPTH_MAX:
        raise Refusal(422, "NestedTooDeeply", f"the body is nested more than {DEPTH_MAX} levels deep: flatten it")
    check_decoded_size(decoded_bytes(body, Weights()))
    try:
        return msgspec.json.decode(body)
    except (msgspec.DecodeError, ValueError) as error:
        raise Refusal(400, "InvalidJson", f"the body must be one JSON value in UTF-8: {error}") from error
