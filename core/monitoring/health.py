"""Queue health: its counts, and the problems that thresholds on them define."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument
from callboard.core.monitoring.problems import Problem
from callboard.core.text.printable import count, elapsed

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from callboard.core.monitoring.problems import Status
    from callboard.core.monitoring.stalls import Stall
    from callboard.core.monitoring.store_health import StoreWarning
    from callboard.core.records import QueueCounts, WaitingCount


@dataclass(frozen=True, slots=True)
class QueueStats:
    """Job counts of one or more queues. Cancelled jobs are not counted.

    Attributes:
        total_jobs: The sum of the other four.
        pending_jobs: Jobs that are waiting, including delayed ones.
        processing_jobs: Jobs that are assigned to a node or running.
        failed_jobs: Permanently failed jobs that are still stored (the dead-letter queue).
        completed_jobs: Jobs completed since the store was created.
    """

    total_jobs: int
    pending_jobs: int
    processing_jobs: int
    failed_jobs: int
    completed_jobs: int


@dataclass(frozen=True, slots=True)
class QueueHealth:
    """A queue's health, and the counts on which it is based.

    Attributes:
        status: "healthy", "warning" or "critical": that of the worst of `problems`.
        stats: The queue's job counts.
        warnings: Problems of the store, each with `kind`, `text` and the least `status` that it causes.
        longest_wait_s: How long the oldest due job has waited to start: for a slot, for a limit, or on a node.
        stalls: The queues whose due jobs have not started for 30 seconds, though they may and slots are idle. Each has
            `queue`, `seconds` and `cause`. They make the status "critical".
        problems: What is wrong with these queues, their nodes or the store. Each has `kind`, `status` and `message`.
    """

    status: Status
    stats: QueueStats
    warnings: tuple[StoreWarning, ...] = ()
    longest_wait_s: float = field(default=0.0, compare=False)
    stalls: tuple[Stall, ...] = ()
    problems: tuple[Problem, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class Thresholds:
    """The job counts above which a health check alerts. None disables a threshold.

    Args:
        failed_warning: Failed jobs above which the status is "warning". Defaults to 100.
        failed_critical: Failed jobs above which the status is "critical". Defaults to 1,000.
        pending: Waiting jobs above which there is a backlog alert. Defaults to 1,000.
        processing: Assigned and running jobs above which there is an alert. Defaults to 100.
        wait_s: Whole seconds that a due job may wait to start before there is an alert, and the status is "warning".
            Defaults to None.

    Raises:
        InvalidArgument: A value is negative or not an integer, or `failed_critical` is below `failed_warning`.
    """

    failed_warning: int | None = 100
    failed_critical: int | None = 1_000
    pending: int | None = 1_000
    processing: int | None = 100
    wait_s: int | None = None

    def __post_init__(self) -> None:
        """Validate the thresholds that are set."""
        for name in ("failed_warning", "failed_critical", "pending", "processing", "wait_s"):
            value: object = getattr(self, name)
            if value is not None and (not isinstance(value, int) or isinstance(value, bool) or value < 0):
                raise InvalidArgument(f"threshold {name} must be a whole number from 0, or None, not {value!r}")
        warning, critical = self.failed_warning, self.failed_critical
        if warning is not None and critical is not None and critical < warning:
            raise InvalidArgument("threshold failed_critical must not be below failed_warning")


DEFAULT_THRESHOLDS: Final = Thresholds()


def unserved(
    counts: Iterable[QueueCounts],
    served: Collection[str],
    waiting: Iterable[WaitingCount] = (),
) -> dict[str, int]:
    """Return the number of waiting jobs in each queue that no node serves.

    Jobs that wait for other jobs need no node yet, and a workflow's own job never does.
    """
    others = {one.queue: one.others for one in waiting}
    found = {one.queue: one.ready + one.delayed - others.get(one.queue, 0) for one in counts if one.queue not in served}
    return {queue: jobs for queue, jobs in found.items() if jobs > 0}


def unserved_by_app(queues: Mapping[str, str | None], served: Collection[str]) -> dict[str, list[str]]:
    """Return the names of an app's jobs for each of their queues that no node serves. `queues` is by job name.

    The push chooses the queue of a job that names none. So such jobs count for "default" only if all served queues
    are those of other jobs.
    """
    fallback = "default" if served and set(served) <= set(queues.values()) else None
    found: dict[str, list[str]] = {}
    for name, own in queues.items():
        if (queue := own or fallback) is not None and queue not in served:
            found.setdefault(queue, []).append(name)
    return found


def stats_of(counts: Iterable[QueueCounts]) -> QueueStats:
    """Sum the store's counts of one or more queues into QueueStats. Cancelled jobs are not counted."""
    pending = processing = failed = completed = 0
    for queue in counts:
        pending += queue.delayed + queue.ready
        processing += queue.assigned + queue.running
        failed += queue.failed
        completed += queue.completed
    return QueueStats(pending + processing + failed + completed, pending, processing, failed, completed)


def failed_problems(stats: QueueStats, thresholds: Thresholds, queues: tuple[str, ...] = ()) -> Iterator[Problem]:
    """Yield a problem if too many failed jobs are stored."""
    levels: dict[Status, int | None] = {"critical": thresholds.failed_critical, "warning": thresholds.failed_warning}
    for status, threshold in levels.items():
        if threshold is not None and stats.failed_jobs > threshold:
            text = f"over {count(threshold, 'job')} failed: `callboard failed` lists them, to be retried or forgotten"
            yield Problem("failed", status, text, queues, count=stats.failed_jobs, threshold=threshold)
            return


def wait_problems(longest_wait_s: float, thresholds: Thresholds, queues: tuple[str, ...] = ()) -> Iterator[Problem]:
    """Yield a problem if the longest wait exceeds its threshold."""
    if thresholds.wait_s is not None and longest_wait_s > thresholds.wait_s:
        text = f"a due job has waited for {elapsed(round(longest_wait_s * 1000))}"
        yield Problem("waiting", "warning", text, queues, count=round(longest_wait_s), threshold=thresholds.wait_s)


def load_problems(stats: QueueStats, thresholds: Thresholds, queues: tuple[str, ...] = ()) -> Iterator[Problem]:
    """Yield a HealthChecker's problems of backlog and running jobs. They may be normal, so no health has them."""
    if thresholds.pending is not None and stats.pending_jobs > thresholds.pending:
        text = f"the backlog is {count(stats.pending_jobs, 'job')}"
        yield Problem("backlog", "warning", text, queues, count=stats.pending_jobs, threshold=thresholds.pending)
    if thresholds.processing is not None and stats.processing_jobs > thresholds.processing:
        jobs, text = stats.processing_jobs, f"nodes hold {count(stats.processing_jobs, 'job')}"
        yield Problem("processing", "warning", text, queues, count=jobs, threshold=thresholds.processing)
