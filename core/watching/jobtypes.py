"""Which job type eats the time: each one's part of a period, and how it compares with the time before, in words."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.text.printable import span
from callboard.core.watching.minutes import OTHERS
from callboard.core.watching.runs import SHORTEST_S, Runs, all_runs
from callboard.core.watching.stretches import NAMES_MAX

if TYPE_CHECKING:
    from callboard.core.watching.periods import Period

DIFFERS: Final = 1.5
"""So many times as much, or as little, is a difference."""
FAILING_SHARE: Final = 0.05
"""From here on, a job type fails much."""
_WORSE: Final = 2.0
_FEW_RUNS: Final = 3
_QUICK_S: Final = 0.1
"""Among times below this, a busy machine makes more of a difference than the job."""
_DEVIATIONS: Final = 3
"""Jobs that come at random differ from day to day by the root of their number, and seldom by so many times that."""
_DECIMAL_BELOW: Final = 10
WHAT_OTHERS_ARE: Final = (f"The others are job types beyond the {NAMES_MAX} that took most time, ran most or failed "
                          "most at a time, and all jobs on nodes of an older version, whose times are not known.")


class Verdict(NamedTuple):
    """A comparison in words, empty where there is none; and whether it is for the worse."""

    text: str = ""
    worse: bool = False


class JobType(NamedTuple):
    """What the jobs of one name did in a period.

    Attributes:
        name: OTHERS: all that are not told apart.
        queues: where they ran, the one with most runs first.
        share: of the time of all, from 0 to 1.
        before: in the time that it is compared with.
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
        """Many of its runs fail."""
        return _is_failing(self.runs)


def job_types_of(period: Period) -> list[JobType]:
    """Who took most time first, the others last; also those that ran only in the time before."""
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
    """Who eats the time, as a part of a sentence; empty where no time is known."""
    if not types or types[0].name == OTHERS or not types[0].share:
        return ""
    return f"{types[0].name} takes {percent(types[0].share)} of all job time"


class _Comparison:
    """Of one period with the time before it, by what happened in a minute: either may have gaps."""

    def __init__(self, period: Period, others: Runs, others_before: Runs) -> None:
        self._word = period.scale.before
        self._minutes, self._minutes_before = period.total.minutes, period.total_before.minutes
        self._others, self._others_before = others.ended, others_before.ended

    def of(self, now: Runs, before: Runs) -> Verdict:
        """What matters most of the differences."""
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
        """Empty where the jobs that are not told apart could be the difference."""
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
    """Also a small share, where chance does not explain it: all runs of two minutes are a thirtieth of an hour's."""
    return (before.ended > 0 and now.failed_share >= _WORSE * before.failed_share
            and (_is_failing(now) or _is_more(now.raised, before.failed_share * now.ended)))


def _is_more(runs: float, than: float) -> bool:
    return runs >= DIFFERS * than and runs - than > _DEVIATIONS * math.sqrt(runs)


def _times_as_long(now: Runs, before: Runs) -> float:
    """By their 95th percentiles; 1 where that says nothing."""
    now_s, before_s = now.p95_s, before.p95_s
    return 1.0 if now_s is None or before_s is None or max(now_s, before_s) < _QUICK_S else now_s / before_s


def _times(factor: float) -> str:
    text = figure(factor)
    return "twice" if text == "2" else f"{text} times"


def figure(number: float) -> str:
    """Small ones with a decimal; what is more than nothing is never 0."""
    if number >= _DECIMAL_BELOW:
        return f"{number:,.0f}"
    text = f"{number:.1f}".removesuffix(".0")
    return "< 0.1" if number and text == "0" else text


def percent(share: float) -> str:
    """A part of 1; what is less than all is never 100."""
    return f"{figure(100 * share if share >= 1 else min(99.0, 100 * share))} %"


def quicker_than(runs: Runs) -> str:
    """Their 95th percentile; empty where no time is known."""
    p95_s = runs.p95_s
    if p95_s is None:
        return ""
    return f"{'< ' if p95_s <= SHORTEST_S else ''}{span(p95_s * 1000)}"
