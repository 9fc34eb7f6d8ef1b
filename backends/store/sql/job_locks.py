"""Locking jobs, which move from table to table meanwhile.

A job's lock is that of its run in `waits`, `hands` or `ends`; only who has it cuts the run, moves the job or writes its
row in `lives`. The job is read by a later statement than the one that locks it: one that has waited for a lock shows
other rows as they were before. If it is found in a run that was not locked, it has moved in between, or its run was
cut, and it is locked again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import JobState
from callboard.core.storage.batches import ref_of
from callboard.core.storage.ids import HEAD, PACK_PLACES, split_id

from .columns import id_in
from .errors import Clash
from .job_row import job_row, state_of
from .range_cuts import Locked, Table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from callboard.core.records import Held

    from .job_row import JobRow
    from .tx import Call, Tx

ROUNDS_MAX: Final = 10
ANYWHERE: Final = tuple(Table)
LIVING: Final = Table.WAITS, Table.HANDS


def table_of(row: JobRow) -> Table | None:
    """Where the job was seen; None: nowhere, which only another program brings about."""
    if row.line is not None:
        return Table.WAITS
    if row.stored is None:
        return None
    return Table.HANDS if row.stored < JobState.COMPLETED else Table.ENDS


def run_of(row: JobRow) -> Locked | None:
    """The job's run, which the act has locked."""
    table = table_of(row)
    return None if table is None else Locked(table, row.pack, *row.run, None if row.line is None else row.expiring_ms)


def names_of(ids: Iterable[str]) -> list[str]:
    """What the part `by_ids` takes: for each pack that may have a job, four digits of its place, and the pack's id."""
    names: list[str] = []
    for job_id in sorted(set(ids)):
        if (counted := split_id(job_id)) is not None:
            names.append(f"{counted[1]:04d}{counted[0]}")
        if not job_id.endswith(HEAD) or split_id(f"{job_id[:-1]}0000") is None:
            names.append(f"0000{job_id}")
    return names


def named(rows: Sequence[JobRow]) -> list[JobRow]:
    """One job for each id: the whole id wins."""
    whole = {row.id for row in rows if row.jobs == 1}
    return [row for row in rows if row.jobs == 1 or row.id not in whole]


class Found(NamedTuple):
    """A job in short.

    Attributes:
        counted: it is one of a pack of many.
        free: a new job may have its id.
    """

    id: str
    ref: int
    state: JobState
    counted: bool
    free: bool


def ask_states(array: Callable[[Sequence[object]], object], ids: Iterable[str]) -> Call:
    """What `states_in` reads."""
    return "finding.states", array(names_of(ids))


def states_in(tx: Tx, call: Call) -> list[Found]:
    """The jobs, unlocked. Where two have one id, that which counts is the later one."""
    found = [Found(id_in(pack_id, jobs, at), ref_of(pack, at), state_of(line, stored), jobs > 1,
                   bool(freed) or (line is None and stored is None))
             for pack_id, jobs, at, line, stored, freed, pack in tx.run(*call)]
    return sorted(found, key=lambda one: not one.counted)


def states_of(tx: Tx, ids: Iterable[str]) -> list[Found]:
    """Both in one."""
    return states_in(tx, ask_states(tx.array, ids))


class JobLocks(NamedTuple):
    """Statements that lock jobs in some tables, and the one that reads them wherever they are."""

    tables: Sequence[Table]
    locks: Sequence[Call]
    read: Call
    pick: Callable[[Sequence[JobRow]], list[JobRow]] = list

    @property
    def calls(self) -> tuple[Call, ...]:
        """What a transaction can be opened with."""
        return *self.locks, self.read

    def rows(self, tx: Tx) -> list[JobRow]:
        """The jobs. Those that are in one of the tables stay as they are until the commit.

        Raises:
            Clash: Raised when one keeps moving.
        """
        own: set[tuple[object, ...]] = set()
        missed: list[JobRow] = []
        for _ in range(ROUNDS_MAX):
            rows, missed = self.attempt(tx, own)
            if not missed:
                return rows
            tx.read_anew()
        raise Clash(f"job {missed[0].id} changed its state each time that it was to be locked; try again")

    def attempt(self, tx: Tx, own: set[tuple[object, ...]]) -> tuple[list[JobRow], list[JobRow]]:
        """The jobs, and those of them that are in one of the tables but not locked; own: runs that are, so far."""
        if not tx.concurrent:
            return self.pick([*map(job_row, tx.run(*self.read))]), []
        if not tx.knows(self.read):
            tx.ahead(*self.calls)
        own.update((table, *key) for table, call in zip(self.tables, self.locks, strict=True) for key in tx.run(*call))
        rows = self.pick([*map(job_row, tx.run(*self.read))])
        return rows, [row for row in rows
                      if (table := table_of(row)) in self.tables and (table, row.pack, row.till) not in own]


def by_ref(refs: object, *tables: Table) -> JobLocks:
    """Jobs by an array of their refs, none of which is there twice."""
    return JobLocks(tables, [(f"finding.lock_{table.value}", refs) for table in tables], ("finding.rows", refs))


def as_held(array: Callable[[Sequence[object]], object], jobs: Sequence[Held]) -> JobLocks:
    """Jobs that a node says it holds."""
    refs = {one.ref for one in jobs}
    if any(one.ref % PACK_PLACES or split_id(one.id) for one in jobs):
        return by_ref(array(list(refs)), Table.HANDS)
    packs = array([ref // PACK_PLACES for ref in refs])
    return JobLocks((Table.HANDS,), [("finding.lock_lone", packs)], ("finding.rows_lone", packs))


def by_id(array: Callable[[Sequence[object]], object], ids: Iterable[str], *tables: Table) -> JobLocks:
    """Jobs by their ids."""
    names = array(names_of(ids))
    locks = [(f"finding.lock_{table.value}_by_id", names) for table in tables]
    return JobLocks(tables, locks, ("finding.rows_by_id", names), named)


def if_free(refs: object, table: Table) -> JobLocks:
    """The same as `by_ref`, for an `attempt` that waits for nobody."""
    return JobLocks((table,), [(f"finding.try_{table.value}", refs)], ("finding.rows", refs))


def held_by(session: int) -> JobLocks:
    """The first job of each run of a session that is locked, so that it gets no more."""
    return JobLocks((Table.HANDS,), [("finding.lock_hands_of", session)], ("finding.rows_of", session))
