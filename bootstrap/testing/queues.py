"""Queues for tests: one that waits for `drain`, and one that runs its jobs when they are pushed."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.runs.django_db import uses_django
from callboard.backends.interpreter.skipped_decorators import refuse_skipped_decorators
from callboard.connections.state import process
from callboard.core.checks import whole
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.execution.stop_signal import put_up, stop_sign, take_down
from callboard.core.registry import registry
from callboard.queue import DEFAULT_QUEUE, Queue
from callboard.queue.base import InlineRunner
from callboard.testing.clock import FakeClock
from callboard.testing.engine import RecordingStore
from callboard.testing.event_loops import in_running_loop
from callboard.testing.report import Report

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore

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

    This applies to the whole process, and overrides `configure` and the environment. Queues that were opened earlier
    without an address use it too. `connect(url)` and `Client(url)` are not affected.

    Args:
        queue: The queue to use, usually from `memory_queue`.

    Yields:
        The same queue.
    """
    before, process.test_queue = process.test_queue, queue
    try:
        yield queue
    finally:
        process.test_queue = before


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
        InvalidJob: A job that ran has a decorator above `@callboard.job`, with which no node starts.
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
    refuse_skipped_decorators(registry, {run.name for run in report.runs})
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
        InvalidJob: A job that ran has a decorator above `@callboard.job`, with which no node starts.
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

    A job's exception is recorded in `report` rather than raised.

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
        self._inline = InlineRunner(self._run, in_running_loop)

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

    def _run(self) -> None:
        """Run the waiting jobs, one at a time. Within a job this runs nothing, and the outer drain continues."""
        store_of(self).engine.drain(self.report, None, None, delayed=True, is_eager=True)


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
