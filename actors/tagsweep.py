"""The leader's removal of jobs that are gone from the index of tags."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.core.kv import tags

if TYPE_CHECKING:
    from callboard.actors.base import Parts
    from callboard.core.records import Epoch

_FIRST: Final = 4
"""Batches in the first look: each may have 500 jobs."""
_RESTS: Final = 4
"""After a look the leader does other things for so many times as long."""
_REST_MIN_S: Final = 0.05


class TagSweep:
    """Of one Dispatcher, by its own thread only. It asks the store nothing until it hears that something is due."""

    def __init__(self, parts: Parts) -> None:
        """Nothing is due yet."""
        self._parts = parts
        self._batches = 0
        self._at_s = 0.0

    def due(self) -> None:
        """`tags.ANY_DUE` has found something."""
        self._batches = self._batches or _FIRST

    def remove(self, epoch: Epoch) -> float:
        """One look, if it is time; in how many seconds to go on where there are more. Raises as a leader's act."""
        if not self._batches:
            return math.inf
        began_s = self._parts.clock.boot_s()
        if began_s < self._at_s:
            return self._at_s - began_s
        batches, self._batches = self._batches, 0  # should it fail, it waits until it hears again
        self._batches = tags.sweep(self._parts.store, epoch, batches)
        now_s = self._parts.clock.boot_s()
        self._at_s = now_s + max(_REST_MIN_S, _RESTS * (now_s - began_s))
        return self._at_s - now_s if self._batches else math.inf
