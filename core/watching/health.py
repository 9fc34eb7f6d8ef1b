"""Whether a queue is well: counts and thresholds in, a word out."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from callboard.core.records import QueueCounts, WaitingCount

Status = Literal["healthy", "warning", "critical"]


@dataclass(frozen=True, slots=True)
class QueueStats:
    """Jobs of a queue, in the words of the public API.

    Attributes:
        total_jobs: all four together.
        pending_jobs: waiting, those that are delayed included.
        processing_jobs: given to a node: assigned or running.
        failed_jobs: on the failed list now.
        completed_jobs: since the store began.
    """

    total_jobs: int
    pending_jobs: int
    processing_jobs: int
    failed_jobs: int
    completed_jobs: int


@dataclass(frozen=True, slots=True)
class QueueHealth:
    """A queue's state in one word, and what it was judged by."""

    status: Status
    stats: QueueStats


@dataclass(frozen=True, slots=True)
class Thresholds:
    """More than these many jobs is too many; None turns one off.

    Raises:
        InvalidArgument: Raised when one is negative or no whole number, or failed_critical is below failed_warning.
    """

    failed_warning: int | None = 100
    failed_critical: int | None = 1_000
    pending: int | None = 1_000
    processing: int | None = 100

    def __post_init__(self) -> None:
        """Check the numbers where they are given."""
        for name in ("failed_warning", "failed_critical", "pending", "processing"):
            value: object = getattr(self, name)
            if value is not None and (not isinstance(value, int) or isinstance(value, bool) or value < 0):
                raise InvalidArgument(f"threshold {name} must be a whole number from 0, or None, not {value!r}")
        warning, critical = self.failed_warning, self.failed_critical
        if warning is not None and critical is not None and critical < warning:
            raise InvalidArgument("threshold failed_critical must not be below failed_warning")


@dataclass(frozen=True, slots=True)
class Alert:
    """One threshold that a queue is over.

    Attributes:
        kind: "failed", "backlog", "processing", or "unknown": jobs that no live node knows, or has the key for.
        count: jobs.
        threshold: what it is over.
        status: "warning" or "critical".
    """

    kind: Literal["failed", "backlog", "processing", "unknown"]
    count: int
    threshold: int
    status: Status


DEFAULT_THRESHOLDS: Final = Thresholds()


def unserved(counts: Iterable[QueueCounts], served: Collection[str], waiting: Iterable[WaitingCount] = (),
             ) -> dict[str, int]:
    """Queues in which jobs wait and that no node serves, and how many wait there.

    What waits for other jobs needs no node yet, and a workflow's own job never does.
    """
    others = {one.queue: one.others for one in waiting}
    found = {one.queue: one.ready + one.delayed - others.get(one.queue, 0) for one in counts
             if one.queue not in served}
    return {queue: jobs for queue, jobs in found.items() if jobs > 0}


def without_sleepers(counts: Iterable[QueueCounts], asleep: int, waiting: Iterable[WaitingCount]) -> list[QueueCounts]:
    """Less the jobs that sleep, and the steps of workflows, which may wait for those.

    No store counts sleepers by queue: so many of the delayed jobs are taken for them. What is ready always counts.
    """
    others = {one.queue: one.others for one in waiting}
    found: list[QueueCounts] = []
    for one in counts:
        delayed = max(0, one.delayed - others.get(one.queue, 0))
        found.append(one._replace(delayed=max(0, delayed - asleep)))
        asleep = max(0, asleep - delayed)
    return found


def stats_of(counts: Iterable[QueueCounts]) -> QueueStats:
    """The API's numbers from the store's counts, of one queue or several together; cancelled jobs are in none."""
    pending = processing = failed = completed = 0
    for queue in counts:
        pending += queue.delayed + queue.ready
        processing += queue.assigned + queue.running
        failed += queue.failed
        completed += queue.completed
    return QueueStats(pending + processing + failed + completed, pending, processing, failed, completed)


def judge(stats: QueueStats, thresholds: Thresholds = DEFAULT_THRESHOLDS, *, stuck: bool = False) -> Status:
    """`healthy`, `warning` or `critical`, by the number of failed jobs: a backlog may be a good day's work.

    Where jobs wait that no live node can run (stuck), it is a warning at least.
    """
    for alert in alerts(stats, thresholds):
        if alert.kind == "failed":
            return alert.status
    return "warning" if stuck else "healthy"


def health_of(stats: QueueStats, thresholds: Thresholds = DEFAULT_THRESHOLDS) -> QueueHealth:
    """The judgement together with its stats."""
    return QueueHealth(judge(stats, thresholds), stats)


def alerts(stats: QueueStats, thresholds: Thresholds = DEFAULT_THRESHOLDS) -> tuple[Alert, ...]:
    """What a HealthChecker should tell: at most one alert each for failed jobs, backlog and processing."""
    found: list[Alert] = []
    if thresholds.failed_critical is not None and stats.failed_jobs > thresholds.failed_critical:
        found.append(Alert("failed", stats.failed_jobs, thresholds.failed_critical, "critical"))
    elif thresholds.failed_warning is not None and stats.failed_jobs > thresholds.failed_warning:
        found.append(Alert("failed", stats.failed_jobs, thresholds.failed_warning, "warning"))
    if thresholds.pending is not None and stats.pending_jobs > thresholds.pending:
        found.append(Alert("backlog", stats.pending_jobs, thresholds.pending, "warning"))
    if thresholds.processing is not None and stats.processing_jobs > thresholds.processing:
        found.append(Alert("processing", stats.processing_jobs, thresholds.processing, "warning"))
    return tuple(found)
