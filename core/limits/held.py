"""Why a key holds its jobs back."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from callboard.core.limits.admission import limit_of
from callboard.core.limits.rate_window import Spent
from callboard.core.limits.stops import Stops

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import KeyRow


class Why(StrEnum):
    """What jobs wait for."""

    STOPPED = "stopped"
    """Somebody stopped their key."""
    SHUT = "shut"
    """Their key's numbers are 0: none will ever start."""
    THROTTLED = "throttled"
    """A job of their key was told to come later."""
    LIMIT = "limit"
    """As many run, or began lately, as their key lets."""


class Keys:
    """What is known of keys at one time."""

    def __init__(self, rows: Iterable[KeyRow], now_ms: int) -> None:
        """`now_ms`: the store's clock."""
        self.rows = {row.key: row for row in rows}
        self.stops = Stops(self.rows.values())
        self.now_ms = now_ms

    def throttled_until_ms(self, key: str) -> int:
        """Nothing begins under it before that, as a job of it was told; 0: none was."""
        return Spent.unpack(self.rows[key].spent).until_ms if key in self.rows else 0

    def why(self, key: str) -> Why:
        """Why jobs wait for a key."""
        limit = limit_of(self.rows, key)
        if self.stops.last(key) is not None:
            return Why.STOPPED
        if 0 in {limit.running, limit.rate}:
            return Why.SHUT
        return Why.THROTTLED if self.now_ms < self.throttled_until_ms(key) else Why.LIMIT
