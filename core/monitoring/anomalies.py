"""Detection of anomalies in the history, by comparing each time step with those before it."""

from __future__ import annotations

from enum import IntEnum
from statistics import median
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.changes import DEPLOY, change_spec
from callboard.core.monitoring.minutes import OTHERS, Waiting
from callboard.core.monitoring.runs import Runs

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.core.monitoring.changes import Changed
    from callboard.core.monitoring.rollups import NodeRuns, Period

    Test = Callable[[int], bool | None]
    """A test that returns True for an anomalous step, or None if the step has no data."""

USUAL_STEPS: Final = 10
"""The number of preceding steps that form the baseline."""
SURE_STEPS: Final = 3
"""An anomaly must show within this many steps of its first, and ends after as many normal ones."""
TIMES: Final = 4
"""The multiple of the baseline failures, duration or backlog that is an anomaly."""
FAILED_MIN: Final = 5
SHARE_MIN: Final = 0.05
TIMED_MIN: Final = 10
SLOWER_MIN_S: Final = 0.5
PILE_MIN: Final = 100
_NONE: Final = Runs()
_EMPTY: Final = Waiting(0, 0, 0, 0.0)
BACK_MS: Final = 3 * 3_600_000
"""The look-back window for changes."""
LIKELY: Final = 0.2
"""The weight from which a change is shown beside the anomaly."""
_HALF_MS: Final = 15 * 60_000
"""The age at which a change's weight is halved."""
_BOOST: Final = 3.0
_PENALTY: Final = 0.2
_RUNS_MIN: Final = 20


class Sort(IntEnum):
    """The kinds of anomaly, in order of increasing severity."""

    PILES = 0
    SLOWS = 1
    STANDS = 2
    FAILS = 3


class Anomaly(NamedTuple):
    """An anomaly.

    Attributes:
        name: The job type that fails or slows down; empty for a queue's anomaly.
        queues: The affected queues.
        first, last: Its first and last minute within the period.
        size: The failed or slow executions, or the waiting jobs, in its first steps.
    """

    sort: Sort
    name: str
    queues: tuple[str, ...]
    first: int
    last: int
    size: int


def anomaly_at(period: Period, minute: int | None) -> Anomaly | None:
    """Return the most severe anomaly that is ongoing in a minute or begins just after it.

    Without a minute, return the most severe one still ongoing at the period's end, or else the most severe of all.
    """
    found, near = anomalies_in(period), _near_minutes(period)
    if minute is None:
        return max(found, key=lambda one: gravity(one, period), default=None)
    return max(
        (one for one in found if one.first - near <= minute <= one.last),
        key=lambda one: (one.sort, one.size),
        default=None,
    )


def gravity(one: Anomaly, period: Period) -> tuple[bool, Sort, int]:
    """Return an anomaly's sort key: ongoing at the period's end, then kind, then size."""
    return one.last + _near_minutes(period) > period.last, one.sort, one.size


def _near_minutes(period: Period) -> int:
    return (SURE_STEPS + 1) * period.scale.step_minutes - 1


def same_in(period: Period, coarse: Anomaly, step_minutes: int) -> Anomaly | None:
    """Find, in a finer period, an anomaly that was detected at a resolution of `step_minutes`."""
    return next(
        (
            one
            for one in anomalies_in(period)
            if one[:2] == coarse[:2]
            and set(one.queues) & set(coarse.queues)
            and abs(one.first - coarse.first) < step_minutes
        ),
        None,
    )


