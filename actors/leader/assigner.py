"""The leader's assign calls, in batches that the store can finish in time; see `core/leader/batch_size.py`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.leader import batch_size
from callboard.core.storage.assignments import body_bytes

if TYPE_CHECKING:
    from callboard.actors.framework.base import Parts
    from callboard.core.records import AssignReceipt, Epoch, Plan, SessionId

HEAVY_S: Final = 1.0
"""Time for which arguments count as large after a fetch reaches its byte limit."""


class Assigner:
    """The sender of plans to the store. Used only by its Dispatcher's thread.

    Attributes:
        most: The maximum number of jobs in the next plan.
    """

    def __init__(self, parts: Parts) -> None:
        """Start with a small batch: a large one may have cost the previous leader its term."""
        self._parts = parts
        self.most = min(batch_size.FIRST, parts.config.assign_batch_max)
        self._heavy_until_s = -math.inf

    def assign(self, epoch: Epoch, plan: Plan, take_for: SessionId | None = None) -> AssignReceipt:
        """Call `LeaderStore.assign`. While arguments are large, local Workers fetch jobs when they have capacity."""
        config = self._parts.config
        started_s = self._parts.clock.boot_s()
        try:
            receipt = self._parts.store.assign(epoch, plan, None if started_s < self._heavy_until_s else take_for)
            if body_bytes(receipt.taken.ranges) >= TAKE_MAX_BYTES:
                self._heavy_until_s = started_s + HEAVY_S
            return receipt
        finally:
            took_s = self._parts.clock.boot_s() - started_s
            self.most = batch_size.next_size(self.most, plan.jobs, took_s, config.lease_ttl_s, config.assign_batch_max)
