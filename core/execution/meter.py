"""Numbers for monitoring: what one pool has done since its node started. Counted once per job, and summed by others."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Final

from callboard.core.records import OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.records import TakenJob

BUCKETS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0, 7200.0)
"""Upper bounds of the histograms; what takes longer is in a last one without a bound."""
_FIRST_S: Final = BUCKETS_S[0]
SERIES_MAX: Final = 1_000
"""Pairs of queue and job with numbers of their own: each costs a monitoring system some twenty series."""
OTHERS: Final = "(others)"
"""Stands for the jobs beyond."""
OUTCOMES: Final = {
    OutcomeKind.COMPLETED: "completed", OutcomeKind.FAILED: "failed", OutcomeKind.RETRY: "retried",
    OutcomeKind.LOST: "lost", OutcomeKind.CANCELLED: "cancelled", OutcomeKind.SNOOZED: "snoozed",
}
"""What is told of; a job that is handed back has not run."""


class Histogram:
    """How often values fell into each bucket, and their sum."""

    __slots__ = ("counts", "total_s")

    def __init__(self) -> None:
        """Nothing was seen."""
        self.counts = [0] * (len(BUCKETS_S) + 1)
        self.total_s = 0.0

    def add_all(self, values_s: Collection[float]) -> None:
        """These, too. One below 0 is 0: clocks can disagree."""
        counts = self.counts
        more_s = [value_s for value_s in values_s if value_s > _FIRST_S]
        counts[0] += len(values_s) - len(more_s)
        for value_s in more_s:
            counts[bisect_left(BUCKETS_S, value_s)] += 1
        self.total_s += sum(value_s for value_s in values_s if value_s > 0)

    def add_times(self, value_s: float, times: int) -> None:
        """One value so often."""
        self.counts[bisect_left(BUCKETS_S, value_s)] += times
        self.total_s += max(value_s, 0.0) * times

    def join(self, other: Histogram) -> None:
        """All of another one, too."""
        self.counts = [mine + its for mine, its in zip(self.counts, other.counts, strict=True)]
        self.total_s += other.total_s


Span = tuple[float, float]
"""When a run began and ended, in seconds of CLOCK_BOOTTIME."""
_Row = tuple[tuple[str, str, str], Histogram, Histogram]
"""Queue, job and outcome; how long such jobs took, and waited."""


class Meter:
    """Of one pool, by its Worker's thread; others read copies.

    Attributes:
        ended: runs by queue, job and outcome.
        took: seconds that they ran, by queue and job.
        waited: seconds from when an attempt was due to its start, by queue.
    """

    def __init__(self, ahead_ms: Sequence[float]) -> None:
        """Nothing was done yet; the cell says how far the store's clock is ahead of CLOCK_BOOTTIME."""
        self._ahead_ms = ahead_ms
        self._rows: dict[tuple[str, str, str], _Row] = {}
        self.ended: dict[tuple[str, str, str], int] = {}
        self.took: dict[tuple[str, str], Histogram] = {}
        self.waited: dict[str, Histogram] = {}

    def add(self, job: TakenJob, kind: OutcomeKind, ran: Span) -> None:
        """A run ended."""
        outcome = OUTCOMES.get(kind)
        if outcome is not None:
            self._add([(job, ran)], outcome)

    def add_completed(self, runs: Iterable[tuple[TakenJob, Span]]) -> None:
        """Many completed. Neighbours are mostly alike: where those count is looked up once."""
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
        """Jobs like this one completed at one instant: one at least with its time, and so many that took none."""
        self._add([(job, ran) for ran in seen], unseen=unseen)

    def _add(self, runs: Sequence[tuple[TakenJob, Span]], outcome: str = OUTCOMES[OutcomeKind.COMPLETED],
             unseen: int = 0) -> None:
        """Of jobs of one name in one queue; `unseen` more are like the first, and began when it ended."""
        if not runs:
            return
        job = runs[0][0]
        key = job.queue, job.name, outcome
        row = self._rows.get(key)
        if row is None:
            row = self._row(*key)
            if len(self._rows) < SERIES_MAX:
                self._rows[key] = row
        series, took, waited = row
        self.ended[series] = self.ended.get(series, 0) + len(runs) + unseen
        ahead_ms = self._ahead_ms[0]
        took.add_all([ended_s - began_s for _, (began_s, ended_s) in runs])
        waited.add_all([began_s + (ahead_ms - job.due_ms) / 1000 for job, (began_s, _) in runs])
        if unseen:
            took.add_times(0.0, unseen)
            waited.add_times(runs[0][1][1] + (ahead_ms - job.due_ms) / 1000, unseen)

    def _row(self, queue: str, name: str, outcome: str) -> _Row:
        """Where a run is counted that ended so."""
        took = self.took.get((queue, name))
        if took is None:
            if len(self.took) >= SERIES_MAX:
                name = OTHERS
            took = self.took.setdefault((queue, name), Histogram())
        return (queue, name, outcome), took, self.waited.setdefault(queue, Histogram())
