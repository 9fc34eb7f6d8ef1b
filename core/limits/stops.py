"""Lookup and description of key stops. `core/limits/stored_stops.py` stores them."""

from __future__ import annotations

import math
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from callboard.core.text.printable import printable, span

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import KeyRow, KeyStop


class Stops:
    """The stops of a set of keys and key prefixes.

    Attributes:
        all: Every stop, including expired ones.
    """

    def __init__(self, keys: Iterable[KeyRow]) -> None:
        self.all = [row.stop for row in keys if row.stop is not None]
        self._own = {stop.key: [stop] for stop in self.all if not stop.key.endswith("*")}
        self._prefixes = [stop for stop in self.all if stop.key.endswith("*")]

    def last(self, key: str) -> KeyStop | None:
        """Return the stop of the key or its prefixes that ends last, even if it has expired."""
        stops = [*self._own.get(key, ()), *(stop for stop in self._prefixes if stop.covers(key))]
        return max(stops, key=ends_ms, default=None)

    def of(self, key: str, now_ms: int) -> KeyStop | None:
        """Return the key's active stop, if any."""
        stop = self.last(key)
        return stop if stop is not None and stop.holds(now_ms) else None

    def first(self, keys: Iterable[str], now_ms: int) -> str | None:
        """Return the first of these keys that is stopped."""
        return next((key for key in keys if self.of(key, now_ms)), None) if self.all else None

    def any_over(self, now_ms: int) -> bool:
        """Return whether any stored stop has expired."""
        return not all(stop.holds(now_ms) for stop in self.all)


def ends_ms(stop: KeyStop) -> float:
    """Return when a stop ends; infinity if it holds until further notice."""
    return stop.until_ms or math.inf


def describe_stop(stop: KeyStop, now_ms: int) -> str:
    """Describe a stop's end, author and reason, in words that follow "key NAME is"."""
    if stop.until_ms is None:
        end = "until further notice"
    elif stop.holds(now_ms):
        end = f"until {_instant(stop.until_ms, now_ms)} ({span(stop.until_ms - now_ms)} more)"
    else:
        end = f"though its time ended {span(now_ms - stop.until_ms)} ago (no leader of this version has ended it)"
    by = f", by {stop.by}" if stop.by else ""
    reason = f": {stop.reason}" if stop.reason else ""
    return printable(f"stopped {end}{by}{reason}")


def _instant(at_ms: int, now_ms: int) -> str:
    with suppress(OverflowError, ValueError, OSError):
        at, now = (datetime.fromtimestamp(ms / 1000, UTC) for ms in (at_ms, now_ms))
        return at.strftime("%H:%M UTC" if at.date() == now.date() else "%Y-%m-%d %H:%M UTC")
    return "an out-of-range date"
