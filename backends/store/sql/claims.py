"""Claiming of waiting jobs in three steps: choose them, number the assignments, write them.

On a database server, the choice is sent with the opening of the transaction and the rest with the commit.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.storage.batches import ref_of

from .changes import free_keys
from .columns import frees_at_start, id_in
from .expiries import drop_expiries
from .job_locks import if_free, run_of
from .range_cuts import Locked, Table, calls_for_keys, do_at

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.execution.prefetch import ByteBudget
    from callboard.core.records import NamedAssignment

    from .changes import WaitRow
    from .range_cuts import Key
    from .tx import Call, Tx


class Chosen(NamedTuple):
    """A chosen range, as selected by the SQL part `chosen`.

    Attributes:
        batch_jobs: The number of jobs in its whole batch.
        body_bytes: The size of each job's arguments.
        batch_id: Read only with a unique key or limits.
        options: Read only with a unique key.
        is_limited: It has keys or a tenant.
    """

    batch: int
    first: int
    till: int
    batch_jobs: int
    body_bytes: int
    unique_key: str | None
    batch_id: str
    options: bytes
    expires: int
    is_limited: int


_KEY: Final = attrgetter("batch", "till")
_BATCH_JOBS: Final = attrgetter("batch_jobs")
_ANY_BYTES: Final = 1 << 62
_LONG_ROWS: Final = 32
"""A locked multi-job range is awaited only if it is among this many at the head of a wait list."""
FIRST_ROWS: Final = 64
"""Maximum initial row count for a wait list that was never read."""
_GROWTH: Final = 8
_LISTS_MAX: Final = 10_000


class ClaimRequest(NamedTuple):
    """A request for `jobs` jobs of a wait list, for which `rows` rows are locked initially."""

    wait_list: str
    jobs: int
    rows: int

    def choose(self, rows: int, alive_ms: int = 0) -> Call:
        """Build the call that locks the first ranges, skipping those that expire at or before `alive_ms`."""
        return "leader.choose", self.wait_list, rows, alive_ms

    @property
    def long_runs(self) -> Call:
        """The call that lists the multi-job ranges which `choose` should get. It runs before `choose`."""
        return "leader.long_ranges", self.wait_list, min(self.rows, _LONG_ROWS)


class Choice:
    """The first jobs of a wait list, locked once for all assignments of a plan.

    Attributes:
        ran_dry: An assignment got fewer jobs than it could have taken.
    """

    def __init__(self, tx: Tx, lock_sizing: LockSizing, request: ClaimRequest, alive_ms: int) -> None:
        self._tx = tx
        self._lock_sizing = lock_sizing
        self._request = request
        self._alive_ms = alive_ms
        self._rows: list[Chosen] | None = None
        self.ran_dry = False

    def skipped(self) -> Key | None:
        """Return the first multi-job range that was skipped because another transaction has locked it."""
        long = self._tx.run(*self._request.long_runs).fetchall()
        chosen = set(map(_KEY, self._chosen())) if long else set[tuple[int, int]]()
        return next(((batch, till) for batch, till in long if (batch, till) not in chosen), None)

    def add(self, placed: Sequence[WaitRow], known: Mapping[Key, Chosen]) -> None:
        """Include the jobs that this transaction has placed. If the list had no others, the `known` need no read."""
        own = sorted(row for row in placed if row[0] == self._request.wait_list)
        new = [known.get((batch, till)) for _, _, batch, _, till in own]
        lasting = [row for row in new if row is not None and not row.expires]
        if known and not self._chosen() and len(lasting) == len(new):
            self._rows = lasting
        else:
            self._rows = None
            self._alive_ms = self._tx.now_ms

    def jobs(self) -> int:
        """Return the number of chosen jobs that no assignment has taken yet."""
        return sum(row.till - row.first for row in self._chosen())

    def take(self, count: int, budget: ByteBudget | None = None) -> list[Chosen]:
        """Remove up to `count` jobs from the wait list, within the byte budget of `budget`."""
        rows = self._chosen()
        whole = 0
        head: list[Chosen] = []
        left_bytes = _ANY_BYTES if budget is None else budget.left_bytes
        for row in rows:
            if count <= 0 or left_bytes <= 0:
                break
            jobs = row.till - row.first
            fit = jobs if jobs <= 1 else min(count, fitting(jobs, row.body_bytes, left_bytes))
            count -= fit
            left_bytes -= fit * row.body_bytes
            if fit < jobs:
                head.append(row._replace(till=row.first + fit))
                rows[whole] = row._replace(first=row.first + fit)
                self._tx.do("cuts.trim_waits", row.batch, row.till, row.first + fit)
                break
            whole += 1
        if budget is not None:
            budget.left_bytes = left_bytes
        self.ran_dry |= count > 0 and left_bytes > 0
        self._rows = rows[whole:]
        leave(self._tx, rows[:whole])
        return rows[:whole] + head

    def _chosen(self) -> list[Chosen]:
        if self._rows is None:
            found = self._lock_sizing.read(
                *self._request, lambda rows: self._tx.run(*self._request.choose(rows, self._alive_ms)).fetchall()
            )
            self._rows = [*map(Chosen._make, found)]
        return self._rows


def chosen_by_id(rows: Iterable[Any]) -> dict[str, Chosen]:
    """Decode the rows of `leader.as_chosen`. Of two jobs with one id, the single one wins over a batch's member."""
    jobs = [Chosen._make(columns)._replace(batch_id=batch_id) for *columns, batch_id in rows]
    return {id_in(job.batch_id, job.batch_jobs, job.first): job for job in sorted(jobs, key=_BATCH_JOBS, reverse=True)}


