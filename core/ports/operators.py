"""The store interface for admin commands, and for the queries of operators and the dashboard."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.storage.queues import QueueStore

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from callboard.core.records import (
        CancelResult,
        FenceView,
        JobRecord,
        JobsInOrder,
        JobState,
        PageMark,
        QueueCounts,
        Retried,
        SessionView,
        SpanCount,
        Token,
        Tombstone,
        UnroutableJobs,
        WaitingCount,
    )

ProgressCallback = Callable[[int], None]
"""A progress callback, called after each chunk of a bulk command with the number of jobs in it."""
WAITING_MAX: Final = 10_000
"""The limit up to which jobs that wait for something other than time are counted."""


class OperatorStore(QueueStore, Protocol):
    """Operators' queries and admin commands.

    Each is one transaction, except those that work in chunks. They may affect millions of jobs, so other operations run
    between the chunks. Jobs that arrive meanwhile are left alone.
    """

    def counts(self, queues: Sequence[str] | None = None) -> tuple[QueueCounts, ...]:
        """Count jobs by queue and state. None selects every known queue.

        `completed` and `cancelled` never count wrappers (`core.storage.wrappers`).
        """
        ...

    def job_counts(self, queues: Sequence[str] | None = None, until_ms: int | None = None) -> tuple[QueueCounts, ...]:
        """Return `counts` as people see them: without the wrappers that wait, or failed by `until_ms` (None: now).

        Wrappers are found by two scans of up to `core.storage.wrappers.SCAN_MAX` jobs. Any beyond those are counted.
        """
        ...

    def fence(self) -> FenceView:
        """Return the current epoch and its owner. The epoch is 0 before the first term."""
        ...

    def sessions(self) -> tuple[SessionView, ...]:
        """Return the live sessions."""
        ...

    def unroutable_jobs(self) -> UnroutableJobs:
        """Return the unroutable jobs, and the job names that each live session defines."""
        ...

    def job(self, job_id: str) -> JobRecord | None:
        """Return a job, or None if it is unknown."""
        ...

    def records(self, job_ids: Sequence[str]) -> tuple[JobRecord, ...]:
        """Return up to 1,000 jobs by id, in any order, omitting unknown ones."""
        ...

    def job_states(self, job_ids: Sequence[str]) -> Mapping[str, JobState]:
        """Return the states of up to 1,000 jobs, omitting those that are gone."""
        ...

    def jobs(
        self, state: JobState | None, queue: str | None, limit: int, before_id: str | None = None
    ) -> tuple[JobRecord, ...]:
        """Return up to `limit` (1 to 1,000) jobs in one state, newest first. `before_id` continues from a page.

        Only the last page is short. With None for any state, a job is found even while it changes its state.
        A job is listed under its `core.storage.wait_lists.shown_state`.
        """
        ...

    def retry_failed(self, job_id: str, token: Token | None) -> None:
        """Make a failed job ready and reset its counters, if `token` is its last token or None.

        It does not expire any more. A unique key that is held until the job is done is taken again; others are not.

        Raises:
            NotFound: No failed job has that id.
            Conflict: The token is another, or the key that it takes again is another job's.
        """
        ...

    def retry_these(self, jobs: Mapping[str, Token | None]) -> Retried:
        """Apply `retry_failed` to many (id, token) pairs in one operation, skipping those that it would refuse."""
        ...

    def retry_all_failed(
        self, queue: str | None = None, *, until_ms: int | None = None, told: ProgressCallback | None = None
    ) -> Retried:
        """Retry, in chunks, all jobs that failed up to `until_ms` (None: now), optionally in one queue."""
        ...

    def forget_failed(
        self,
        job_ids: Sequence[str] | None,
        queue: str | None = None,
        *,
        until_ms: int | None = None,
        told: ProgressCallback | None = None,
    ) -> int:
        """Delete failed jobs in chunks, free their ids and unique keys, and return their number.

        Args:
            job_ids: The jobs, or None for all that failed up to `until_ms`.
            queue: Restricts the command to this queue.
            until_ms: A time by the store's clock; None for now.
            told: A progress callback.
        """
        ...

    def prune_finished(self, *, until_ms: int | None = None, told: ProgressCallback | None = None) -> int:
        """Delete, in chunks, jobs that completed or were cancelled up to `until_ms` (None: now). Return their number.

        Retention periods are ignored, and results are deleted too. The ids are remembered, as when the leader prunes.
        """
        ...

    def erase(self, job_ids: Sequence[str], pushed_until_ms: int, tombstones: Sequence[Tombstone] = ()) -> None:
        """Durably delete up to 1,000 jobs with their ids, unique keys and entries. The change feed gets nothing.

        Args:
            job_ids: Jobs that have ended or were removed. Live ones stay.
            pushed_until_ms: A job that was pushed later stays, as it has only reused the id.
            tombstones: Their unique keys are deleted too.
        """
        ...

    def tombstones(self) -> Iterator[Tombstone]:
        """Yield what is left of removed jobs, a page at a time. Those of multi-job batches may be omitted."""
        ...

    def cancel(self, job_id: str) -> CancelResult:
        """Cancel a waiting job, or ask its node to stop a running one. Raises NotFound."""
        ...

    def purge(
        self,
        queue: str,
        told: ProgressCallback | None = None,
        *,
        tenant: str | None = None,
        spared: Collection[str] = (),
        until_ms: int | None = None,
    ) -> int:
        """Delete a queue's delayed, ready and assigned jobs in chunks, and return their number.

        Running jobs are left alone. With `tenant`, only that tenant's jobs are deleted. `spared` has the ids of
        workflows whose own job stays; such a job has no tenant. Jobs that were pushed after `until_ms` stay.
        """
        ...

    def set_draining(self, node: str, *, draining: bool) -> None:
        """Start or stop draining a node by name, by writing or deleting `core.execution.slots.draining_put`.

        Unlike a plain key-value write, this waits for an assignment to that node that is under way, and notifies the
        nodes and the leader.
        """
        ...


class BoardStore(Protocol):
    """Reads that cost the same however much the store holds. Each is one transaction."""

    def in_order(self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None) -> JobsInOrder:
        """Return a sorted page of up to 1,000 jobs in one state. `after` continues from an earlier page.

        Ready jobs come in assignment order, and need a queue. Delayed and waiting jobs sort by wait list, position and
        push order (`core.storage.wait_lists.SPANS`): delayed ones by due time, unroutable ones last. Finished jobs
        come most recently finished first. For other states, use `jobs`.

        At most 10,000 rows are scanned, so a page filtered by queue may be short or empty and still have a next page.

        Raises:
            InvalidArgument: Raised for another state, for ready jobs without a queue, or for a limit out of bounds.
        """
        ...

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        """Return a page of workflows' own jobs, waiting or finished, newest first.

        Raises:
            InvalidArgument: Raised for another state, or for a limit out of bounds.
        """
        ...

    def count_span(self, first: str, till: str, limit: int) -> tuple[SpanCount, ...]:
        """Count the jobs of the first `limit` ranges in the wait lists from `first` up to but excluding `till`."""
        ...

    def waiting(self) -> tuple[WaitingCount, ...]:
        """Count each queue's jobs that wait for something other than time, up to WAITING_MAX of each kind."""
        ...
