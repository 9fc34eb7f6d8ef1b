"""The wait lists of keys that a round reads: those of keys with capacity, and deferred ones that now have a slot."""

from __future__ import annotations

from enum import IntEnum, auto
from typing import TYPE_CHECKING, Final

from callboard.core.limits.key_capacity import BATCH
from callboard.core.storage.key_lists import (
    KEY,
    RESTS,
    SERIAL,
    TENANT,
    asked_ms_of,
    key_of_list,
    position_of,
    queue_of_list,
    spec_of,
)
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.limits.free_slots import FreeSlots
    from callboard.core.limits.key_capacity import KeyCapacity, Reservations
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.records import LimitedRow

ROUND_MAX: Final = 1_000
"""Approximate maximum of jobs admitted by key per operation, which must finish well within the leader's lease."""


class _Stage(IntEnum):
    """The order in which a round serves wait lists that compete for slots."""

    RESUMED_QUEUES = auto()
    URGENT_KEYS = auto()
    TENANTS_BEFORE_KEYS = auto()
    KEYS = auto()
    DUE_JOBS = auto()
    SERIAL_KEYS_AFTER_DUE_JOBS = auto()
    TENANTS_AFTER_KEYS = auto()
    LESS_URGENT_KEYS = auto()


_STAGES_OF_KEYS: Final = frozenset({_Stage.URGENT_KEYS, _Stage.KEYS, _Stage.LESS_URGENT_KEYS})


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
        """The deferred lists that missed a slot because their key was full."""

    def next_lists(self, now_ms: int) -> Iterator[tuple[str, int]]:
        """Yield the next wait lists and job counts for keys with capacity.

        Jobs without a tenant count as one tenant.
        """
        keys = list(self._waiting.open)
        jobs = 0
        for at, key in enumerate(keys):
            if jobs >= ROUND_MAX:  # the next round begins with the others
                for served in filter(self._waiting.open.__contains__, keys[:at]):
                    self._waiting.open[served] = self._waiting.open.pop(served)
                return
            wait_lists = self._waiting.of_key[key]
            has_costs = self._waiting.has_costs(key)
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
        waiting = self._waiting
        deferred = self._waiting.deferred
        for queue in list(deferred.queues):
            rank_limit = self._free_slots.rank_limit(queue)
            room = self._free_slots.room(queue)
            while wait_list := deferred.next_tenant(queue, rank_limit):
                waiting.resume(wait_list)
            while room and (wait_list := deferred.next_key(queue, rank_limit)):
                if (key := key_of_list(wait_list)) is not None:
                    wait_list = waiting.least_served(wait_list, rank_limit)
                waiting.resume(wait_list)
                if key is None or self._capacity.room(key, now_ms) > 0:
                    room -= 1
                else:
                    self.had_slot.add(wait_list)

    def in_order(self, heads: Mapping[str, Sequence[LimitedRow]], now_ms: int) -> list[str]:
        """Return the lists that a round has read, in the order in which they get the free slots.

        Keys go by priority, then by how long they have waited for a slot. Together they take turns with the tenants.
        """
        if not self._free_slots.contested:
            return list(heads)
        first_jobs = {wait_list: rows[0] for wait_list, rows in heads.items() if rows}
        of_tenants = [row for wait_list, row in first_jobs.items() if wait_list.startswith(TENANT)]
        best_tenants = {queue_of_list(row.list_name): row for row in sorted(of_tenants, key=self._rank, reverse=True)}
        order: dict[str, tuple[_Stage, int]] = {}
        for wait_list, row in first_jobs.items():
            stage = self._stage_of(row, best_tenants, has_due_jobs=ADMIT_LATER in heads)
            place = stage, self._turn_rank(row, now_ms) if stage in _STAGES_OF_KEYS else 0
            group = _group_of(wait_list)
            order[group] = min(place, order.get(group, place))
        return sorted(heads, key=lambda wait_list: order.get(_group_of(wait_list), (_Stage.KEYS, 0)))

    def _stage_of(self, row: LimitedRow, best_tenants: Mapping[str, LimitedRow], *, has_due_jobs: bool) -> _Stage:
        wait_list = row.list_name
        if wait_list.startswith(RESTS):
            return _Stage.RESUMED_QUEUES
        if wait_list == ADMIT_LATER:
            return _Stage.DUE_JOBS
        if wait_list.startswith(TENANT):
            keys_go_first = self._free_slots.keys_go_first(queue_of_list(wait_list))
            return _Stage.TENANTS_AFTER_KEYS if keys_go_first else _Stage.TENANTS_BEFORE_KEYS
        if has_due_jobs and wait_list.startswith(SERIAL) and wait_list not in self._waiting.backlogs.turns:
            return _Stage.SERIAL_KEYS_AFTER_DUE_JOBS  # one of those may belong before the list's first job
        return self._stage_beside(row, best_tenants.get(spec_of(row.key_spec).queue))

    def _stage_beside(self, row: LimitedRow, tenants_job: LimitedRow | None) -> _Stage:
        """Return a key's stage. It takes turns with the tenants at equal priority, and otherwise goes by rank."""
        spec = spec_of(row.key_spec)
        if tenants_job is None or spec.tenant is not None or spec.priority == spec_of(tenants_job.key_spec).priority:
            return _Stage.KEYS
        return _Stage.URGENT_KEYS if self._rank(row) < self._rank(tenants_job) else _Stage.LESS_URGENT_KEYS

    def _rank(self, row: LimitedRow) -> int:
        spec = spec_of(row.key_spec)
        return self._free_slots.rank_of(spec, position_of(spec, asked_ms_of(row.position)))

    def _turn_rank(self, row: LimitedRow, now_ms: int) -> int:
        """Return `FirstJob.turn_rank`. A list that has not waited for a slot is behind those that have."""
        spec = spec_of(row.key_spec)
        turn = self._waiting.backlogs.turns.get(row.list_name)
        return self._free_slots.rank_of(spec, position_of(spec, now_ms + 1 if turn is None else turn.since_ms))


def _group_of(wait_list: str) -> str:
    """Return one name for all lists of a key. They stay in the order of their tenants' shares."""
    key = key_of_list(wait_list)
    return wait_list if key is None else KEY + key
