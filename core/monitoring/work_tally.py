"""A pool's per-minute statistics by job type, and the timing of its executions."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from callboard.core.execution.runs import EndKind
from callboard.core.monitoring.minutes import OTHERS, Tally
from callboard.core.monitoring.rollups import with_jobs
from callboard.core.monitoring.runs import SHORTEST_S, JobKey, Runs, bucket_of
from callboard.core.records import Completed, OutcomeKind, Step

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.execution.runs import RunEnd
    from callboard.core.records import Outcome, TakenJob, Token

_NO_RUNS: Final = frozenset({EndKind.NOT_STARTED, EndKind.UNKNOWN_JOB})
COUNTED_MAX: Final = 1_000
"""The number of (queue, job type) pairs tracked per minute. Later ones count as OTHERS."""
_KINDS_MAX: Final = 50
_KIND_MAX: Final = 100


# Timing of a pool's executions. A job without a result reports no duration, so running jobs are sampled.
class Stopwatch:
    """A timer that feeds a WorkTally. Its cost grows with samples and slots; an unsampled batch costs as one job.

    Attributes:
        ahead_ms: The lead of the store's clock, which gives due times, over the clock of the samples.
    """

    def __init__(self, tally: WorkTally, held: Mapping[Token, TakenJob]) -> None:
        """Time the jobs in `held`, a live view of the pool's jobs."""
        self._tally = tally
        self._held = held
        self._last: Mapping[Token, float] = {}
        self._began_s: dict[Token, float] = {}
        self._gone_s: dict[Token, float] = {}  # a job may vanish from a sample before its outcome arrives
        self._counted_s: dict[Token, float] = {}
        self._waited: set[Token] = set()  # running jobs whose waits are counted
        self.ahead_ms = 0.0

    @property
    def started_s(self) -> Mapping[Token, float]:
        """The start times of the sampled jobs whose ends are not recorded yet."""
        return self._began_s

    def compare_clocks(self, store_ms: int, before_s: float, after_s: float) -> None:
        """Correct `ahead_ms` only as far as a reading of the store's clock requires, so a slow reply adds no error."""
        self.ahead_ms = min(max(self.ahead_ms, store_ms - after_s * 1000), store_ms + 1 - before_s * 1000)

    def sample(self, started_s: Mapping[Token, float], now_s: float) -> None:
        """Record a sample of running jobs and their start times. The same mapping object again is not a new sample."""
        if started_s is not self._last:
            self._last = started_s
            for token in self._began_s.keys() - started_s.keys():
                self._gone_s.setdefault(token, now_s)
            self._began_s.update(started_s)
            for token in started_s.keys() - self._waited:
                if (job := self._held.get(token)) is not None:
                    self._waited.add(token)
                    self._count_wait(job, started_s[token])

    def ended(self, completed: Iterable[Outcome | Completed], others: Iterable[RunEnd], now_s: float) -> None:
        """Record executions that have ended. They must still be in `held`."""
        self._count_completed(completed, now_s)
        self._count_others(others, now_s)

    def _count_completed(self, completed: Iterable[Outcome | Completed], now_s: float) -> None:
        began_s, held = self._began_s, self._held
        # Nearly all jobs of a backlog are single and unsampled, so those are counted together.
        unseen_waits_s: dict[JobKey, list[float]] = defaultdict(list)
        for end in completed:
            token = end.held.token
            job = held.get(token)
            if job is None:
                continue
            if isinstance(end, Completed):
                jobs, seen = end.jobs, end.tokens.among(began_s)
            else:
                jobs, seen = 1, [token] if token in began_s else []
            for one in seen:
                self._count_run(job, one, 0.0, now_s)
            unseen = jobs - len(seen) if job.step is Step.HANDLE else 0
            if unseen == 1:
                unseen_waits_s[job.queue, job.name].append(self._wait_s(job, now_s))
            elif unseen:
                self._tally.unseen(job.queue, job.name, unseen)
                self._count_wait(job, now_s, unseen)
        for (queue, name), waits_s in unseen_waits_s.items():
            self._tally.unseen(queue, name, len(waits_s))
            self._tally.waited_each(queue, name, waits_s)

    def _count_others(self, others: Iterable[RunEnd], now_s: float) -> None:
        began_s, held = self._began_s, self._held
        for other in others:
            if other.kind not in _NO_RUNS and (job := held.get(other.token)) is not None:
                never_started = other.kind is EndKind.CANCELLED and not other.duration_s and other.token not in began_s
                if not never_started:
                    self._count_run(job, other.token, other.duration_s, now_s)

    def _count_wait(self, job: TakenJob, started_s: float, jobs: int = 1) -> None:
        if job.step is Step.HANDLE:
            self._tally.waited(job.queue, job.name, self._wait_s(job, started_s), jobs)

    def _wait_s(self, job: TakenJob, started_s: float) -> float:
        return max(0.0, started_s + (self.ahead_ms - (job.due_ms or job.pushed_ms)) / 1000)

    def _count_run(self, job: TakenJob, token: Token, measured_s: float, now_s: float) -> None:
        """Count one execution's duration. `measured_s` is the reported duration, or 0 if there is none."""
        if token in self._waited:
            self._waited.remove(token)
        else:
            self._count_wait(job, self._began_s.get(token, now_s - measured_s))
        counted_s = 0.0
        if token in self._began_s:
            seen_s = self._gone_s.pop(token, now_s) - self._began_s.pop(token)
            measured_s, counted_s = measured_s or seen_s, self._counted_s.pop(token, 0.0)
        if job.step is Step.HANDLE:
            self._tally.took(job.queue, job.name, measured_s, 1, counted_s)
        else:  # failed() holds a slot, but does not count as an execution
            self._tally.goes_on(job.queue, job.name, measured_s - counted_s)

    def lap(self, now_s: float) -> None:
        """Before a report, count the time of running jobs so far, and forget jobs that are no longer held."""
        self._began_s = {token: at_s for token, at_s in self._began_s.items() if token in self._held}
        self._gone_s = {token: at_s for token, at_s in self._gone_s.items() if token in self._began_s}
        self._waited &= self._began_s.keys()
        before_s = self._counted_s
        self._counted_s = {token: self._gone_s.get(token, now_s) - at_s for token, at_s in self._began_s.items()}
        for token, so_far_s in self._counted_s.items():
            job = self._held[token]
            self._tally.goes_on(job.queue, job.name, so_far_s - before_s.get(token, 0.0))


