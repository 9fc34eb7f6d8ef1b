"""The time axis of a waterfall. Idle time is shortened, so that a sleep of days leaves room for steps of seconds."""

from __future__ import annotations

from collections import Counter
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

_IDLE_SHARE: Final = 0.25
"""The most room for one idle interval, against that of all work."""


class Span(NamedTuple):
    """An interval in which a job works or waits."""

    start_ms: int
    end_ms: int
    is_work: bool


class TimeAxis(NamedTuple):
    """The position in percent of each start and end, and whether an idle interval is out of scale."""

    positions: dict[int, float]
    is_shortened: bool


def time_axis(spans: Sequence[Span]) -> TimeAxis:
    """Lay out the spans. Work is to scale."""
    changes = Counter[int]()
    for start_ms, end_ms, is_work in spans:
        changes[start_ms] += is_work
        changes[end_ms] -= is_work
    times = sorted(changes)
    intervals = [
        (end_ms - start_ms, working)
        for (start_ms, end_ms), working in zip(pairwise(times), accumulate(changes[at] for at in times), strict=False)
    ]
    whole_ms = sum(length for length, _ in intervals)
    idle_max_ms = _IDLE_SHARE * sum(length for length, working in intervals if working) or whole_ms
    offsets = [0, *accumulate(length if working else min(length, idle_max_ms) for length, working in intervals)]
    return TimeAxis(
        {at: 100 * offset / (offsets[-1] or 1) for at, offset in zip(times, offsets, strict=False)},
        offsets[-1] < whole_ms,
    )
