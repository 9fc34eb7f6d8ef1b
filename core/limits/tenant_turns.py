"""The wait lists of tenants that a round reads, and how many jobs it admits from them.

`FairShares` in `waiting_jobs.py` says whose turn it is, and `free_slots.py` how many slots are free.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from callboard.core.limits.admitted_jobs import AdmittedJobs
    from callboard.core.limits.free_slots import FreeSlots
    from callboard.core.limits.known_queues import KnownQueues
    from callboard.core.limits.waiting_jobs import WaitingJobs

_UNSERVED_MAX: Final = 20
"""Tenants' jobs that are admitted while no node serves their queue, so that the queue shows that it needs one."""
UNSURVEYED_MAX: Final = 4
"""The most jobs that a round admits and assigns without a survey."""


class TenantTurns:
    """The size of each queue's next batch of tenants' jobs. `is_leader_idle` means that no job is ready."""

    def __init__(
        self, waiting: WaitingJobs, free_slots: FreeSlots, admitted: AdmittedJobs, queues: KnownQueues
    ) -> None:
        self._waiting = waiting
        self._free_slots = free_slots
        self._admitted = admitted
        self._queues = queues
        self._batch_sizes: dict[str, int] = {}  # by queue, for as long as tenants wait there

    def next_lists(self, *, after_keys: bool, is_leader_idle: bool) -> list[tuple[str, int]]:
        """Return the next wait lists with job counts, of the queues where keys go first, or of the others."""
        turns: list[tuple[str, int]] = []
        for queue, shares in self._waiting.queue_shares.items():
            if shares.waiting and self._free_slots.keys_go_first(queue) == after_keys:
                jobs = self._next_batch(queue, self.room(queue, is_leader_idle=is_leader_idle))
                turns += shares.turns(self._waiting.lengths, jobs).items()
        return turns

    def _next_batch(self, queue: str, room: int) -> int:
        """Return how many of the tenants' jobs this round admits: first one for each slot, then twice as many.

        Jobs that are admitted together start in the order of their pushes. In one batch, small backlogs of brief jobs
        would not take turns.
        """
        if not self._free_slots.is_surveyed(queue):
            return room
        batch = max(self._batch_sizes.get(queue, 1), self._queues.slots.get(queue, 1))
        if room >= batch:
            self._batch_sizes[queue] = 2 * batch
        return min(room, batch)

    def room(self, queue: str, *, is_leader_idle: bool) -> int:
        """Return how many of a queue's jobs may be admitted from its tenants' lists."""
        if self._queues.slots.get(queue) == 0:
            return 0
        if self._free_slots.is_surveyed(queue):
            return self._free_slots.room(queue)
        admitted = self._admitted.of_queue.get(queue, ())
        if (
            self._queues.has_nodes and queue in self._queues.slots
        ):  # its nodes are suspected, or its jobs need no survey
            return self._room_without_survey(queue, is_leader_idle=is_leader_idle)
        return max(0, _UNSERVED_MAX - sum(self._admitted.specs[job_id].tenant is not None for job_id in admitted))

    def _room_without_survey(self, queue: str, *, is_leader_idle: bool) -> int:
        """Return how many tenants' jobs need no survey, if they are all that wait. No turn is decided then.

        A job that is alone in its queue can keep nothing from another. A few more may come while no job is ready, and
        admitted ones fill at most half of the slots. If other jobs fill the rest, these are soon withdrawn.
        """
        admitted = len(self._admitted.of_queue.get(queue, ()))
        spare = min(UNSURVEYED_MAX, self._queues.slots.get(queue, 0) // 2 - admitted) if is_leader_idle else 0
        return max(spare, 0 if admitted else 1)

    def needs_survey(self, queue: str, *, is_leader_idle: bool) -> bool:
        """Return whether too many tenants' jobs wait in a queue to be admitted without a survey."""
        wait_lists = self._waiting.queue_shares[queue].first_lists(UNSURVEYED_MAX + 1)
        jobs = sum(self._waiting.lengths[one] for one in wait_lists)
        return not 0 < jobs <= self._room_without_survey(queue, is_leader_idle=is_leader_idle)

    def evict(self, queues_max: int) -> None:
        """Forget the batch sizes of queues in which no job waits, and beyond `queues_max` the idle queues' shares."""
        for queue in self._batch_sizes.keys() - set(self._waiting.queues_awaited):
            del self._batch_sizes[queue]
        shares = self._waiting.queue_shares
        if len(shares) > queues_max:
            for queue in shares.keys() - self._admitted.of_queue.keys() - set(self._waiting.queues_awaited):
                del shares[queue]
                self._free_slots.forget(queue)
