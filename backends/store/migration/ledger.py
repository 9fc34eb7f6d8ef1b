"""How far a migration is: a record in the store, written with each batch, so that another run can go on from there."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, Self, TypeVar

import msgspec

from callboard.core.errors import CodecError, InvalidArgument, StoreError
from callboard.core.kv.rules import check
from callboard.core.kv.values import ID_MAX, Change
from callboard.core.lifecycle import HELD
from callboard.core.records import JobState

from .jobs import carried

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.kv.values import Put

    from .jobs import Carried, OldJob, Scene

NAMED_MAX: Final = 1_000
"""Unreadable entries, and damaged jobs, that the ledger names; it counts the others."""
PROGRESS: Final = "progress of running jobs"
"""Among what is not carried over."""
WRITE_MAX_BYTES: Final = 4 << 20
WRITE_MAX_NOTES: Final = 2_000
_UNREADABLE: Final = (CodecError, InvalidArgument, AttributeError, LookupError, OverflowError, TypeError, ValueError)
_T = TypeVar("_T")


class Entry(NamedTuple, Generic[_T]):
    """One thing of the old format.

    Attributes:
        name: for the report.
        read: gives the notes that it becomes, or the job that it is; raises where it can't be read.
    """

    name: str
    read: Callable[[], _T]


class Page(NamedTuple, Generic[_T]):
    """The next entries of a part.

    Attributes:
        cursor: where the part goes on, in its reader's way; empty at its end.
    """

    entries: Iterable[Entry[_T]]
    cursor: Sequence[Any] = ()


class Ledger(msgspec.Struct, frozen=True):
    """What a migration has done.

    Attributes:
        source: the version that the store had.
        not_carried: how many there were of what ends with the stop.
        absent: the parts that the store never had: what has their names is another application's.
        done: the parts that are copied.
        cursor: where the next part goes on.
        carried: entries, by part.
        unreadable: the first entries that could not be read, each with the reason.
        states: jobs, by the state that they have now.
        released: the same of those that nodes held.
        unshelved: jobs that lay on shelves.
        damaged: the first jobs of which a part could not be read, each with the reason. None of them runs.
    """

    source: int
    not_carried: dict[str, int]
    absent: tuple[str, ...] = ()
    done: tuple[str, ...] = ()
    cursor: tuple[Any, ...] = ()
    carried: dict[str, int] = {}
    unreadable: tuple[str, ...] = ()
    unreadable_count: int = 0
    states: dict[str, int] = {}
    released: dict[str, int] = {}
    unshelved: int = 0
    damaged: tuple[str, ...] = ()
    damaged_count: int = 0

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
        return next((name for name in parts if name not in self.done + self.absent), None)

    def copy(self, part: str, page: Page[Sequence[Put]], write: Callable[[Sequence[Put]], None]) -> Self:
        """Have the notes of a page written, a few megabytes at a time; return the ledger after that."""
        puts: list[Put] = []
        unreadable: list[str] = []
        count = size = 0
        for entry in page.entries:
            try:
                notes = [_checked(put) for put in entry.read()]
            except _UNREADABLE as error:
                unreadable.append(_named(part, entry.name, error))
                continue
            count += 1
            puts += notes
            size += sum(len(put.data) for put in notes if isinstance(put.data, bytes))
            if size >= WRITE_MAX_BYTES or len(puts) >= WRITE_MAX_NOTES:
                write(puts)
                puts, size = [], 0
        if puts:
            write(puts)
        return self._after(part, page.cursor, count, unreadable)

    def carry(self, part: str, page: Page[OldJob], scene: Scene) -> tuple[list[Carried], Self]:
        """What the jobs of a page become, and the ledger once they are written."""
        jobs: list[Carried] = []
        unreadable: list[str] = []
        for entry in page.entries:
            try:
                jobs.append(carried(entry.read(), scene))
            except _UNREADABLE as error:
                unreadable.append(_named(part, entry.name, error))
        held = [job for job in jobs if job.was.state in HELD]
        damaged = [f"{job.pack.id[:ID_MAX]!a} ({job.was.damage})" for job in jobs if job.was.damage]
        progress = sum(job.was.progress is not None for job in held)
        known = sum(job.state is not JobState.FORGOTTEN for job in jobs)
        return jobs, msgspec.structs.replace(
            self._after(part, page.cursor, known, unreadable), states=_with_states(self.states, jobs),
            released=_with_states(self.released, held), unshelved=self.unshelved + sum(job.was.shelved for job in jobs),
            not_carried={**self.not_carried, PROGRESS: self.not_carried.get(PROGRESS, 0) + progress},
            damaged=(*self.damaged, *damaged)[:NAMED_MAX], damaged_count=self.damaged_count + len(damaged))

    def moved(self, part: str, cursor: Sequence[Any], unreadable: Iterable[str]) -> Self:
        """The ledger after a page of what belongs to jobs, and is not counted beside them."""
        return self._after(part, cursor, 0, [_named(part, name, ValueError("none of ours")) for name in unreadable])

    def _after(self, part: str, cursor: Sequence[Any], count: int, unreadable: Sequence[str]) -> Self:
        return msgspec.structs.replace(
            self, done=self.done if cursor else (*self.done, part), cursor=tuple(cursor),
            carried=dict(Counter(self.carried) + Counter({part: count})),
            unreadable=(*self.unreadable, *unreadable)[:NAMED_MAX],
            unreadable_count=self.unreadable_count + len(unreadable))


def _named(part: str, name: str, error: Exception) -> str:
    return f"{part}: {name[:ID_MAX]!a} ({ascii(error)[:200]})"


def _with_states(counts: Mapping[str, int], jobs: Iterable[Carried]) -> dict[str, int]:
    return dict(sorted((Counter(counts) + Counter(job.state.name.lower() for job in jobs)).items()))


def _checked(put: Put) -> Put:
    """A note that every store takes: one that none does must not stop the others."""
    (put.id + put.line).encode()  # raises for what was not UTF-8
    check([Change([put])])
    if not isinstance(put.data, bytes):
        raise TypeError("its data are no bytes")
    return put
