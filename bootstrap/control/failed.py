"""Access to permanently failed jobs (the dead-letter queue)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Unpack

from callboard.core.checks import lookup_id, whole
from callboard.core.storage.store_clock import instant

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime

    from callboard.control.bulk import BulkReport
    from callboard.control.bulk_failed import FailedAction
    from callboard.core.messages import Done, Message
    from callboard.core.monitoring.job_filter import Conditions, JobFilter
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, Token

PAGE_MAX: Final = 1_000


class BulkCount(int):
    """The number of jobs that `FailedList.retry_all` or `forget_all` has changed, or would change.

    Attributes:
        report: The ids of those jobs, the skipped ones with their reasons, and any warnings.
    """

    report: BulkReport


@dataclass(frozen=True, slots=True)
class FailedJob:
    """A job that has failed permanently.

    Attributes:
        id: The job's id.
        name: Its registered name.
        queue: Its queue.
        arguments: Its arguments as plain data. Empty if they can't be read.
        attempts: The number of attempts it used.
        losses: The number of runs lost because their node died.
        error_kind: The last exception's class name, or `Timeout`, `ChildDied`, `NodeLost` or `Interrupted`.
        error: The error's message.
        traceback: The error's traceback, as text.
        failed_at: The time of the failure.
        token: The fencing token of its last run.
    """

    id: str
    name: str
    queue: str
    arguments: dict[str, Any]
    attempts: int
    losses: int
    error_kind: str
    error: str
    traceback: str
    failed_at: datetime
    token: Token | None


class FailedList:
    """The failed jobs (dead-letter queue) of a store or, after `Queue.named`, of one queue.

    Get it from `queue.failed` or `client.failed`.

    Example:
        >>> @callboard.job(max_attempts=1)
        ... def export() -> None:
        ...     raise OSError("disk full")
        >>> job_id = export.push()
        >>> report = callboard.testing.drain(queue)
        >>> [(job.name, job.error) for job in queue.failed.list()]
        [('export', 'disk full')]
        >>> queue.failed.retry_all(name="export", error=OSError)
        1
    """

    def __init__(
        self,
        store: JobStore,
        queue: str | None,
        order: Callable[[Message], Done],
        current_store: Callable[[], JobStore] | None = None,
    ) -> None:
        """Cover one queue, or the whole store if `queue` is None. `order` runs admin commands.

        `current_store` returns the store at each use, for an owner whose store a test may replace.
        """
        self._current_store = current_store or (lambda: store)
        self._queue = queue
        self._run_command = order

    @property
    def _store(self) -> JobStore:
        return self._current_store()

    def list(
        self, limit: int = 100, before: str | None = None, **conditions: Unpack[Conditions]
    ) -> tuple[FailedJob, ...]:
        """Return a page of failed jobs, the most recently pushed first.

        Args:
            limit: The page size, 1 to 1,000. Defaults to 100.
            before: The id of the previous page's last job.
            **conditions: As for `Queue.jobs`.

        Raises:
            InvalidArgument: A condition is invalid.
            NotFound: No job has the id `before`.
            StoreUnavailable: The store can't be reached.
        """
        from callboard.reads.selection import newest_failed  # noqa: PLC0415 - keeps a producer's import fast

        wanted = self._filter(conditions, only_reads=True)
        number = whole(limit, "limit", 1, PAGE_MAX)
        records = newest_failed(self._store, wanted, number, None if before is None else lookup_id(before))
        return tuple(_failed(record) for record in records)

    def retry(self, job: FailedJob | str, token: Token | None = None) -> None:
        """Make a failed job ready again, with its attempts and losses reset to zero.

        Args:
            job: A job from `list`, to retry it only if it has not run since. Or an id, to retry it in any case.
            token: With an id, retry only if this is still the job's latest fencing token.

        Raises:
            NotFound: No failed job has this id.
            Conflict: The job has run again since, or another job holds its unique key.
        """
        from callboard.core.messages import RetryFailed  # noqa: PLC0415 - keeps a producer's import fast

        self._run_command(RetryFailed(job.id, job.token) if isinstance(job, FailedJob) else RetryFailed(job, token))

    def forget(self, *jobs: FailedJob | str) -> int:
        """Delete failed jobs, which frees their ids.

        Args:
            *jobs: Jobs from `list`, or their ids.

        Returns:
            The number of jobs deleted.
        """
        from callboard.core.cluster.command_check import FORGET_MAX  # noqa: PLC0415 - keeps a producer's import fast
        from callboard.core.messages import ForgetFailed  # noqa: PLC0415 - as above

        ids = tuple(job.id if isinstance(job, FailedJob) else job for job in jobs)
        return sum(
            self._run_command(ForgetFailed(ids[start : start + FORGET_MAX])).count
            for start in range(0, len(ids), FORGET_MAX)
        )

    def retry_all(
        self,
        *,
        dry_run: bool = False,
        on_progress: Callable[[BulkReport], object] | None = None,
        **conditions: Unpack[Conditions],
    ) -> BulkCount:
        """Retry all failed jobs, or those that meet the conditions.

        It skips a job whose compensations have begun, that was replaced, forked or edited, or whose unique key
        another job holds. A dry run can't foresee the last.

        Args:
            dry_run: Change nothing, and report what would happen.
            on_progress: Called after each batch of jobs, with the report so far.
            **conditions: As for `Queue.jobs`.

        Returns:
            The number of retried jobs. Its `report` has their ids, and the reason for each skipped one.

        Raises:
            InvalidArgument: A condition is invalid.
        """
        return self._bulk("retry", conditions, on_progress, dry_run=dry_run)

    def forget_all(
        self,
        *,
        dry_run: bool = False,
        on_progress: Callable[[BulkReport], object] | None = None,
        **conditions: Unpack[Conditions],
    ) -> BulkCount:
        """Delete the failed jobs that meet the conditions. Returns and raises as `retry_all`.

        Args:
            dry_run: Change nothing, and report what would happen.
            on_progress: Called after each batch of jobs, with the report so far.
            **conditions: At least one condition, as for `Queue.jobs`.
        """
        return self._bulk("forget", conditions, on_progress, dry_run=dry_run)

    def flush(self) -> int:
        """Delete all failed jobs and return their number."""
        from callboard.core.messages import ForgetFailed  # noqa: PLC0415 - keeps a producer's import fast

        return self._run_command(ForgetFailed(None, self._queue)).count

    async def alist(
        self, limit: int = 100, before: str | None = None, **conditions: Unpack[Conditions]
    ) -> tuple[FailedJob, ...]:
        """Return a page of failed jobs without blocking the event loop. Raises as `list`.

        Args:
            limit: The page size, 1 to 1,000. Defaults to 100.
            before: The id of the previous page's last job.
            **conditions: As for `Queue.jobs`.
        """
        return await self._in_thread(lambda: self.list(limit, before, **conditions))

    async def aretry_all(self, **arguments: Any) -> BulkCount:
        """Retry failed jobs without blocking the event loop. Returns and raises as `retry_all`.

        Args:
            **arguments: As for `retry_all`. Callbacks are called in another thread.
        """
        return await self._in_thread(lambda: self.retry_all(**arguments))

    async def aforget_all(self, **arguments: Any) -> BulkCount:
        """Delete failed jobs without blocking the event loop. Returns and raises as `forget_all`.

        Args:
            **arguments: As for `forget_all`. Callbacks are called in another thread.
        """
        return await self._in_thread(lambda: self.forget_all(**arguments))

    async def _in_thread[T](self, call: Callable[[], T]) -> T:
        from callboard.backends.store_threads import threads_of  # noqa: PLC0415 - keeps a producer's import fast

        return await threads_of(self._store).run(call)

    def _filter(self, conditions: Conditions, *, only_reads: bool = False) -> JobFilter:
        from callboard.control.bulk_failed import only_failed  # noqa: PLC0415 - keeps a producer's import fast
        from callboard.core.monitoring.job_filter import filter_of  # noqa: PLC0415 - as above

        wanted = only_failed(filter_of(conditions, self._store.store_now_ms, only_reads=only_reads))
        return wanted if wanted.queue else wanted._replace(queue=self._queue)

    def _bulk(
        self,
        action: FailedAction,
        conditions: Conditions,
        on_progress: Callable[[BulkReport], object] | None,
        *,
        dry_run: bool,
    ) -> BulkCount:
        from callboard.control.bulk_failed import FailedBulk, check_conditions  # noqa: PLC0415 - producers don't need it

        check_conditions(action, wanted := self._filter(conditions))
        bulk = FailedBulk(self._store, action, lambda command, _: self._run_command(command))
        plan = bulk.plan(wanted)
        report = plan.report if dry_run else bulk.apply(plan, lambda so_far, _: on_progress and on_progress(so_far))
        count = BulkCount(len(report.done))
        count.report = report
        return count


def _failed(record: JobRecord) -> FailedJob:
    from callboard.reads.jobs import view_of  # noqa: PLC0415 - keeps a producer's import fast

    job = view_of(record)
    return FailedJob(
        job.id,
        job.name,
        job.queue,
        job.arguments,
        job.attempts,
        job.losses,
        job.error_kind,
        job.error,
        job.traceback,
        job.finished_at or instant(0),
        record.token,
    )
