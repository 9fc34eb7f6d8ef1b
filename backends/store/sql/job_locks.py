"""Locking of jobs that may move between tables concurrently.

A job's lock is the row lock of its range in `waits`, `hands` or `ends`. Only its holder may split the range, move the
job or write its row in `lives`. Locking and reading are separate statements, because a statement that has waited for a
lock sees other rows as they were before. A job found in an unlocked range has moved or been split off in between, and
is locked again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import JobState
from callboard.core.storage.batches import ref_of
from callboard.core.storage.ids import BATCH_SPAN, HEAD, split_id

from .columns import id_in
from .dialect import Clash
from .job_row import job_row, state_of
from .range_cuts import Locked, Table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from callboard.core.records import Held

    from .job_row import JobRow
    from .tx import Call, Tx

ROUNDS_MAX: Final = 10
ANYWHERE: Final = tuple(Table)
LIVING: Final = Table.WAITS, Table.ASSIGNMENTS


def table_of(row: JobRow) -> Table | None:
    """Return the table in which the job was found. None means that another program removed its range."""
    if row.list_name is not None:
        return Table.WAITS
    if row.stored is None:
        return None
    return Table.ASSIGNMENTS if row.stored < JobState.COMPLETED else Table.ENDS


def run_of(row: JobRow) -> Locked | None:
    """Return the job's range, which the transaction must have locked."""
    table = table_of(row)
    return (
        None
        if table is None
        else Locked(table, row.batch, *row.run, None if row.list_name is None else row.expiring_ms)
    )


def names_of(ids: Iterable[str]) -> list[str]:
    """Encode ids for the SQL part `by_ids`: for each candidate batch, the job's four-digit index and the batch id."""
    names: list[str] = []
    for job_id in sorted(set(ids)):
        if (counted := split_id(job_id)) is not None:
            names.append(f"{counted[1]:04d}{counted[0]}")
        if not job_id.endswith(HEAD) or split_id(f"{job_id[:-1]}0000") is None:
            names.append(f"0000{job_id}")
    return names


def named(rows: Sequence[JobRow]) -> list[JobRow]:
    """Keep one job per id, preferring a single job to a batch member."""
    whole = {row.id for row in rows if row.jobs == 1}
    return [row for row in rows if row.jobs == 1 or row.id not in whole]


class Found(NamedTuple):
    """A job's identity and state.

    Attributes:
        counted: It belongs to a multi-job batch.
        free: A new job may reuse its id.
    """

    id: str
    ref: int
    state: JobState
    counted: bool
    free: bool


def ask_states(array: Callable[[Sequence[object]], object], ids: Iterable[str]) -> Call:
    """Build the call for `states_in`."""
    return "finding.states", array(names_of(ids))


def states_in(tx: Tx, call: Call) -> list[Found]:
    """Read jobs without locking them. Of two jobs with one id, the batch member is listed first."""
    found = [
        Found(
            id_in(batch_id, jobs, at),
            ref_of(batch, at),
            state_of(wait_list, stored),
            jobs > 1,
            bool(freed) or (wait_list is None and stored is None),
        )
        for batch_id, jobs, at, wait_list, stored, freed, batch in tx.run(*call)
    ]
    return sorted(found, key=lambda one: not one.counted)


def states_of(tx: Tx, ids: Iterable[str]) -> list[Found]:
    """Read jobs by id without locking them."""
    return states_in(tx, ask_states(tx.array, ids))


class JobLocks(NamedTuple):
    """Statements that lock jobs in some tables, and the one that reads them wherever they are."""

    tables: Sequence[Table]
    locks: Sequence[Call]
    read: Call
    pick: Callable[[Sequence[JobRow]], list[JobRow]] = list

    @property
    def calls(self) -> tuple[Call, ...]:
        """The calls, for use as a transaction's opening statements."""
        return *self.locks, self.read

    def rows(self, tx: Tx) -> list[JobRow]:
        """Read the jobs. Those in one of `tables` stay locked until the commit.

        Raises:
            Clash: A job moved during every attempt to lock it.
        """
        own: set[tuple[object, ...]] = set()
        missed: list[JobRow] = []
        for _ in range(ROUNDS_MAX):
            rows, missed = self.attempt(tx, own)
            if not missed:
                return rows
            tx.discard_reads()
        raise Clash(f"job {missed[0].id} changed its state each time that it was to be locked; try again")

    def attempt(self, tx: Tx, own: set[tuple[object, ...]]) -> tuple[list[JobRow], list[JobRow]]:
        """Try once. Return all jobs, and those in `tables` that were missed. `own` collects the locked ranges."""
        if not tx.concurrent:
            return self.pick([*map(job_row, tx.run(*self.read))]), []
        if not tx.knows(self.read):
            tx.ahead(*self.calls)
        own.update((table, *key) for table, call in zip(self.tables, self.locks, strict=True) for key in tx.run(*call))
        rows = self.pick([*map(job_row, tx.run(*self.read))])
        return rows, [
            row for row in rows if (table := table_of(row)) in self.tables and (table, row.batch, row.till) not in own
        ]


def by_ref(refs: object, *tables: Table) -> JobLocks:
    """Select jobs by an array of distinct refs."""
    return JobLocks(tables, [(f"finding.lock_{table.value}", refs) for table in tables], ("finding.rows", refs))


def as_held(array: Callable[[Sequence[object]], object], jobs: Sequence[Held]) -> JobLocks:
    """Select the jobs that a node reports as held."""
    refs = {one.ref for one in jobs}
    if any(one.ref % BATCH_SPAN or split_id(one.id) for one in jobs):
        return by_ref(array(list(refs)), Table.ASSIGNMENTS)
    batches = array([ref // BATCH_SPAN for ref in refs])
    return JobLocks((Table.ASSIGNMENTS,), [("finding.lock_single", batches)], ("finding.rows_single", batches))


def by_id(array: Callable[[Sequence[object]], object], ids: Iterable[str], *tables: Table) -> JobLocks:
    """Select jobs by id."""
    names = array(names_of(ids))
    locks = [(f"finding.lock_{table.value}_by_id", names) for table in tables]
    return JobLocks(tables, locks, ("finding.rows_by_id", names), named)


def if_free(refs: object, table: Table) -> JobLocks:
    """Select jobs like `by_ref`, for an `attempt` that skips locked rows."""
    return JobLocks((table,), [(f"finding.try_{table.value}", refs)], ("finding.rows", refs))


def held_by(session: int) -> JobLocks:
    """Select the first job of each of a session's ranges. The session must be locked, so that it gets no more."""
    return JobLocks((Table.ASSIGNMENTS,), [("finding.lock_hands_of", session)], ("finding.rows_of", session))
