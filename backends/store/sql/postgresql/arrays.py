"""Binary encoding of PostgreSQL arrays. psycopg's own encoder takes microseconds per value."""

from __future__ import annotations

import re
import struct
from functools import cache
from typing import TYPE_CHECKING, Any, ClassVar, Final

from psycopg.adapt import AdaptersMap, Dumper
from psycopg.pq import Format
from psycopg.types.numeric import Int8BinaryDumper

if TYPE_CHECKING:
    from collections.abc import Sequence

    from psycopg.abc import AdaptContext

_CAST: Final = re.compile(r"\$(\d+)::(\w+)\[\]")
_HEADER: Final = struct.Struct(">iiIii")  # dimensions, has nulls, element type, length, lower bound
_LENGTH: Final = struct.Struct(">i")
_NULL: Final = _LENGTH.pack(-1)
_INT: Final = struct.Struct(">iq")


class Array:
    """Values of one type, which may include None. `oid` and `element` are PostgreSQL's array and value types."""

    __slots__ = ("values",)
    oid: ClassVar[int]
    element: ClassVar[int]

    def __init__(self, values: Sequence[Any]) -> None:
        self.values = values

    def __eq__(self, other: object) -> bool:
        """Compare by value, so that a transaction finds the result of a call that it has sent ahead."""
        return isinstance(other, type(self)) and self.values == other.values

    def __hash__(self) -> int:
        return len(self.values)

    @staticmethod
    def pack(value: Any) -> bytes:
        """Encode one value with a length prefix."""
        raise NotImplementedError


class Ints(Array):
    """bigint[]."""

    __slots__ = ()
    oid = 1016
    element = 20

    @staticmethod
    def pack(value: int) -> bytes:
        return _INT.pack(8, value)


class Texts(Array):
    """text[]."""

    __slots__ = ()
    oid = 1009
    element = 25

    @staticmethod
    def pack(value: str) -> bytes:
        data = value.encode()
        return _LENGTH.pack(len(data)) + data


class Blobs(Array):
    """bytea[]."""

    __slots__ = ()
    oid = 1001
    element = 17

    @staticmethod
    def pack(value: bytes) -> bytes:
        return _LENGTH.pack(len(value)) + value


def array(values: Sequence[Any]) -> Array:
    """Wrap integers or strings, judging by the first value. The statement's cast gives an empty array its type."""
    return Texts(values) if values and isinstance(values[0], str) else Ints(values)


class _ArrayDumper(Dumper):
    format = Format.BINARY

    def __init__(self, cls: type[Array], context: AdaptContext | None = None) -> None:
        super().__init__(cls, context)
        self.oid = cls.oid

    def dump(self, obj: Array) -> bytes:
        """Encode the array in PostgreSQL's binary format."""
        values, pack = obj.values, obj.pack
        if not values:
            return _HEADER.pack(0, 0, obj.element, 0, 0)[:12]
        nulls = None in values
        if values.count(values[0]) == len(values):  # encode a shared value only once
            packed = [_NULL if nulls else pack(values[0])] * len(values)
        else:
            packed = [_NULL if value is None else pack(value) for value in values] if nulls else [*map(pack, values)]
        return b"".join([_HEADER.pack(1, nulls, obj.element, len(values), 1), *packed])


def register_dumpers(adapters: AdaptersMap) -> None:
    """Make a connection or cursor encode these arrays, and every integer as a bigint."""
    adapters.register_dumper(int, Int8BinaryDumper)
    for kind in (Ints, Texts, Blobs):
        adapters.register_dumper(kind, _ArrayDumper)


KINDS: Final[dict[str, type[Array]]] = {
    "bigint": Ints,
    "smallint": Ints,
    "integer": Ints,
    "text": Texts,
    "bytea": Blobs,
}
"""Array classes by the element type of a statement's cast."""


@cache
def kinds(statement: str) -> tuple[type[Array], ...]:
    """Return the array classes for a statement's parameters, in order."""
    found = {int(number): KINDS[kind] for number, kind in _CAST.findall(statement)}
    return tuple(found[number] for number in sorted(found))


def columns(statement: str, rows: Sequence[tuple[object, ...]]) -> list[Array]:
    """Transpose rows into the arrays that a statement takes."""
    return transposed(kinds(statement), rows)


def transposed(classes: Sequence[type[Array]], rows: Sequence[tuple[object, ...]]) -> list[Array]:
    """Transpose rows into one array per column."""
    return [kind(column) for kind, column in zip(classes, zip(*rows, strict=True), strict=True)]
