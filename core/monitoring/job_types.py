"""Each job type's share of execution time in a period, and a comparison with an earlier period in words."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.minutes import OTHERS
from callboard.core.monitoring.rollups import NAMES_MAX
from callboard.core.monitoring.runs import SHORTEST_S, Runs, all_runs
from callboard.core.text.printable import span

if TYPE_CHECKING:
    from callboard.core.monitoring.rollups import Period

DIFFERS: Final = 1.5
"""The factor, in either direction, that counts as a difference."""
FAILING_SHARE: Final = 0.05
"""The failure rate from which a job type counts as failing."""
_WORSE: Final = 2.0
_FEW_RUNS: Final = 3
_QUICK_S: Final = 0.1
"""Below this duration, machine load affects the timing more than the job does."""
_DEVIATIONS: Final = 3
"""Random arrivals vary by the square root of their number, and rarely by this multiple of it."""
_DECIMAL_BELOW: Final = 10
WHAT_OTHERS_ARE: Final = (
    f"The others are job types beyond the {NAMES_MAX} that took most time, ran most or failed most at a time."
)


class Verdict(NamedTuple):
    """The text of a comparison (empty if there is none), and whether it is a regression."""

    text: str = ""
    worse: bool = False


class JobType(NamedTuple):
    """The statistics of one job name in a period.

    Attributes:
        name: The job name, or OTHERS for all that are not tracked separately.
        queues: The queues in which it ran, busiest first.
        share: Its share of all execution time, from 0 to 1.
        before: Its statistics in the comparison period.
    """

    name: str
    queues: tuple[str, ...]
    runs: Runs
    share: float
    a_minute: float
    before: Runs
    verdict: Verdict

    @property
    def failing(self) -> bool:
        """True if many of its executions fail."""
        return _is_failing(self.runs)


def job_types_of(period: Period) -> list[JobType]:
    """List job types by execution time, with OTHERS last. Include those that ran only in the comparison period."""
    total = period.total
    now, before = total.by_name(), period.total_before.by_name()
    took_s = all_runs(now.values()).took_s or 1.0
    comparison = _Comparison(period, now.get(OTHERS, Runs()), before.get(OTHERS, Runs()))
    found: list[JobType] = []
    for name in now.keys() | (before.keys() - {OTHERS} if total.minutes else set[str]()):
        runs, was = now.get(name, Runs()), before.get(name, Runs())
        queues = (total if name in now else period.total_before).queues_of(name)
        verdict = Verdict() if name == OTHERS else comparison.of(runs, was)
        found.append(JobType(name, tuple(queues), runs, runs.took_s / took_s, total.a_minute(runs.ended), was, verdict))
    return sorted(found, key=lambda one: (one.name == OTHERS, -one.share, -one.runs.ended, one.name))


def headline_of(types: list[JobType]) -> str:
    """Return a clause that names the most time-consuming job type; empty if no durations are known."""
    if not types or types[0].name == OTHERS or not types[0].share:
        return ""
    return f"{types[0].name} takes {percent(types[0].share)} of all job time"


class _Comparison:
    """A comparison of two periods by per-minute rates, since either may have gaps."""

    def __init__(self, period: Period, others: Runs, others_before: Runs) -> None:
        self._word = period.scale.before
        self._minutes, self._minutes_before = period.total.minutes, period.total_before.minutes
        self._others, self._others_before = others.ended, others_before.ended

    def of(self, now: Runs, before: Runs) -> Verdict:
        """Return the most significant difference."""
        if not self._minutes_before:
            return Verdict()
        times = _times_as_long(now, before)
        longer = Verdict(f"{_times(times)} as long as {self._word}", times >= _WORSE)
        if longer.worse:
            return longer
        if _fails_more(now, before):
            then = f"only {percent(before.failed_share)}" if before.raised else "none"
            return Verdict(f"{then} failed {self._word}", worse=True)
        if times >= DIFFERS:
            return longer
        if times <= 1 / DIFFERS:
            return Verdict(f"{_times(1 / times)} as quick as {self._word}")
        return Verdict(self._how_many(now, before))

    def _how_many(self, now: Runs, before: Runs) -> str:
        """Compare the numbers of executions. Return an empty string if OTHERS could explain the difference."""
        scale = self._minutes / self._minutes_before
        ended, usual = now.ended, before.ended * scale
        if before == Runs():
            return "" if self._others_before else f"none {self._word}"
        if now == Runs():
            return "" if self._others else f"none, unlike {self._word}"
        if not _is_more(ended, usual) and not _is_more(usual, ended):
            return f"as {self._word}"
        if _is_more(ended, usual + self._others_before * scale):
            return f"{_times(ended / usual)} as many as {self._word}" if usual else f"none ended {self._word}"
        if _is_more(usual, ended + self._others):
            return f"{percent(1 - ended / usual)} fewer than {self._word}"
        return ""


def _is_failing(runs: Runs) -> bool:
    return runs.raised >= _FEW_RUNS and runs.failed_share >= FAILING_SHARE


def _fails_more(now: Runs, before: Runs) -> bool:
    """Return True if the failure rate has at least doubled.

    A low rate counts too if chance does not explain it: a two-minute outage fails only a thirtieth of an hour's jobs.
    """
    return (
        before.ended > 0
        and now.failed_share >= _WORSE * before.failed_share
        and (_is_failing(now) or _is_more(now.raised, before.failed_share * now.ended))
    )


def _is_more(runs: float, than: float) -> bool:
    return runs >= DIFFERS * than and runs - than > _DEVIATIONS * math.sqrt(runs)


def _times_as_long(now: Runs, before: Runs) -> float:
    """Return the ratio of the 95th percentiles, or 1 if they are unknown or too short to compare."""
    now_s, before_s = now.p95_s, before.p95_s
    return 1.0 if now_s is None or before_s is None or max(now_s, before_s) < _QUICK_S else now_s / before_s


def _times(factor: float) -> str:
    text = figure(factor)
    return "twice" if text == "2" else f"{text} times"


def figure(number: float) -> str:
    """Format a number, with one decimal if it is small. A positive number never shows as 0."""
    if number >= _DECIMAL_BELOW:
        return f"{number:,.0f}"
    text = f"{number:.1f}".removesuffix(".0")
    return "< 0.1" if number and text == "0" else text


def percent(share: float) -> str:
    """Format a fraction as a percentage. Anything below 1 never shows as 100."""
    return f"{figure(100 * share if share >= 1 else min(99.0, 100 * share))} %"


def quicker_than(runs: Runs) -> str:
    """Format the 95th percentile of the durations; empty if none is known."""
    p95_s = runs.p95_s
    if p95_s is None:
        return ""
    return f"{'< ' if p95_s <= SHORTEST_S else ''}{span(p95_s * 1000)}"
