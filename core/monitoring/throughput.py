"""Completed and failed jobs over time, on an axis that fits the data."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.minutes import MINUTE_MS

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.monitoring.minutes import History

BARS_MIN: Final = 12
BARS_MAX: Final = 48
_STEPS_S: Final = (1, 2, 5, 10, 30, 60, 120, 300, 600, 1_800, 3_600, 10_800, 21_600)
_DAY_MS: Final = 86_400_000


class JobEnd(NamedTuple):
    """A job's end, and how long it waited for its last run if that is known."""

    at_ms: int
    has_failed: bool
    wait_s: float | None


@dataclass(slots=True)
class Bar:
    """The jobs of one interval, and the longest wait if one was measured."""

    completed: int = 0
    failed: int = 0
    wait_s: float | None = None

    def add(self, completed: int, failed: int, wait_s: float | None) -> None:
        """Count further jobs."""
        self.completed += completed
        self.failed += failed
        if wait_s is not None:
            self.wait_s = max(wait_s, self.wait_s or 0.0)


class Series(NamedTuple):
    """Consecutive intervals of `step_ms`, the first of which begins at `first_ms`."""

    first_ms: int
    step_ms: int
    bars: Sequence[Bar]


def series_of_jobs(ends: Sequence[JobEnd]) -> Series | None:
    """Return the series from the first of these jobs to the last, or None if there are none."""
    if not ends:
        return None
    first_ms, last_ms = min(one.at_ms for one in ends), max(one.at_ms for one in ends)
    least_ms = (last_ms - first_ms) // (BARS_MAX - 1)
    step_ms = next((one * 1000 for one in _STEPS_S if one * 1000 > least_ms), (least_ms // _DAY_MS + 1) * _DAY_MS)
    last = last_ms // step_ms
    first = min(first_ms // step_ms, last - BARS_MIN + 1)
    bars = [Bar() for _ in range(first, last + 1)]
    for one in ends:
        bars[one.at_ms // step_ms - first].add(int(not one.has_failed), int(one.has_failed), one.wait_s)
    return Series(first * step_ms, step_ms, bars)


def series_of_minutes(history: History) -> Series | None:
    """Return the series of all queues from the first minute in which a job ended, or None if none did."""
    lines = list(history.queues.values())
    bars = [Bar() for _ in lines[0].completed] if lines else []
    for line in lines:
        for bar, completed, failed, wait_s in zip(bars, line.completed, line.failed, line.wait_s, strict=True):
            bar.add(completed, failed, wait_s)
    first = next((at for at, bar in enumerate(bars) if bar.completed or bar.failed), None)
    if first is None:
        return None
    first = max(0, min(first, len(bars) - BARS_MIN))
    return Series((history.first + first) * MINUTE_MS, MINUTE_MS, bars[first:])


def scale_top(highest: float) -> int:
    """Return the least round number from `highest` on whose half is whole too."""
    tops: Iterator[int] = (factor * 10**power for power in count() for factor in (2, 4, 6, 8, 10))
    return next(top for top in tops if top >= highest)