class WorkTally(Tally):
    """A Tally that also counts by job type.

    Attributes:
        is_reported: No execution has started or ended since the last report.
    """

    def __init__(self, *, names_errors: bool = True) -> None:
        """Start with zero counts. Without `names_errors`, all error types count as OTHERS."""
        super().__init__()
        self._names_errors = names_errors
        self._jobs: dict[JobKey, Runs] = {}
        self._unseen: dict[JobKey, int] = {}
        self.is_reported = True

    def begin(self, now_s: float) -> None:
        """Start a new minute."""
        super().begin(now_s)
        self._jobs, self._unseen = {}, {}

    def count(self, queue: str, name: str, kind: OutcomeKind, jobs: int = 1, error: str = "") -> None:
        """Count executions with this outcome. `error` is the type of their exception."""
        self.add(queue, kind, jobs)
        self.is_reported = False
        runs, error = self._jobs[self._key(queue, name)], error if self._names_errors else OTHERS
        if kind is OutcomeKind.COMPLETED:
            runs.completed += jobs
        elif kind is OutcomeKind.LOST:
            runs.lost += jobs
        elif kind is OutcomeKind.RETRY:
            runs.retried += jobs
            _count_kind(runs.errors, error, jobs)
        elif kind is OutcomeKind.FAILED:
            runs.failed += jobs
            _count_kind(runs.errors, error, jobs)
            _count_kind(runs.failures, error, jobs)

    def took(self, queue: str, name: str, took_s: float, jobs: int = 1, counted_s: float = 0.0) -> None:
        """Record finished executions of `took_s` each, of which `goes_on` has already counted `counted_s`."""
        runs, bucket = self._jobs[self._key(queue, name)], bucket_of(took_s)
        runs.took_s += max(0.0, took_s - counted_s) * jobs
        runs.buckets[bucket] = runs.buckets.get(bucket, 0) + jobs

    def waited(self, queue: str, name: str, wait_s: float, jobs: int = 1) -> None:
        """Record executions that started `wait_s` after they were due."""
        self._add_waits(queue, name, wait_s, jobs)

    def waited_each(self, queue: str, name: str, waits_s: Sequence[float]) -> None:
        """Record one execution for each wait, with one update for each bucket."""
        ordered_s, start = sorted(waits_s), 0
        while start < len(ordered_s):
            end = bisect_right(ordered_s, bucket_of(ordered_s[start]), start + 1, key=bucket_of)
            self._add_waits(queue, name, ordered_s[end - 1], end - start)
            start = end

    def _add_waits(self, queue: str, name: str, wait_s: float, jobs: int) -> None:
        runs, bucket = self._jobs[self._key(queue, name)], bucket_of(wait_s)
        runs.waits[bucket] = runs.waits.get(bucket, 0) + jobs
        runs.longest_wait_s = max(runs.longest_wait_s, wait_s)
        self.is_reported = False

    def goes_on(self, queue: str, name: str, took_s: float) -> None:
        """Add the slot time that an unfinished execution used in this minute."""
        self._jobs[self._key(queue, name)].took_s += max(0.0, took_s)

    def unseen(self, queue: str, name: str, jobs: int) -> None:
        """Count executions that ended before any sample saw them."""
        key = self._key(queue, name)
        self._unseen[key] = self._unseen.get(key, 0) + jobs

    def report(self, node: str, pool: str, slots: int, now_s: float) -> bytes:
        """Encode the report of the minute so far. Unsampled executions share the remaining busy time."""
        report = super().report(node, pool, slots, now_s)
        unseen, self._unseen, self.is_reported = self._unseen, {}, True
        left_s = max(0.0, self._busy_s - sum(runs.took_s for runs in self._jobs.values()))
        each_s = min(SHORTEST_S, left_s / max(1, sum(unseen.values())))
        for (queue, name), jobs in unseen.items():
            self.took(queue, name, each_s, jobs)
        return with_jobs(report, {key: runs for key, runs in self._jobs.items() if runs != Runs()})

    def _key(self, queue: str, name: str) -> JobKey:
        key = queue, name
        if key not in self._jobs:
            key = key if len(self._jobs) < COUNTED_MAX else (queue, OTHERS)
            self._jobs.setdefault(key, Runs())
        return key


def _count_kind(kinds: dict[str, int], kind: str, jobs: int) -> None:
    kind = kind[:_KIND_MAX]
    kind = kind if kind in kinds or len(kinds) < _KINDS_MAX else OTHERS
    kinds[kind] = kinds.get(kind, 0) + jobs
