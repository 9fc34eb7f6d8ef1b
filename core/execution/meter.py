"""One pool's metrics since its node started. Each job is counted once, and readers aggregate the pools."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Final

from callboard.core.records import OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.records import TakenJob

BUCKETS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0, 7200.0)
"""The histograms' upper bounds. Longer times go into a final, unbounded bucket."""
_FIRST_S: Final = BUCKETS_S[0]
SERIES_MAX: Final = 1_000
"""The maximum number of (queue, job) pairs with their own metrics. Each costs about twenty time series."""
OTHERS: Final = "(others)"
"""The job label for pairs beyond that limit."""
OUTCOMES: Final = {
    OutcomeKind.COMPLETED: "completed",
    OutcomeKind.FAILED: "failed",
    OutcomeKind.RETRY: "retried",
    OutcomeKind.LOST: "lost",
    OutcomeKind.CANCELLED: "cancelled",
    OutcomeKind.SNOOZED: "snoozed",
}
"""The reported outcomes. A released job has not run, so it is not counted."""


class Histogram:
    """Counts of values by bucket, and their sum."""

    __slots__ = ("counts", "total_s")

    def __init__(self) -> None:
        self.counts = [0] * (len(BUCKETS_S) + 1)
        self.total_s = 0.0

    def add_all(self, values_s: Collection[float]) -> None:
        """Record values. Negative ones count as 0, since clocks can disagree."""
        counts = self.counts
        more_s = [value_s for value_s in values_s if value_s > _FIRST_S]
        counts[0] += len(values_s) - len(more_s)
        for value_s in more_s:
            counts[bisect_left(BUCKETS_S, value_s)] += 1
        self.total_s += sum(value_s for value_s in values_s if value_s > 0)

    def add_times(self, value_s: float, times: int) -> None:
        """Record one value several times."""
        self.counts[bisect_left(BUCKETS_S, value_s)] += times
        self.total_s += max(value_s, 0.0) * times

    def join(self, other: Histogram) -> None:
        """Add another histogram to this one."""
        self.counts = [mine + its for mine, its in zip(self.counts, other.counts, strict=True)]
        self.total_s += other.total_s


Span = tuple[float, float]
"""The start and end of an execution, in seconds of CLOCK_BOOTTIME."""
_Row = tuple[tuple[str, str, str], Histogram]
"""A (queue, job, outcome) key, with the histogram of run times."""


class Meter:
    """One pool's metrics. Its Worker's thread writes them, and others read copies.

    Attributes:
        ended: Executions by queue, job and outcome.
        took: Run times in seconds, by queue and job.
        waited: Seconds from an attempt's due time to its start, by queue.
    """

    def __init__(self) -> None:
        self._rows: dict[tuple[str, str, str], _Row] = {}
        self.ended: dict[tuple[str, str, str], int] = {}
        self.took: dict[tuple[str, str], Histogram] = {}
        self.waited: dict[str, Histogram] = {}

    def add(self, job: TakenJob, kind: OutcomeKind, ran: Span) -> None:
        """Record the end of an execution."""
        outcome = OUTCOMES.get(kind)
        if outcome is not None:
            self._add([(job, ran)], outcome)

    def add_waits(self, queue: str, wait_s: float, jobs: int) -> None:
        """Record executions that started `wait_s` after they were due."""
        waited = self.waited.get(queue)
        if waited is None:
            waited = self.waited[queue] = Histogram()
        waited.add_times(wait_s, jobs)

    def add_completed(self, runs: Iterable[tuple[TakenJob, Span]]) -> None:
        """Record many completions, with one lookup for consecutive jobs of the same name and queue."""
        alike: list[tuple[TakenJob, Span]] = []
        name = queue = ""
        for run in runs:
            job = run[0]
            if job.name != name or job.queue != queue:
                self._add(alike)
                name, queue, alike = job.name, job.queue, []
            alike.append(run)
        self._add(alike)

    def add_alike(self, job: TakenJob, seen: Sequence[Span], unseen: int) -> None:
        """Record simultaneous completions of similar jobs: at least one timed, and `unseen` with zero duration."""
        self._add([(job, ran) for ran in seen], unseen=unseen)

    def _add(
        self, runs: Sequence[tuple[TakenJob, Span]], outcome: str = OUTCOMES[OutcomeKind.COMPLETED], unseen: int = 0
    ) -> None:
        """Record jobs of one name and queue. `unseen` more are like the first, and took no time."""
        if not runs:
            return
        job = runs[0][0]
        key = job.queue, job.name, outcome
        row = self._rows.get(key)
        if row is None:
            row = self._row(*key)
            if len(self._rows) < SERIES_MAX:
                self._rows[key] = row
        series, took = row
        self.ended[series] = self.ended.get(series, 0) + len(runs) + unseen
        took.add_all([ended_s - began_s for _, (began_s, ended_s) in runs])
        if unseen:
            took.add_times(0.0, unseen)

    def _row(self, queue: str, name: str, outcome: str) -> _Row:
        """Return the series and histogram in which to count such an execution."""
        took = self.took.get((queue, name))
        if took is None:
            if len(self.took) >= SERIES_MAX:
                name = OTHERS
            took = self.took.setdefault((queue, name), Histogram())
        return (queue, name, outcome), took
