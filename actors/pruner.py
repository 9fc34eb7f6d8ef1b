"""The leader's removal of what is over, in batches that follow each other until the store is within its bounds."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.base import DISPATCHER
from callboard.actors.largeresults import LargeResults
from callboard.actors.tagsweep import TagSweep
from callboard.core.leader import batch_size

if TYPE_CHECKING:
    from callboard.actors.base import Parts
    from callboard.core.records import Epoch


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