def anomalies_in(period: Period) -> list[Anomaly]:
    """Return the anomalies that began in a period. Conditions present from its first steps are not included."""
    names = [step.by_name() for step in period.steps]
    queues = [step.by_queue() for step in period.steps]
    yesterday = period.total_before.by_name()
    found: list[Anomaly] = []

    def add(sort: Sort, name: str, where: Sequence[str], begins: Callable[[int], tuple[Test, int] | None]) -> None:
        found.extend(
            Anomaly(
                sort,
                name,
                tuple(where),
                period.minute_of(first),
                min(period.last, period.minute_of(last + 1) - 1),
                size,
            )
            for first, last, size in _spans(len(names), begins)
        )

    for name in sorted(period.total.by_name().keys() - {OTHERS}):
        line = _JobSeries([step.get(name, _NONE) for step in names], yesterday.get(name, _NONE))
        add(Sort.FAILS, name, period.total.queues_of(name), line.fails)
        add(Sort.SLOWS, name, period.total.queues_of(name), line.slows)
    for queue in sorted(period.total.waiting.keys() - {OTHERS}):
        waits = _QueueSeries(
            [step.waiting.get(queue, _EMPTY) if step.led else None for step in period.steps],
            [step.get(queue, _NONE).ended for step in queues],
        )
        add(Sort.STANDS, "", [queue], waits.stands)
        add(Sort.PILES, "", [queue], waits.piles)
    return found


def _spans(steps: int, begins: Callable[[int], tuple[Test, int] | None]) -> Iterator[tuple[int, int, int]]:
    """Yield each anomaly's first step, last step and size. `begins` gives the test and size of one starting there."""
    at = SURE_STEPS
    while at < steps:
        if (found := begins(at)) is not None:
            first, good = at, 0
            for later in range(at + 1, steps):
                bad = found[0](later)
                at, good = (later, 0) if bad else (at, good + (bad is not None))
                if good == SURE_STEPS:
                    break
            yield first, at, found[1]
        at += 1


def _usual(at: int) -> slice:
    return slice(max(0, at - USUAL_STEPS), at)


class _JobSeries:
    """A job type's time series."""

    def __init__(self, steps: Sequence[Runs], yesterday: Runs) -> None:
        self._ended = [one.ended for one in steps]
        self._raised = [one.raised for one in steps]
        self._timed = [one.timed for one in steps]
        self._p95_s = [one.p95_s for one in steps]
        self._yesterday = yesterday

    def fails(self, at: int) -> tuple[Test, int] | None:
        ended, raised, window = self._ended, self._raised, slice(at, at + SURE_STEPS)
        if not raised[at] or sum(raised[window]) < FAILED_MIN:
            return None
        usual = _usual(at) if any(ended[_usual(at)]) else slice(0, at)  # for a job that runs rarely
        was = sum(raised[usual]) / sum(ended[usual]) if any(ended[usual]) else self._yesterday.failed_share
        share = max(SHARE_MIN, min(TIMES * was, was + 0.5))
        # The failures may have begun only in the last seconds of the first step.
        if raised[at] < ended[at] * max(share / TIMES, 2 * was * (1 - was)) or (
            sum(raised[window]) < sum(ended[window]) * share
        ):
            return None
        return (lambda step: raised[step] >= ended[step] * share if ended[step] else None), sum(raised[window])

    def slows(self, at: int) -> tuple[Test, int] | None:
        p95_s, window = self._p95_s, slice(at, at + SURE_STEPS)
        if (p95_s[at] or 0.0) < SLOWER_MIN_S or min(sum(self._timed[window]), sum(self._timed[_usual(at)])) < TIMED_MIN:
            return None
        was_s = median(one for one in p95_s[_usual(at)] if one is not None)
        slow_s = max(TIMES * was_s, was_s + SLOWER_MIN_S)

        def bad(step: int) -> bool | None:
            return None if (took_s := p95_s[step]) is None else took_s >= slow_s

        verdicts = [bad(step) for step in range(len(p95_s))[window]]
        return (bad, sum(self._timed[window])) if verdicts[0] and False not in verdicts else None


class _QueueSeries:
    """A queue's time series: the leader's samples (None without a leader), and the executions that ended."""

    def __init__(self, seen: Sequence[Waiting | None], ended: Sequence[int]) -> None:
        self._seen = seen
        self._ended = ended

    def _is_stalled(self, step: int) -> bool | None:
        one = self._seen[step]
        return None if one is None else bool(one.ready) and not one.running and not self._ended[step]

    def stands(self, at: int) -> tuple[Test, int] | None:
        window = range(len(self._seen))[at : at + SURE_STEPS]
        if len(window) == 1 or self._is_stalled(at - 1) is not False or not all(map(self._is_stalled, window)):
            return None
        return self._is_stalled, max(one.ready for one in self._seen[at : at + SURE_STEPS] if one)

    def piles(self, at: int) -> tuple[Test, int] | None:
        usual = [one.ready for one in self._seen[_usual(at)] if one]
        window = [one.ready if one else 0 for one in self._seen[at : at + SURE_STEPS]]
        if not usual or len(window) == 1 or window[0] <= 2 * max(usual):
            return None
        many = max(PILE_MIN, TIMES * max(usual))
        if window[-1] < max(many, window[0]):  # a shrinking backlog is not an anomaly
            return None
        return (lambda step: None if (one := self._seen[step]) is None else one.ready >= many), window[-1]


