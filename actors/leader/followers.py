"""The leader's part in duplicates that callers' transactions have stored; see `core/scheduling/followers.py`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER
from callboard.core.scheduling.followers import settle_all

if TYPE_CHECKING:
    from callboard.actors.framework.base import Parts
    from callboard.core.records import Epoch

_LOG_EVERY_S: Final = 60.0


class Followers:
    """The state of the checks.

    Attributes:
        is_pending: The store may have duplicates of which the change feed will not tell again.
    """

    def __init__(self, parts: Parts) -> None:
        """Expect no duplicates until a term begins."""
        self._parts = parts
        self._logged_s = -math.inf
        self.is_pending = False

    def settle(self, epoch: Epoch) -> None:
        """Push or drop the stored duplicates. Store errors propagate."""
        self.is_pending = True  # also if this fails
        self.is_pending, stuck = settle_all(self._parts.store, epoch)
        if stuck and (now_s := self._parts.clock.boot_s()) >= self._logged_s + _LOG_EVERY_S:
            self._logged_s = now_s
            holder_id, error = next(iter(stuck.items()))
            self._parts.emit(DISPATCHER, "dispatcher.duplicate_delayed", job=holder_id, error=error.message)