def lock_named(
    tx: Tx, named: Iterable[NamedAssignment], jobs: Mapping[str, Chosen], placed: Iterable[WaitRow]
) -> dict[str, Locked]:
    """Return the ranges of those named jobs that are ready, and that no other transaction has locked.

    Most were just `placed` by this transaction, and need no statement.
    """
    own = {(wait_list, batch, first, till) for wait_list, _, batch, first, till in placed}
    ranges: dict[str, Locked] = {}
    unread: dict[int, NamedAssignment] = {}
    for request in named:
        if (job := jobs.get(request.job_id)) is None:
            continue
        if (request.queue, job.batch, job.first, job.till) in own and not job.expires:
            ranges[request.job_id] = Locked(Table.WAITS, job.batch, job.first, job.till)
        else:
            unread[ref_of(job.batch, job.first)] = request
    if not unread:
        return ranges
    rows, missed = if_free(tx.array(list(unread)), Table.WAITS).attempt(tx, set())
    for row in rows:
        run = run_of(row)
        is_ready = row.list_name == unread[row.ref].queue and row not in missed
        if run is not None and is_ready and (run.expires_ms is None or run.expires_ms > tx.now_ms):
            ranges[unread[row.ref].job_id] = run
    return ranges


def fitting(jobs: int, each_bytes: int, left_bytes: int) -> int:
    """Return how many jobs of a range fit a byte budget, including the one that exceeds it."""
    return jobs if each_bytes <= 0 else min(jobs, -(-left_bytes // each_bytes))


def leave(tx: Tx, runs: Sequence[Chosen]) -> None:
    """Remove whole ranges from their wait list."""
    do_at(tx, "cuts.leave_waits", tx.take_back_waits([*map(_KEY, runs)]))
    drop_expiries(tx, [_KEY(run) for run in runs if run.expires])


class Assignments(NamedTuple):
    """The columns that the rows of one assignment share. `taken_ms` is set if the jobs are taken immediately."""

    session: int
    queue: str
    pool: str
    epoch: int
    assigned_ms: int
    taken_ms: int | None
    alone: int


def may_be_plain(run: Chosen) -> bool:
    """Return True if the range's assignment is plain, provided it has no row in `lives` when it is written."""
    return run.unique_key is None and not run.is_limited


def free_start_keys(tx: Tx, chosen: Sequence[Chosen]) -> None:
    """Release the unique keys that these jobs hold only until they start."""
    free_keys(
        tx,
        [
            (run.unique_key, run.batch_id)
            for run in chosen
            if run.unique_key is not None and frees_at_start(run.options)
        ],
    )


def assigned_rows(tx: Tx, chosen: Sequence[Chosen]) -> list[list[Any]]:
    """Return the columns of each assigned range's `TakenRow`. They are valid after the commit."""
    return [tx.ask(*call) for call in calls_for_keys(tx, "leader.assigned", [*map(_KEY, chosen)])] if chosen else []


# An estimate of the rows to lock for a number of jobs at the head of a wait list. No statement can read ranges up to a
# job count. The estimate uses the range sizes of the previous read, and more rows are requested if it was too low.


class LockSizing:
    """The average range size that a leader last saw in each wait list."""

    def __init__(self) -> None:
        self._run_jobs: dict[str, int] = {}

    def rows_for(self, wait_list: str, jobs: int) -> int:
        """Return the number of rows to request first."""
        run_jobs = self._run_jobs.get(wait_list)
        return min(jobs, FIRST_ROWS if run_jobs is None else jobs // run_jobs + 2)

    def read(self, wait_list: str, jobs: int, rows: int, ask: Callable[[int], list[Any]]) -> list[Any]:
        """Read ranges until they contain at least `jobs` jobs or the wait list is exhausted.

        Args:
            wait_list: The wait list.
            jobs: The number of jobs wanted.
            rows: The result of `rows_for`.
            ask: Returns the first n rows, each starting with pack, first and till.
        """
        while True:
            found = ask(rows)
            has = sum([row[2] - row[1] for row in found])
            if has >= jobs or len(found) < rows or rows >= jobs:
                break
            rows = min(rows * _GROWTH, rows + jobs - has, jobs)
        if found:
            if len(self._run_jobs) >= _LISTS_MAX:
                self._run_jobs.clear()
            self._run_jobs[wait_list] = max(1, has // len(found))
        return found
