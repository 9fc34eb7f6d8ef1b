"""SQL literals for statement parameters, because the driver has no server-side parameter binding.

No value can escape its literal under any sql_mode: text with special characters is written in hexadecimal.
"""

from __future__ import annotations

import re
from functools import lru_cache
from math import isfinite
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import InvalidArgument
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_PLAIN: Final = re.compile(r"[A-Za-z0-9_.:@/+\- ]{0,255}\Z")
_VALUE: Final = re.compile(r"\?(\d*)")
_INT_MIN: Final = -(1 << 63)
_INT_MAX: Final = (1 << 63) - 1
_VALUES: Final = re.compile(r"(INSERT .*\bVALUES )(\([^()]*\))(.*)", re.DOTALL)


class Many(tuple[object, ...]):
    """A parenthesised list of values, for `IN ?` or a row of `VALUES`."""

    __slots__ = ()


class Written(str):
    """SQL text that is inserted verbatim."""

    __slots__ = ()


class Listed(tuple[object, ...]):
    """A list of values without parentheses."""

    __slots__ = ()


def literal(value: object) -> str:
    """Return the value as a SQL literal.

    Raises:
        InvalidArgument: The server can't store the value.
    """
    write = _WRITERS.get(type(value))
    if write is not None:
        return str(write(value))
    if isinstance(value, Written):
        return str(value)
    for kind, write_kind in _WRITERS.items():  # a subclass, such as an IntEnum
        if isinstance(value, kind):
            return str(write_kind(value))
    raise InvalidArgument(f"{quoted(value)} can't be stored")


def _int(value: Any) -> str:
    if not _INT_MIN <= value <= _INT_MAX:
        raise InvalidArgument("a whole number of more than 64 bits can't be stored")
    return str(int(value))


def _float(value: Any) -> str:
    if not isfinite(value):
        raise InvalidArgument(f"{value!r} can't be stored")
    return repr(float(value))


def _many(values: Any) -> str:
    if not values:
        return "(NULL)"
    get = _WRITERS.get  # hot path: used for each value of each pushed row
    return f"({','.join([write(value) if (write := get(type(value))) else literal(value) for value in values])})"


def _listed(values: Any) -> str:
    return ",".join(map(literal, values))


def _text(value: Any) -> str:
    if _PLAIN.match(value):
        return f"'{value}'"
    try:
        return f"_utf8mb4 x'{value.encode().hex()}'"
    except UnicodeEncodeError as error:
        raise InvalidArgument(f"{value[:60]!r} is not valid Unicode and can't be stored", cause=error) from error


_WRITERS: Final[dict[type, Any]] = {
    int: _int,
    str: _text,
    bytes: lambda value: f"x'{value.hex()}'",
    float: _float,
    Many: _many,
    Listed: _listed,
    type(None): lambda _: "NULL",
}


class Statement:
    """A statement, split at its placeholders."""

    __slots__ = ("_numbered", "_order", "_parts", "_rows")

    def __init__(self, text: str) -> None:
        """Parse the placeholders: `?`, or `?1`, `?2` if one is used twice."""
        self._parts = tuple(_VALUE.split(text)[::2])
        numbers = _VALUE.findall(text)
        self._order = tuple(int(number) - 1 if number else position for position, number in enumerate(numbers))
        self._numbered = any(numbers)
        found = _VALUES.fullmatch(text)
        whole = found is not None and "?" not in found[3]
        self._rows = (found[1], Statement(found[2]), found[3]) if found is not None and whole else None

    def filled(self, values: Sequence[object]) -> str:
        """Return the SQL with the values filled in."""
        if len(values) != len(self._order) and not self._numbered:
            raise ValueError(f"{len(values)} values for {len(self._order)} placeholders")
        literals = [literal(value) for value in values]
        parts = self._parts
        return parts[0] + "".join([literals[position] + parts[at] for at, position in enumerate(self._order, 1)])

    def for_rows(self, rows: Sequence[tuple[object, ...]], max_chars: int) -> list[str]:
        """Return SQL that runs the statement for each row, merged into multi-row INSERTs where possible.

        Args:
            rows: The values of each row.
            max_chars: The maximum length of each text, unless one row needs more.
        """
        if self._rows is not None:
            head, values, tail = self._rows
            return [head + chunk + tail for chunk in _chunks([values.filled(row) for row in rows], ",", max_chars)]
        return [self.filled(row) for row in rows]


def _chunks(texts: Sequence[str], glue: str, max_chars: int) -> list[str]:
    """Join texts into as few chunks as `max_chars` allows."""
    return [glue.join(part) for part in parts_within(texts, max_chars, len(glue))]


def parts_within[Text: str](texts: Sequence[Text], max_chars: int, glue_chars: int = 0) -> Iterator[Sequence[Text]]:
    """Split texts into as few parts as `max_chars` allows."""
    begin = chars = 0
    for position, text in enumerate(texts):
        if chars and chars + len(text) > max_chars:
            yield texts[begin:position]
            begin, chars = position, 0
        chars += len(text) + glue_chars
    yield texts[begin:]


def joined(texts: Sequence[str], max_chars: int) -> list[str]:
    """Join statements into messages."""
    return _chunks(texts, ";", max_chars) if texts else []


@lru_cache(maxsize=1024)
def statement(text: str) -> Statement:
    """Parse a statement, with caching."""
    return Statement(text)
