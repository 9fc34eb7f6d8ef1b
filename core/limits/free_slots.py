"""The free slots for which a round admits jobs, and the ready jobs that compete for them.

A tenant's job is admitted only if it would be assigned at once. So each slot goes to the tenant whose turn it is when
the slot becomes free, and no admitted job stands in a later tenant's way. A slot counts as free here if its pool has
capacity for another job: that includes what the pool prefetches for slots that are about to be free.

The same holds for a backlog under a key or serial key (`backlogs.py`), while other jobs wait for its queue's slots.
Tenants and backlogs together leave every second free slot to later ready jobs.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from math import inf
from typing import TYPE_CHECKING, Final

from callboard.core.storage.key_lists import asked_ms_of, has_woken
from callboard.core.storage.placement import AGING_STRICT_S, rank, woken_rank

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Mapping, Sequence

    from callboard.core.records import Survey, Waiter
    from callboard.core.storage.key_spec import KeySpec

FREE_MAX: Final = 1_000
"""The most slots of a queue that one round fills."""


def free_slots(survey: Survey) -> dict[str, int]:
    """Return how many more jobs the pools take of each queue that they serve. A shared pool counts for each."""
    free: Counter[str] = Counter()
    for view in survey.sessions:
        for pool in view.pools:
            room = 0 if view.draining else max(0, pool.report.capacity - pool.held)
            for share in pool.report.queues:
                free[share.queue] += room
    return {queue: min(slots, FREE_MAX) for queue, slots in free.items()}


def spare_capacity(survey: Survey) -> dict[str, int]:
    """Return by queue the most jobs that one pool prefetches, less the queue's backlog."""
    spare: dict[str, int] = {}
    for report in (pool.report for view in survey.sessions if not view.draining for pool in view.pools):
        for queue, _ in report.queues:
            spare[queue] = max(spare.get(queue, 0), report.capacity - report.slots - survey.ready.get(queue, 0))
    return spare


class FreeSlots:
    """One round's account of free slots. Between rounds it remembers whose turn is next in each queue."""

    def __init__(self, from_backlogs: Container[str] = ()) -> None:
        """Keep a live view of the jobs that were admitted from backlogs."""
        self._from_backlogs = from_backlogs
        self.contested: Collection[str] = ()
        """The surveyed queues in which jobs wait for slots, as ready ones or in wait lists."""
        self.aging_s: Mapping[str, float] = {}
        """The aging of the queues that have one."""
        self._free: Mapping[str, int] = {}
        self.ready: Mapping[str, Sequence[Waiter]] = {}
        """The first ready jobs of the queues in which waiting jobs may compete with them."""
        self._taken: Counter[str] = Counter()
        self._by_backlogs: Counter[str] = Counter()
        self._passed: dict[str, str] = {}  # by queue: the first ready job when a waiting job last went ahead of it
        self._owed: set[str] = set()  # queues where that job still waits, and so gets an odd slot
        self._keys_next: set[str] = set()

    def begin_round(
        self, free: Mapping[str, int], ready: Mapping[str, Sequence[Waiter]], contested: Collection[str] = ()
    ) -> None:
        """Record each surveyed queue's free slots, and as many of its first ready jobs, or one more."""
        self._free = free
        self.ready = ready
        self._taken.clear()
        self._by_backlogs.clear()
        self.contested = contested
        # A backlog's job is still ready if another queue of its pool got the slot. It has the backlogs' turn.
        self._owed = {
            queue
            for queue, jobs in ready.items()
            if jobs and (jobs[0].id == self._passed.get(queue) or jobs[0].id in self._from_backlogs)
        }

    def is_surveyed(self, queue: str) -> bool:
        """Return whether this round knows the queue's free slots."""
        return queue in self._free

    def room(self, queue: str) -> int:
        """Return the free slots that this round has admitted no job for."""
        return max(0, self._free.get(queue, 0) - self._taken[queue])

    def rank_of(self, spec: KeySpec, position: int) -> int:
        """Return the rank that a job at this position of a wait list will have in its queue."""
        due_ms = asked_ms_of(position)
        aging_s = self.aging_s.get(spec.queue, AGING_STRICT_S)
        if has_woken(position):
            return woken_rank(spec.priority, due_ms, due_ms, aging_s)
        return rank(spec.priority, due_ms, aging_s)

    def rank_limit(self, queue: str) -> float:
        """Return the rank before which a job gets one of the remaining slots; ready jobs fill them from there on."""
        room = self.room(queue)
        ready = self.ready.get(queue, ())
        if not room:
            return -inf
        return ready[room - 1].position if len(ready) >= room else inf

    def has_slot(self, spec: KeySpec, position: int) -> bool:
        """Return whether a job that is admitted now gets a slot. Without a survey that is assumed."""
        if self.is_surveyed(spec.queue) and self.rank_of(spec, position) >= self.rank_limit(spec.queue):
            return False
        rivals = self.rivals(spec, position)
        return not rivals or self._is_backlogs_turn(spec.queue, rivals)

    def outranks_backlog(self, spec: KeySpec, position: int) -> bool:
        """Return whether a job ranks before the ready jobs for which no slot is left. Only then may it be named."""
        ready = self.ready.get(spec.queue, ())
        room = self.room(spec.queue)
        return len(ready) <= room or self.rank_of(spec, position) < ready[room].position

    def rivals(self, spec: KeySpec, position: int) -> int:
        """Count those of the queue's first ready jobs whose priority is no lower than this job's."""
        if not (ready := self.ready.get(spec.queue)):
            return 0
        priority_offset = self.rank_of(spec, position) - asked_ms_of(position)
        return bisect_right(ready, priority_offset, key=lambda job: job.position - job.due_ms)

    def rivals_need_all(self, spec: KeySpec, position: int) -> bool:
        """Return whether a job has `rivals`, and at least as many as the queue has free slots."""
        return self.rivals(spec, position) >= max(1, self._free.get(spec.queue, 0))

    def _is_backlogs_turn(self, queue: str, rivals: int) -> bool:
        """Leave half of the slots to ready jobs, however new, unless their priority is lower.

        Otherwise a backlog of a tenant or under a key would hold up all later jobs.
        """
        free = self._free[queue]
        half = (free + (queue in self._owed)) // 2
        return self._by_backlogs[queue] < free - min(rivals, half)

    def take(self, spec: KeySpec, *, from_key: bool, is_prefetched: bool = False) -> None:
        """Count a job that was admitted for a free slot, from a key's wait list or from its tenant's."""
        queue = spec.queue
        if not self.is_surveyed(queue):
            return
        self._taken[queue] += 1
        if not is_prefetched:
            self._by_backlogs[queue] += 1
            if ready := self.ready.get(queue):
                self._passed[queue] = ready[0].id
        if from_key:
            self._keys_next.discard(queue)
        else:
            self._keys_next.add(queue)

    def refund(self, queue: str) -> None:
        """Return the backlogs' turn, since their job has not got the slot."""
        self._passed.pop(queue, None)

    def keys_go_first(self, queue: str) -> bool:
        """Return whether the wait lists of keys get the queue's next slots before those of tenants. They take turns."""
        return queue in self._keys_next

    def forget(self, queue: str) -> None:
        """Forget a queue that has no waiting jobs."""
        self._passed.pop(queue, None)
        self._keys_next.discard(queue)
