"""Forecasts of when a backlog clears, from recent minutes, for the dashboard, `status` and `why`."""

from __future__ import annotations

from statistics import fmean, median
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.rollups import KeyUse

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.monitoring.rollups import Rollup

RECENT_MINUTES: Final = 15
"""The window for medians. With means, one push of thousands of jobs would show the queue as losing for an hour."""
_TREND_MINUTES: Final = 3
"""This many consecutive minutes against the medians count as a change of trend."""
_HORIZON_MINUTES: Final = 14 * 1_440
"""The forecast horizon."""


class Pace(NamedTuple):
    """Jobs per minute: the throughput while there is a backlog, and the arrival rate."""

    ended: float
    came: float


class _Minute(NamedTuple):
    """The executions that ended in a minute, and the backlog at its start and end."""

    ended: int
    before: int
    after: int

    @property
    def is_stalled(self) -> bool:
        return not self.ended and self.before > 0 and self.after > 0


def pace(ended: Sequence[int], waiting: Sequence[int | None], now: int | None = None) -> Pace | None:
    """Estimate a queue's throughput and arrival rate. After a standstill, only the time since counts.

    Args:
        ended: The executions that ended in each minute, with any outcome, oldest first.
        waiting: The backlog at the end of each minute; None if it was not sampled.
        now: The backlog at this moment, if it is known.

    Returns:
        The rates, or None if no minute has a backlog sample at both its start and its end, or if a
        backlog has not risen lately, or not yet often enough to tell growth from one burst.
    """
    last = range(max(1, len(ended) - RECENT_MINUTES), len(ended))
    known = [
        _Minute(ended[at], before, after)
        for at in last
        if (before := waiting[at - 1]) is not None and (after := waiting[at]) is not None
    ]
    if not known:
        return None
    rises = sum(one.after > one.before for one in known)
    known = _since_standstill(known)
    usual, late = _pace(known), known[-_TREND_MINUTES:]
    rose, fell = all(one.after > one.before for one in late), all(one.after < one.before for one in late)
    turned = (rose and usual.came <= usual.ended) or (fell and usual.came >= usual.ended)
    rates = _pace(late) if turned else usual
    if rates.came > rates.ended and (rises < _TREND_MINUTES or not _has_grown(known[-1], now)):
        return _pace(known[-1:]) if known[-1].after < known[-1].before else None
    return rates


def _has_grown(last: _Minute, now: int | None) -> bool:
    """Return whether a backlog is above its size at the start of the last full minute, and has not fallen since."""
    now = last.after if now is None else now
    return now > last.before and now >= last.after


def _since_standstill(minutes: list[_Minute]) -> list[_Minute]:
    """Leave out a standstill that is over, and the minutes before it.

    Long jobs also leave minutes in which none ends. Those recur, so after several gaps it takes a trend to drop them.
    """
    ends = [at for at in range(1, len(minutes)) if minutes[at - 1].is_stalled and not minutes[at].is_stalled]
    if not ends or minutes[-1].is_stalled:
        return minutes
    since = minutes[ends[-1] :]
    return since if len(ends) == 1 or len(since) >= _TREND_MINUTES else minutes


def _pace(minutes: Sequence[_Minute]) -> Pace:
    came = max(0.0, median(one.ended + one.after - one.before for one in minutes))
    if busy := [one.ended for one in minutes if one.before and one.after]:
        return Pace(median(busy) or fmean(busy), came)  # long jobs would have a median of 0
    # The queue had no backlog for a whole minute. Where one has just begun, it can end at least as many as it did then.
    latest = minutes[-1].ended if minutes[-1].after else 0
    return Pace(max(latest, median(one.ended for one in minutes)), came)


def minutes_left(waiting: int, rates: Pace | None, factor: float = 1.0) -> float | None:
    """Return the minutes until a backlog clears with `factor` times the slots, or None if never or unknown."""
    if rates is None or not waiting:
        return None
    gained = rates.ended * factor - rates.came
    left = waiting / gained if gained > 0 else _HORIZON_MINUTES
    return left if left < _HORIZON_MINUTES else None


def growth(rates: Pace | None) -> int:
    """Return a backlog's growth in jobs per minute, or 0 if it is not growing or unknown."""
    return 0 if rates is None else max(0, round(rates.came - rates.ended))


def ends_ms(started_ms: int, now_ms: int, fraction: float | None) -> int | None:
    """Extrapolate a running job's end time from its reported progress."""
    if fraction is None or not 0 < fraction <= 1 or now_ms <= started_ms:
        return None
    return round(started_ms + (now_ms - started_ms) / fraction)


def key_pace(name: str, minutes: Sequence[Rollup], now: int | None = None) -> Pace | None:
    """Return the rates of a key or prefix, or None if unknown. `now` is its present backlog."""
    if not any(name in one.keys for one in minutes):
        return None
    uses = [one.keys.get(name, KeyUse()) if one.keys else None for one in minutes]
    waiting = [None if use is None else use.waiting for use in uses]
    return pace([use.began if use else 0 for use in uses], waiting, now)
