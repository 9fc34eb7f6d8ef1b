"""Queues for tests: one that waits for `drain`, and one that runs its jobs when they are pushed."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from callboard.backends.executors.runs.django_db import uses_django
from callboard.connections import stand_in
from callboard.core.checks import whole
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.execution.stop_signal import put_up, stop_sign, take_down
from callboard.queue import DEFAULT_QUEUE, Queue
from callboard.testing.clock import FakeClock
from callboard.testing.engine import RecordingStore
from callboard.testing.event_loops import in_running_loop
from callboard.testing.report import Report

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable

    from callboard.bulk import BulkReport
    from callboard.core.definitions.definition import BoundJob
    from callboard.core.job import Job
    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore
    from callboard.pushes.job_template import JobsTogether

T = TypeVar("T")
MAX_JOBS: Final = 100_000
"""The default maximum of waiting jobs in a test queue."""
_CHECKS_MAX = 1_000_000


def memory_queue(
    clock: FakeClock | None = None, *, name: str = DEFAULT_QUEUE, max_jobs: int = MAX_JOBS, cron: bool = True
) -> Queue:
    """Create an in-memory test queue with a store of its own. Its jobs wait until you call `drain`.

    Args:
        clock: The clock for delays, retries and schedules. By default, a new `FakeClock`.
        name: The queue for jobs whose push and definition name none.
        max_jobs: The maximum of waiting jobs, 100,000 by default. A push beyond it raises `QueueFull`.
        cron: If true (the default), advancing the clock fires the schedules of every `@job(cron=...)` defined in this
            process.

    Returns:
        An empty queue.
    """
    store = RecordingStore(FakeClock() if clock is None else clock, max_jobs, cron=cron)
    store.clock.watch(store.engine)
    return Queue(store, "memory://testing", name)


@contextmanager
def as_default(queue: Queue) -> Generator[Queue]:
    """Make a queue the default for `function.push`, `connect()` and `Client()` within a `with` block.

    This applies to the whole process, and overrides `configure` and the environment. `connect(url)` and `Client(url)`
    are not affected.

    Args:
        queue: The queue to use, usually from `memory_queue`.

    Yields:
        The same queue.
    """
    before = stand_in(queue)
    try:
        yield queue
    finally:
        stand_in(before)


def drain(queue: Queue, *, max_jobs: int | None = None, delayed: bool = False, check_replay: bool = False) -> Report:
    """Run due jobs in the calling thread, including those that they push, until none is due.

    Priorities, attempts, permanent errors, `RetryLater`, `Snooze`, unique keys and `failed()` work as on a node.
    Backoff has no jitter, and uses its longest delay. Timeouts are not enforced. A job's exception is recorded in the
    report rather than raised.

    Args:
        queue: A queue from `memory_queue`. With `queue.named(...)`, only that queue's jobs run.
        max_jobs: Stop after this many runs. By default, continue until no job is due.
        delayed: If true, also run jobs that are due later or wait for opening hours, by advancing the queue's clock.
        check_replay: If true, run each job again from the top after each step, and compare its calls.

    Returns:
        A report of the runs and their outcomes.

    Raises:
        InvalidArgument: `queue` is not a test queue.
        AssertionError: Jobs remain after 10,000 runs, and `max_jobs` was not given; or a replay has diverged.

    Example:
        >>> from callboard import testing
        >>> queue = testing.memory_queue()
        >>> job_id = queue.push(send_receipt.bind(17))
        >>> [run.outcome for run in testing.drain(queue).runs]
        ['completed']
    """
    report = Report()
    store_of(queue).engine.drain(report, queue.only, max_jobs, delayed=delayed, check_replay=check_replay)
    return report


async def adrain(
    queue: Queue, *, max_jobs: int | None = None, delayed: bool = False, check_replay: bool = False
) -> Report:
    """Run due jobs from an async test, as `drain` does.

    Async jobs run in the test's event loop, so they can use its async fixtures. As on a node, other jobs run in a
    thread without a running event loop. In Django tests, that is the thread with the test's transaction.

    Args:
        queue: A queue from `memory_queue`. With `queue.named(...)`, only that queue's jobs run.
        max_jobs: Stop after this many runs. By default, continue until no job is due.
        delayed: If true, also run jobs that are due later or wait for opening hours, by advancing the queue's clock.
        check_replay: If true, run each job again from the top after each step, and compare its calls.

    Returns:
        A report of the runs and their outcomes.

    Raises:
        InvalidArgument: `queue` is not a test queue.
        AssertionError: Jobs remain after 10,000 runs, and `max_jobs` was not given; or a replay has diverged.
    """
    run = partial(drain, queue, max_jobs=max_jobs, delayed=delayed, check_replay=check_replay)
    if uses_django():
        from asgiref.sync import sync_to_async  # noqa: PLC0415 - it comes with Django

        report: Report = await sync_to_async(run)()
        return report
    with in_running_loop():
        return await asyncio.to_thread(run)


def store_of(queue: Queue) -> RecordingStore:
    """Return the store of a test queue.

    Raises:
        InvalidArgument: `queue` is not a test queue.
    """
    store = queue.store
    if not isinstance(store, RecordingStore):
        raise InvalidArgument(
            f"{queue!r} is not a test queue: make one with callboard.testing.memory_queue() or "
            "callboard.testing.inline()"
        )
    return store


class InlineQueue(Queue):
    """A queue that runs each job, and the jobs that it pushes, before `push` returns. Get one from `inline`.

    Attributes:
        report: All runs so far.
    """

    def __init__(self, store: RecordingStore, name: str, *, whole: bool = True, report: Report | None = None) -> None:
        """Create the queue. Applications use `inline` instead.

        Args:
            store: The test store.
            name: The default queue's name.
            whole: False if reads cover only the queue `name`.
            report: A report to share. By default, a new one.
        """
        super().__init__(store, "memory://inline", name, whole=whole)
        self.report = Report() if report is None else report
        self._order = partial(self._run_after, self._order)

    def _run_after(
        self, apply: Callable[[JobStore, str, Message], Done], store: JobStore, url: str, command: Message
    ) -> Done:
        """Apply a command, such as a cancel or a retry, and run the jobs that it has made ready."""
        done = apply(store, url, command)
        self._run()
        return done

    def named(self, name: str) -> InlineQueue:
        """Return a view of the same store with another default queue.

        Args:
            name: The queue's name.

        Returns:
            An inline queue that shares this one's report.
        """
        return InlineQueue(store_of(self), name, whole=False, report=self.report)

    def push(self, job: Job | BoundJob | JobsTogether, **options: Any) -> str:
        """Enqueue a job and run it. Its exception is recorded in `report` rather than raised.

        Args:
            job: A `Job` instance, `function.bind(...)`, or a `Workflow`.
            **options: Job options, as for `Queue.push`, whose errors also apply.

        Returns:
            The job's id.
        """
        job_id = super().push(job, **options)
        self._run()
        return job_id

    def push_many(
        self, jobs: Iterable[Job | BoundJob], *, ids: Iterable[str] | None = None, **options: Any
    ) -> list[str]:
        """Enqueue several jobs and run them. Their exceptions are recorded in `report` rather than raised.

        Args:
            jobs: `Job` instances or results of `function.bind(...)`.
            ids: One id for each job. By default, they are generated.
            **options: Job options, as for `Queue.push_many`, whose errors also apply.

        Returns:
            The jobs' ids, in order.
        """
        pushed = super().push_many(jobs, ids=ids, **options)
        self._run()
        return pushed

    def send(
        self,
        job_id: str,
        name: str,
        value: object = True,  # noqa: FBT002 - a value
        *,
        connection: object = None,
        exclusive: bool = False,
        by: str = "",
        reason: str = "",
    ) -> bool:
        """Send an event, and run the jobs that it wakes.

        Args:
            job_id: The id that the push returned.
            name: The event's name.
            value: Plain data, as for `Queue.send`, whose errors also apply.
            connection: As for `Queue.send`.
            exclusive: As for `Queue.send`.
            by: As for `Queue.send`.
            reason: As for `Queue.send`.

        Returns:
            True if it was sent.
        """
        sent = super().send(job_id, name, value, connection=connection, exclusive=exclusive, by=by, reason=reason)
        self._run()
        return sent

    def post(self, to: str | Job | BoundJob, value: object, **options: Any) -> str:
        """Post a message, and run the job that takes it. Returns and raises as `Queue.post`.

        Args:
            to: A job's id, or a job with a serial key.
            value: Plain data.
            **options: As for `Queue.post`.
        """
        reader = super().post(to, value, **options)
        self._run()
        return reader

    def rerun(self, flow_id: str, step: str) -> None:
        """Run a durable job or a workflow again from a step, now.

        Args:
            flow_id: The id of the job or workflow.
            step: The step's name, as for `Queue.rerun`, whose errors also apply.
        """
        super().rerun(flow_id, step)
        self._run()

    def fork(self, job_id: str, step: str | None = None, *, id: str | None = None) -> str:  # noqa: A002 - as in a push
        """Fork a job, and run the fork now. Returns and raises as `Queue.fork`.

        Args:
            job_id: The id of an ended job.
            step: The step to start again from.
            id: The fork's id.
        """
        fork_id = super().fork(job_id, step, id=id)
        self._run()
        return fork_id

    def _bulk(self, *args: Any, **kwargs: Any) -> BulkReport:
        report = super()._bulk(*args, **kwargs)
        self._run()
        return report

    async def _beside(self, connection: object, push: Callable[[object], T]) -> T:
        with in_running_loop():
            return await super()._beside(connection, push)

    def _run(self) -> None:
        """Run the waiting jobs, one at a time. Within a job this runs nothing, and the outer drain continues."""
        store_of(self).engine.drain(self.report, None, None, delayed=True)


@contextmanager
def inline(*, allow_failures: bool = False) -> Generator[InlineQueue]:
    """Run jobs as soon as they are pushed, within a `with` block (eager mode).

    The block's queue becomes the default queue. Jobs run in the pushing thread, with the same logic as in `drain`.
    Delays and retry backoff are skipped; the report shows the backoff. Jobs pushed by a job run after it has ended. As
    in production, `push` returns the id whatever the job's outcome.

    Args:
        allow_failures: If true, do not raise for failed jobs. Check `queue.report` yourself.

    Yields:
        The queue. `queue.report` lists the runs.

    Raises:
        AssertionError: At the end of the block, a job has failed permanently or its `failed()` has raised, and
            `allow_failures` is false. The job's exception is the cause.

    Example:
        >>> from callboard import testing
        >>> with testing.inline() as queue:
        ...     job_id = send_receipt.push(17)
        >>> len(queue.report.completed)
        1
    """
    queue = InlineQueue(RecordingStore(FakeClock(), MAX_JOBS), DEFAULT_QUEUE)
    with as_default(queue):
        yield queue
    if not allow_failures:
        bad = {run.id for run in [*queue.report.failed, *queue.report.failed_hooks]}
        Report([run for run in queue.report.runs if run.id in bad]).assert_no_failures()


@contextmanager
def stopping(after: int = 0) -> Generator[None]:
    """Simulate a graceful shutdown within a `with` block, so that `current_job().stopping` is true.

    Args:
        after: The number of checks that still return False, 0 by default. A wait for the shutdown counts as one check
            and takes no time; while checks remain, it needs a timeout.

    Raises:
        InvalidArgument: `after` is not an integer from 0 to 1,000,000.
    """
    before = stop_sign()
    put_up(_Countdown(whole(after, "after", 0, _CHECKS_MAX)))
    try:
        yield
    finally:
        take_down()
        if before is not None:
            put_up(before)


class _Countdown:
    """A `StopSignal` that is set after a number of checks."""

    def __init__(self, left: int) -> None:
        self._left = left

    def seen(self, timeout_s: float | None) -> bool:
        if self._left and timeout_s is None:
            raise QueueError("this would wait for ever: give the wait a timeout, or begin with testing.stopping()")
        if self._left:
            self._left -= 1
            return False
        return True

    async def aseen(self, timeout_s: float | None) -> bool:
        return self.seen(timeout_s)
