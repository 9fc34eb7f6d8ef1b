"""The last stage of a round: the leader's own node gets its jobs from the store's reply, without a fetch."""

from __future__ import annotations

from callboard.actors.framework.base import WORKER, Actor, Component, handles
from callboard.core.errors import QueueFull
from callboard.core.messages import (
    Hold,
    ReportDue,
    SessionOpened,
    SessionOver,
    Taken,
)
from callboard.core.records import (
    AssignedRange,
    AssignReceipt,
    SessionId,
    TakenJobs,
)


class Delivery(Component):
    """The delivery of assigned jobs to the Workers of the leader's own node."""

    def __init__(self, actor: Actor) -> None:
        super().__init__(actor)
        self._pool_of = {share.queue: pool.name for pool in self.parts.config.pools for share in pool.queues}
        self._first_pool = next((pool.name for pool in self.parts.config.pools), "")  # which gets added queues
        self.session: SessionId | None = None
        self._assigned = 0

    @handles(SessionOpened)
    def session_opened(self, message: SessionOpened) -> None:
        """Remember the session, so that this node's jobs are assigned and fetched in one call."""
        self.session = message.session

    @handles(SessionOver, Hold)
    def session_over(self, _message: SessionOver | Hold) -> None:
        """Stop fetching jobs for this node, which has lost its session or is stopping."""
        self.session = None

    def deliver(self, receipt: AssignReceipt, permits: tuple[tuple[str, bytes], ...] = ()) -> int:
        """Deliver fetched jobs to the local Workers, and return the number assigned to all nodes."""
        count = sum(receipt.assigned.values())
        by_pool: dict[str, list[AssignedRange]] = {}
        for assigned in receipt.taken.ranges:
            by_pool.setdefault(self._pool_of.get(assigned.job.queue, self._first_pool), []).append(assigned)
        for pool, ranges in by_pool.items():
            if self.session is not None:
                self._give(pool, Taken(self.session, tuple(ranges), permits))
        if count and not self._assigned:
            self.later(1.0, ReportDue())
        self._assigned += count
        return count

    def _give(self, pool: str, message: Taken) -> None:
        try:
            taken = self.tell(WORKER + pool, message)
        except QueueFull:
            taken = False
        if not taken:  # the Worker is restarting, and will reconcile with the store
            self.emit("dispatcher.worker_away", pool=pool, jobs=len(TakenJobs(message.ranges)))

    @handles(ReportDue)
    def report(self, _message: ReportDue) -> None:
        """Log the number of jobs assigned since the last report."""
        self.emit("dispatcher.assigned", jobs=self._assigned)
        self._assigned = 0
