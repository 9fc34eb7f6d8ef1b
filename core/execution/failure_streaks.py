"""A pool's failures and completions by job name, for the leader's circuit breakers (`core/leader/circuit_breaker.py`).

They are appended to the pool's report of its runs, with times as ages. So no clocks are compared.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import decode_or_none
from callboard.core.execution.run_reports import TYPES_MAX, digest
from callboard.core.execution.runs import EndKind
from callboard.core.records import OutcomeKind, Step

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.execution.runs import RunEnd
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Outcome, TakenJob

STREAKS_TOPIC: Final = "streaks"
"""The topic that announces a failure, or a completion while retries are held."""
FAILED_JOBS: Final = 10
"""The number of different failed jobs that open a circuit breaker. A pool remembers no more."""
_GAP_MS: Final = 1_000
"""Minimum interval between announced reports."""
_FAULTS: Final = frozenset({EndKind.RAISED, EndKind.TIMED_OUT, EndKind.CHILD_DIED})
_AFTER_RUNS: Final = 6
"""The number of fields before the streaks in a report."""


class Streak(NamedTuple):
    """A pool's runs of one job name.

    Attributes:
        watched_ms: The time from which the pool would have seen a completion.
        completed_ms: The time of the last completion, or None.
        failed_ms: For the last jobs that have failed since, the time of that, by the digest of their ids.
        error: The type of the last error; empty if errors are secret.
    """

    watched_ms: int
    completed_ms: int | None
    failed_ms: Mapping[int, int]
    error: str = ""


def counts_as_failure(end: RunEnd, outcome: Outcome, job: TakenJob) -> bool:
    """Return whether a run's end suggests an outage. A job with one attempt has no retry to hold."""
    has_retries = outcome.kind is OutcomeKind.RETRY or (outcome.kind is OutcomeKind.FAILED and job.attempt > 1)
    return has_retries and end.kind in _FAULTS and job.step is Step.HANDLE and not (end.permanent or end.asks_retry)


def counts_as_recovery(end: RunEnd, job: TakenJob) -> bool:
    """Return whether a run has completed or, being a retry, has come as far as its next wait."""
    if end.error is not None or job.step is not Step.HANDLE:
        return False
    return end.kind is EndKind.COMPLETED or (end.kind is EndKind.ASLEEP and job.attempt > 1)


class StreakLog:
    """A pool's streaks, by its own clock, and the pace at which it announces them."""

    def __init__(self, now_ms: int) -> None:
        self._none = Streak(now_ms, None, {})
        self._streaks: dict[str, Streak] = {}
        self._failing: set[str] = set()
        self._announced_ms = -math.inf
        self.has_changed = False
        self.has_news = False

    @property
    def has_failures(self) -> bool:
        """True if the last run of any name has failed."""
        return bool(self._failing)

    def completed(self, name: str, now_ms: int, *, is_held: bool) -> None:
        """Record a completion. It is news if the name's retries are held."""
        self._failing.discard(name)
        self._keep(name, Streak(self._none.watched_ms, now_ms, {}))
        self.has_news |= is_held

    def failed(self, job: TakenJob, error: str, now_ms: int) -> None:
        """Record a failed attempt."""
        before = self._streaks.get(job.name, self._none)
        failures = sorted({**before.failed_ms, digest(job.id): now_ms}.items(), key=lambda item: item[1])
        self._failing.add(job.name)
        self._keep(job.name, before._replace(failed_ms=dict(failures[-FAILED_JOBS:]), error=error[:100]))
        self.has_news = True

    def _keep(self, name: str, streak: Streak) -> None:
        self._streaks.pop(name, None)
        self._streaks[name] = streak
        self.has_changed = True
        if len(self._streaks) > TYPES_MAX:
            oldest = next(iter(self._streaks))
            del self._streaks[oldest]
            self._failing.discard(oldest)

    def is_urgent(self, now_ms: int) -> bool:
        """Return whether the leader should get a report at once."""
        return self.has_news and now_ms >= self._announced_ms + _GAP_MS

    def report(self, now_ms: int) -> tuple[list[Any], tuple[str, ...]]:
        """Return the streaks as they are stored, and the topics to notify."""
        topics = (STREAKS_TOPIC,) if self.is_urgent(now_ms) else ()
        if topics:
            self._announced_ms, self.has_news = now_ms, False
        self.has_changed = False
        return [
            [
                name,
                now_ms - one.watched_ms,
                None if one.completed_ms is None else now_ms - one.completed_ms,
                [[job, now_ms - at_ms] for job, at_ms in one.failed_ms.items()],
                one.error,
            ]
            for name, one in self._streaks.items()
        ], topics


def streaks_in(report: KvEntry) -> dict[str, Streak]:
    """Decode a report's streaks, with times by the store's clock. Skip what is malformed."""
    match decode_or_none(report.data):
        case [*fields] if len(fields) > _AFTER_RUNS and isinstance(fields[_AFTER_RUNS], list):
            return dict(filter(None, (_streak_in(row, report.position) for row in fields[_AFTER_RUNS][:TYPES_MAX])))
        case _:
            return {}


def _streak_in(row: Any, written_ms: int) -> tuple[str, Streak] | None:
    match row:
        case [str(name), int(watched), int() | None as completed, [*failures], str(error), *_]:
            failed_ms = dict(filter(None, (_failure_in(one, written_ms) for one in failures[:FAILED_JOBS])))
            completed_ms = None if completed is None else written_ms - completed
            return name[:255], Streak(written_ms - watched, completed_ms, failed_ms, error[:100])
        case _:
            return None


def _failure_in(found: Any, written_ms: int) -> tuple[int, int] | None:
    match found:
        case [int(job), int(age_ms)]:
            return job, written_ms - age_ms
        case _:
            return None
