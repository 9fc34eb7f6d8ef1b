"""How far a migration is: a record in the store, written with each batch, so that another run can go on from there."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

import msgspec

from callboard.core.errors import CodecError, InvalidArgument, StoreError
from callboard.core.notes.rules import check
from callboard.core.notes.values import ID_MAX, Change

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from callboard.core.notes.values import Put

NAMED_MAX: Final = 1_000
"""Unreadable entries that the ledger names; it counts the others."""
WRITE_MAX_BYTES: Final = 4 << 20
WRITE_MAX_NOTES: Final = 2_000
_UNREADABLE: Final = (CodecError, InvalidArgument, AttributeError, LookupError, OverflowError, TypeError, ValueError)


class Entry(NamedTuple):
    """One thing of the old format.

    Attributes:
        name: for the report.
        notes: makes what it becomes; raises where it can't be read.
    """

    name: str
    notes: Callable[[], Sequence[Put]]


class Page(NamedTuple):
    """The next entries of a part.

    Attributes:
        cursor: where the part goes on, in its reader's way; empty at its end.
    """

    entries: Iterable[Entry]
    cursor: Sequence[Any] = ()


class Ledger(msgspec.Struct, frozen=True):
    """What a migration has done.

    Attributes:
        source: the version that the store had.
        not_carried: how many there were of what ends with the stop.
        done: the parts that are copied.
        cursor: where the next part goes on.
        carried: entries, by part.
        unreadable: the first entries that could not be read, each with the reason.
    """

    source: int
    not_carried: dict[str, int]
    done: tuple[str, ...] = ()
    cursor: tuple[Any, ...] = ()
    carried: dict[str, int] = {}
    unreadable: tuple[str, ...] = ()
    unreadable_count: int = 0

    @classmethod
    def read(cls, store: str, data: bytes) -> Self:
        """From the store.

        Raises:
            StoreError: Raised when they are none of ours.
        """
        try:
            return msgspec.msgpack.decode(data, type=cls)
        except msgspec.DecodeError as error:
            raise StoreError(f"job store {store}: the record of its migration can't be read ({error}); restore the "
                             "backup, and run `callboard migrate` again", cause=error) from error

    def packed(self) -> bytes:
        """As `read` takes it."""
        return msgspec.msgpack.encode(self)

    def next_of(self, parts: Iterable[str]) -> str | None:
        """The first of these parts that is not copied yet."""
        return next((name for name in parts if name not in self.done), None)

    def copy(self, part: str, page: Page, write: Callable[[Sequence[Put]], None]) -> Self:
        """Have the notes of a page written, a few megabytes at a time; return the ledger after that."""
        puts: list[Put] = []
        unreadable: list[str] = []
        carried = size = 0
        for entry in page.entries:
            try:
                notes = [_checked(put) for put in entry.notes()]
            except _UNREADABLE as error:
                unreadable.append(f"{part}: {entry.name[:ID_MAX]!a} ({ascii(error)[:200]})")
                continue
            carried += 1
            puts += notes
            size += sum(len(put.data) for put in notes if isinstance(put.data, bytes))
            if size >= WRITE_MAX_BYTES or len(puts) >= WRITE_MAX_NOTES:
                write(puts)
                puts, size = [], 0
        if puts:
            write(puts)
        return msgspec.structs.replace(
            self, done=self.done if page.cursor else (*self.done, part), cursor=tuple(page.cursor),
            carried={**self.carried, part: self.carried.get(part, 0) + carried},
            unreadable=(*self.unreadable, *unreadable)[:NAMED_MAX],
            unreadable_count=self.unreadable_count + len(unreadable))


def _checked(put: Put) -> Put:
    """A note that every store takes: one that none does must not stop the others."""
    (put.id + put.line).encode()  # raises for what was not UTF-8
    check([Change([put])])
    if not isinstance(put.data, bytes):
        raise TypeError("its data are no bytes")
    return put
