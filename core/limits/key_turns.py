"""The wait lists of keys that a round reads: those of keys with capacity, and deferred ones that now have a slot."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.limits.key_capacity import BATCH
from callboard.core.limits.wait_lists import key_of_list

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.core.limits.free_slots import FreeSlots
    from callboard.core.limits.key_capacity import KeyCapacity, Reservations
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.waiting_jobs import WaitingJobs

ROUND_MAX: Final = 1_000
"""Approximate maximum of jobs admitted by key per operation, which must finish well within the leader's lease."""


class KeyTurns:
    """The choice of the next wait lists, from the parts of one leader's admission state."""

    def __init__(
        self,
        waiting: WaitingJobs,
        capacity: KeyCapacity,
        prefetch: KeyPrefetch,
        reservations: Reservations,
        free_slots: FreeSlots,
    ) -> None:
        self._waiting = waiting
        self._capacity = capacity
        self._prefetch = prefetch
        self._reservations = reservations
        self._free_slots = free_slots
        self.had_slot: set[str] = set()
        """The slot lists that missed a slot because their key was full."""

    def next_lists(self, now_ms: int) -> Iterator[tuple[str, int]]:
        """Yield the next wait lists and job counts for keys with capacity.

        Jobs without a tenant count as one tenant.
        """
        keys, jobs = list(self._waiting.open), 0
        for at, key in enumerate(keys):
            if jobs >= ROUND_MAX:  # the next round begins with the others
                for served in filter(self._waiting.open.__contains__, keys[:at]):
                    self._waiting.open[served] = self._waiting.open.pop(served)
                return
            wait_lists, has_costs = self._waiting.of_key[key], self._waiting.has_costs(key)
            room = self.room(key, now_ms)
            if (cost := self._waiting.next_cost(key)) > 1:
                if count := int(self._capacity.fits(key, cost, now_ms)) + self._prefetch.room(key, now_ms):
                    jobs += count
                    yield self._waiting.blockers[key].list_name, count
                elif self._awaits_only_ends(key, cost, now_ms) and not self._reservations.any_of(key):
                    del self._waiting.open[key]
            elif room > 0 and (len(wait_lists) > 1 or has_costs):
                turns = self._waiting.key_shares[key].turns(self._waiting.lengths, room)
                jobs += turns.total()
                yield from turns.items()
            elif room > 0:  # many jobs at the head may belong to an inactive queue
                jobs += min(room, BATCH, self._waiting.lengths[wait_lists[0]])
                yield wait_lists[0], BATCH if self._waiting.inactive else room
            elif self._awaits_only_ends(key, 1, now_ms):
                del self._waiting.open[key]

    def _awaits_only_ends(self, key: str, cost: int, now_ms: int) -> bool:
        """Return whether a full key takes no job until one of its holders leaves."""
        return self._capacity.fits_rate(key, cost, now_ms) and not self._prefetch.wanted(key)

    def room(self, key: str, now_ms: int) -> int:
        """Return how much more cost a key takes, as holders or as prefetched jobs."""
        prefetched = self._prefetch.room(key, now_ms)
        return max(0, self._capacity.room(key, now_ms)) + (prefetched * self._prefetch.cost(key) if prefetched else 0)

    def resume_lists(self, now_ms: int) -> None:
        """Resume the deferred lists whose first jobs would get a slot now. Of keys, that is one list for each slot."""
        waiting, deferred = self._waiting, self._waiting.deferred
        for queue in list(deferred.queues):
            rank_limit, room = self._free_slots.rank_limit(queue), self._free_slots.room(queue)
            while wait_list := deferred.first_before(queue, rank_limit, of_tenants=True):
                waiting.resume(wait_list)
            while room and (wait_list := deferred.first_before(queue, rank_limit, of_tenants=False)):
                wait_list = waiting.least_served(wait_list, rank_limit)
                waiting.resume(wait_list)
                if self._capacity.room(key_of_list(wait_list) or "", now_ms) > 0:
                    room -= 1
                else:
                    self.had_slot.add(wait_list)
