"""The leader's removal of what is over, in batches that follow each other until the store is within its bounds."""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING, Final

from callboard.actors.base import DISPATCHER
from callboard.core.errors import QueueError, in_words
from callboard.core.kv import large_results, tags
from callboard.core.kv.large_results import files_of
from callboard.core.leader import batch_size

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.actors.base import Parts
    from callboard.core.records import Epoch

_FIRST: Final = 4
"""Batches in the first look: each may have 500 jobs."""
_RESTS: Final = 4
"""After a look the leader does other things for so many times as long."""
_REST_MIN_S: Final = 0.05
LOOK_S: Final = 60.0
"""Between two looks that found little."""
_MORE_S: Final = 0.2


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


class LargeResults:
    """Of one Dispatcher, by its own thread only. Files are removed by another one: no job waits for a slow bucket."""

    def __init__(self, parts: Parts, tags_due: Callable[[], None] = lambda: None) -> None:
        """Nothing is asked yet. `tags_due` hears when a look finds that the index of tags is to be swept."""
        self._tags_due = tags_due
        self._parts = parts
        self._look_at_s = parts.clock.boot_s() + LOOK_S
        self._removing: threading.Thread | None = None

    def remove(self, epoch: Epoch) -> float:
        """One batch, if it is time; in how many seconds to go on where there are more. Raises as a leader's act."""
        now_s = self._parts.clock.boot_s()
        if now_s < self._look_at_s:
            return math.inf
        if self._removing is not None and self._removing.is_alive():
            return 5 * _MORE_S
        self._look_at_s = now_s + LOOK_S  # should it fail, too
        over, more, tags_due = large_results.look(self._parts.store, epoch)
        if tags_due:
            self._tags_due()
        if over:
            self._removing = threading.Thread(target=self._remove_files, args=(over,), name="large-results",
                                              daemon=True)
            self._removing.start()
        if not more:
            return math.inf
        self._look_at_s = now_s
        return _MORE_S

    def _remove_files(self, over: Sequence[large_results.Over]) -> None:
        store, why = self._parts.store, "this node has no CALLBOARD_RESULTS"
        try:
            if (files := files_of(store)) is not None:
                large_results.remove_files(store, files, over)
                return
        except QueueError as error:
            why = in_words(error)
        self._parts.emit(DISPATCHER, "dispatcher.files_stay", files=len(over), error=why)


class Pruner:
    """Of one Dispatcher, by its own thread only."""

    def __init__(self, parts: Parts) -> None:
        """Begin small, as with assigns."""
        self._parts = parts
        self._most = batch_size.FIRST
        self._pruned = 0
        self._told_s = 0.0
        self._tags = TagSweep(parts)
        self._large = LargeResults(parts, self._tags.due)

    def prune(self, epoch: Epoch) -> float:
        """Remove one batch; in how many seconds to go on. Raises as `LeaderStore.prune`."""
        config, clock, most = self._parts.config, self._parts.clock, self._most
        started_s = clock.boot_s()
        self._most = max(batch_size.LEAST, most // 2)  # should this one fail: it may have taken the store too long
        went = self._parts.store.prune(epoch, most)
        now_s = clock.boot_s()
        self._most = batch_size.next_size(most, went, now_s - started_s, config.lease_ttl_s, config.assign_batch_max)
        self._pruned += went
        if self._pruned and (went < most or now_s - self._told_s >= config.prune_s):
            self._parts.emit(DISPATCHER, "dispatcher.pruned", jobs=self._pruned)
            self._pruned, self._told_s = 0, now_s
        return min(batch_size.prune_pause_s(went, most, now_s - started_s, config.prune_s), self._large.remove(epoch),
                   self._tags.remove(epoch))
