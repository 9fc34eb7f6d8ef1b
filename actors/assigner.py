"""The leader's assigns, in sizes that its store can do in time; see `core/leader/batch_size.py`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.leader import batch_size
from callboard.core.leader.eager_assign import ORDERS_MAX
from callboard.core.storage.assignments import body_bytes

if TYPE_CHECKING:
    from callboard.actors.base import Parts
    from callboard.core.records import AssignReceipt, DirectDispatch, Epoch, Plan, SessionId

HEAVY_S: Final = 1.0
"""Arguments count as large for so long after a full handful of them."""


class Assigner:
    """Of one Dispatcher, by its own thread only.

    Attributes:
        most: jobs of the next plan, at most.
        standing: the orders that each plan leaves which gives nothing: a ring for nothing ends them, too. Many are left
            only by a plan that is to give nothing; another one that does so ends them, until the leader looks again.
    """

    def __init__(self, parts: Parts) -> None:
        """Begin small: the leader before may have lost its lead over a large one."""
        self._parts = parts
        self.most = min(batch_size.FIRST, parts.config.assign_batch_max)
        self.standing: tuple[DirectDispatch, ...] = ()
        self._heavy_until_s = -math.inf

    def assign(self, epoch: Epoch, plan: Plan, take_for: SessionId | None = None) -> AssignReceipt:
        """As `LeaderStore.assign`. While arguments are large, this node's Workers take them when they have room."""
        config, started_s = self._parts.config, self._parts.clock.boot_s()
        if plan.empty or len(self.standing) <= ORDERS_MAX:
            plan = plan._replace(standing=self.standing)
        try:
            receipt = self._parts.store.assign(epoch, plan, None if started_s < self._heavy_until_s else take_for)
            if body_bytes(receipt.taken.hands) >= TAKE_MAX_BYTES:
                self._heavy_until_s = started_s + HEAVY_S
            if not receipt.assigned:
                self.standing = plan.standing
            return receipt
        finally:
            took_s = self._parts.clock.boot_s() - started_s
            self.most = batch_size.next_size(self.most, plan.jobs, took_s, config.lease_ttl_s, config.assign_batch_max)
