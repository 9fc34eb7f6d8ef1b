"""What people type or save, as they meant it: texts with what editors, shells and env files leave at their ends."""

from __future__ import annotations

import re
from typing import Final

_UNSEEN: Final = "\ufeff\u200b"
"""A byte-order mark, and the blank without width that copied pages have."""
_QUOTES: Final = ("'", '"')
_UTF16: Final = (b"\xff\xfe", b"\xfe\xff")
_UNITS_S: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "min": 60.0, "h": 3_600.0, "d": 86_400.0}
_DURATION: Final = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*(ms|s|min|m|h|d)", re.IGNORECASE)


def bare(text: str) -> str:
    """The text without blanks, line ends, what can't be seen, and one pair of quotes around it."""
    text = text.strip().strip(_UNSEEN).strip()
    if len(text) > 1 and text[0] == text[-1] and text[0] in _QUOTES:
        return text[1:-1].strip()
    return text


def bare_address(text: str) -> str:
    """The same of an address; its scheme in small letters."""
    scheme, slashes, rest = bare(text).partition("://")
    return f"{scheme.lower()}{slashes}{rest}" if slashes else scheme


def decoded(data: bytes) -> str:
    """A text file's text: UTF-8, or what its byte-order mark says. Raises UnicodeDecodeError."""
    return data.decode("utf-16" if data.startswith(_UTF16) else "utf-8-sig")


def duration_s(text: str) -> float | None:
    """Seconds of `10s`, `5m`, `1h30m`, `250ms`, `2d`; None where it is no such text."""
    total, place = 0.0, 0
    while found := _DURATION.match(text, place):
        total, place = total + float(found[1]) * _UNITS_S[found[2].lower()], found.end()
    return total if place and not text[place:].strip() else None