# Ranking of recent changes by how likely each is to have caused an anomaly. It is a heuristic, not proof.


class RankedChange(NamedTuple):
    """A change that preceded a given minute, ranked as a possible cause of an anomaly.

    Attributes:
        weight: A score that is higher for likelier causes; 0 if nothing broke.
        sign: A sentence with the evidence for or against it; may be empty.
    """

    change: Changed
    weight: float = 0.0
    sign: str = ""


def suspects(
    changes: Sequence[Changed], then_ms: int, until_ms: int, anomaly: Anomaly | None, nodes: Mapping[str, NodeRuns]
) -> list[RankedChange]:
    """Rank changes, most likely first or, without an anomaly, newest first.

    Args:
        changes: The changes, oldest first.
        then_ms: The start of the minute or step in question.
        until_ms: Its end. Changes within it count as earlier.
        anomaly: The anomaly that began then.
        nodes: Each node's executions during the anomaly.
    """
    before = [one for one in changes if then_ms - BACK_MS <= one.at_ms < until_ms]
    if anomaly is None:
        return [RankedChange(one) for one in reversed(before)]
    newest = {one.subject: one for one in before if one.at_ms < then_ms}
    found: list[RankedChange] = []
    for one in reversed(before):
        factor, sign = (
            _deploy_factor(one, nodes)
            if one.what == DEPLOY and anomaly.sort is Sort.FAILS
            else (_command_factor(one, anomaly), "")
        )
        replaced = one.at_ms < then_ms and newest[one.subject] is not one
        weight = change_spec(one.what).weights[anomaly.sort] * factor * (_PENALTY if replaced else 1.0)
        found.append(RankedChange(one, weight / (1 + max(0, then_ms - one.at_ms) / _HALF_MS), sign))
    return sorted(found, key=lambda one: -one.weight)


def _command_factor(one: Changed, anomaly: Anomaly) -> float:
    """Return a command's weight factor, by whether it concerns the affected queue, and restricts or releases."""
    frees = one.fields.get(change_spec(one.what).switch) is False
    queue = one.fields.get("queue")
    factor = 1.0 if queue is None else _BOOST if queue in anomaly.queues else _PENALTY / 2
    return factor * (_PENALTY if frees and anomaly.sort in {Sort.STANDS, Sort.PILES} else 1.0)


def _deploy_factor(one: Changed, nodes: Mapping[str, NodeRuns]) -> tuple[float, str]:
    """Return a deploy's weight factor and evidence, by comparing failures on its nodes with those elsewhere.

    It is neutral unless all nodes are known by name.
    """
    there, elsewhere = ([runs for node, runs in nodes.items() if (node in one.nodes) is new] for new in (True, False))
    ended, raised = sum(runs.ended for runs in there), sum(runs.raised for runs in there)
    others, others_raised = sum(runs.ended for runs in elsewhere), sum(runs.raised for runs in elsewhere)
    if one.number > len(one.nodes) or OTHERS in nodes or min(ended, others) < _RUNS_MIN:
        return 1.0, ""
    if raised >= FAILED_MIN and raised * others >= TIMES * others_raised * ended:
        if not others_raised:
            return _BOOST, "Only jobs that ran there fail."
        return _BOOST, f"Jobs fail there {raised * others / (others_raised * ended):,.0f} times as often as elsewhere."
    if raised * others <= others_raised * ended:
        return _PENALTY, "Jobs fail on the other nodes no less."
    return 1.0, ""
