"""The leader's cache of the queues' opening hours; see `core/scheduling/opening_hours.py`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER
from callboard.core.scheduling.opening_hours import closed_of, next_change_s, openings

if TYPE_CHECKING:
    from callboard.actors.framework.base import Parts
    from callboard.core.records import (
        Epoch,
    )
    from callboard.core.scheduling.opening_hours import Opening

POLL_S: Final = 10.0
"""Fallback poll interval if notifications are reliable."""
_POLL_MIN_S: Final = 0.01


class KnownHours:
    """The cached opening hours. Used only by its Dispatcher's thread.

    Attributes:
        queues: The queues that have opening hours.
        until_s: The earliest time at which a queue may open or close. From then on, assignment needs a new read.
        changed: The set of queues with hours, or of closed ones, has changed. The Dispatcher resets this.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self.queues: dict[str, Opening] = {}
        self.closed: frozenset[str] = frozenset()
        self.until_s = -math.inf
        self.changed = False

    def read(self, epoch: Epoch) -> None:
        """Read the opening hours. Store errors propagate."""
        self.until_s = -math.inf
        began_s = self._parts.clock.boot_s()
        found = openings(self._parts.store, None, epoch)
        self.until_s = began_s + next_change_s(found.values())  # from before the read: too early, never too late
        closed = closed_of(found)
        self.changed |= (found.keys(), closed) != (self.queues.keys(), self.closed)
        self._log_changes(found, closed)
        self.queues = found
        self.closed = closed

    def again_s(self) -> float:
        """Return the seconds until the next read."""
        parts = self._parts
        poll_s = POLL_S if parts.store.notifications_reliable() else parts.config.poll_s
        return min(max(self.until_s - parts.clock.boot_s(), _POLL_MIN_S), poll_s)

    def _log_changes(self, found: dict[str, Opening], closed: frozenset[str]) -> None:
        emit = self._parts.emit
        for queue in sorted(self.closed - closed):
            emit(DISPATCHER, "dispatcher.queue_opened", queue=queue)
        for queue in sorted(closed):
            now = found[queue]
            if queue in self.closed and self.queues[queue].unreadable == now.unreadable:
                continue
            if now.unreadable:
                emit(DISPATCHER, "dispatcher.hours_unreadable", queue=queue, error=f"it is {now.describe(queue)}")
            else:
                emit(DISPATCHER, "dispatcher.queue_closed", queue=queue, opens_in_s=round(next_change_s([now])))
