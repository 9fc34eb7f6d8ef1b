"""A migration's progress record. It is stored with each batch, so that another run can resume."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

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
"""The most unreadable entries, and damaged jobs, that the ledger lists. The rest are only counted."""
PROGRESS: Final = "progress of running jobs"
"""A key of `Ledger.not_carried`."""
WRITE_MAX_BYTES: Final = 4 << 20
WRITE_MAX_ENTRIES: Final = 2_000
UNREADABLE: Final = (CodecError, InvalidArgument, AttributeError, LookupError, OverflowError, TypeError, ValueError)


class Entry[T](NamedTuple):
    """One item of the old format.

    Attributes:
        name: Its name in the report.
        read: A function that returns its key-value entries or its job, and raises if it is unreadable.
    """

    name: str
    read: Callable[[], T]


class Page[T](NamedTuple):
    """The next entries of a part.

    Attributes:
        cursor: The position to continue from, in the reader's own format. Empty at the end.
    """

    entries: Iterable[Entry[T]]
    cursor: Sequence[Any] = ()


class Ledger(msgspec.Struct, frozen=True):
    """The progress and totals of a migration.

    Attributes:
        source: The store's original version.
        not_carried: Counts of the transient data that is not migrated.
        absent: The parts that the store never had. Data under their names is another application's.
        done: The parts that are fully copied.
        cursor: The position in the current part.
        carried: Entry counts by part.
        unreadable: The first unreadable entries, with reasons.
        states: Job counts by new state.
        released: The same counts for the jobs that nodes held.
        unshelved: The number of jobs that were unroutable.
        damaged: The first partly unreadable jobs, with reasons. None of them will run.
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
        """Decode a stored ledger.

        Raises:
            StoreError: The data is malformed.
        """
        try:
            return msgspec.msgpack.decode(data, type=cls)
        except msgspec.DecodeError as error:
            raise StoreError(
                f"job store {store}: the record of its migration can't be read ({error}); restore the "
                "backup, and run `callboard migrate` again",
                cause=error,
            ) from error

    def packed(self) -> bytes:
        """Encode the ledger for `read`."""
        return msgspec.msgpack.encode(self)

    def next_of(self, parts: Iterable[str]) -> str | None:
        """Return the first of these parts that is not copied yet."""
        return next((name for name in parts if name not in self.done + self.absent), None)

    def copy(self, part: str, page: Page[Sequence[Put]], write: Callable[[Sequence[Put]], None]) -> Self:
        """Write a page's key-value entries, a few megabytes at a time, and return the updated ledger."""
        puts: list[Put] = []
        unreadable: list[str] = []
        count = size = 0
        for entry in page.entries:
            try:
                entry_puts = [_checked(put) for put in entry.read()]
            except UNREADABLE as error:
                unreadable.append(_named(part, entry.name, error))
                continue
            count += 1
            puts += entry_puts
            size += sum(len(put.data) for put in entry_puts if isinstance(put.data, bytes))
            if size >= WRITE_MAX_BYTES or len(puts) >= WRITE_MAX_ENTRIES:
                write(puts)
                puts, size = [], 0
        if puts:
            write(puts)
        return self._after(part, page.cursor, count, unreadable)

    def carry(self, part: str, page: Page[OldJob], scene: Scene) -> tuple[list[Carried], Self]:
        """Convert a page of jobs. Return them and the ledger to store with them."""
        jobs: list[Carried] = []
        unreadable: list[str] = []
        for entry in page.entries:
            try:
                jobs.append(carried(entry.read(), scene))
            except UNREADABLE as error:
                unreadable.append(_named(part, entry.name, error))
        held = [job for job in jobs if job.was.state in HELD]
        damaged = [f"{job.batch.id[:ID_MAX]!a} ({job.was.damage})" for job in jobs if job.was.damage]
        progress = sum(job.was.progress is not None for job in held)
        known = sum(job.state is not JobState.FORGOTTEN for job in jobs)
        return jobs, msgspec.structs.replace(
            self._after(part, page.cursor, known, unreadable),
            states=_with_states(self.states, jobs),
            released=_with_states(self.released, held),
            unshelved=self.unshelved + sum(job.was.is_unroutable for job in jobs),
            not_carried={**self.not_carried, PROGRESS: self.not_carried.get(PROGRESS, 0) + progress},
            damaged=(*self.damaged, *damaged)[:NAMED_MAX],
            damaged_count=self.damaged_count + len(damaged),
        )

    def moved(self, part: str, cursor: Sequence[Any], unreadable: Iterable[str]) -> Self:
        """Return the ledger after a page of data that belongs to jobs and is not counted separately."""
        return self._after(part, cursor, 0, [_named(part, name, ValueError("malformed")) for name in unreadable])

    def _after(self, part: str, cursor: Sequence[Any], count: int, unreadable: Sequence[str]) -> Self:
        return msgspec.structs.replace(
            self,
            done=self.done if cursor else (*self.done, part),
            cursor=tuple(cursor),
            carried=dict(Counter(self.carried) + Counter({part: count})),
            unreadable=(*self.unreadable, *unreadable)[:NAMED_MAX],
            unreadable_count=self.unreadable_count + len(unreadable),
        )


def _named(part: str, name: str, error: Exception) -> str:
    return f"{part}: {name[:ID_MAX]!a} ({ascii(error)[:200]})"


def _with_states(counts: Mapping[str, int], jobs: Iterable[Carried]) -> dict[str, int]:
    return dict(sorted((Counter(counts) + Counter(job.state.name.lower() for job in jobs)).items()))


def _checked(put: Put) -> Put:
    """Validate an entry for every store, so that an invalid one can't fail the others' write."""
    (put.id + put.list_name).encode()  # raises for invalid UTF-8
    check([Change([put])])
    if not isinstance(put.data, bytes):
        raise TypeError("its data is not bytes")
    return put
