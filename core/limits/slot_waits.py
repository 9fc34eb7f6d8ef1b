"""Which jobs are admitted only for a free slot, and how they wait for one.

A wait list whose first job gets no slot is deferred (`deferred_lists.py`): no round reads it until there is one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.limits.backlogs import Turn
from callboard.core.records import AdmissionStep, LimitedRow
from callboard.core.storage.key_lists import TENANT, asked_ms_of, is_slot_list

if TYPE_CHECKING:
    from callboard.core.limits.free_slots import FreeSlots
    from callboard.core.limits.key_capacity import Reservations
    from callboard.core.limits.key_turns import KeyTurns
    from callboard.core.limits.list_choice import ListChoice
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.storage.key_spec import KeySpec


class SlotWaits:
    """The decisions on jobs that may lack a slot.

    Attributes:
        has_deferred: True if this round has deferred a list, so that another one may get its slots or its key.
    """

    def __init__(
        self,
        waiting: WaitingJobs,
        reservations: Reservations,
        free_slots: FreeSlots,
        key_turns: KeyTurns,
        lists: ListChoice,
    ) -> None:
        self._waiting = waiting
        self._reservations = reservations
        self._free_slots = free_slots
        self._key_turns = key_turns
        self._lists = lists
        self.has_deferred = False

    def begin_round(self) -> None:
        """Forget that the last round has deferred a list."""
        self.has_deferred = False

    def needs_slot(self, row: LimitedRow, spec: KeySpec) -> bool:
        """Return whether a waiting job is admitted only for a free slot."""
        backlogs = self._waiting.backlogs
        if spec.tenant is not None or is_slot_list(row.list_name) or row.list_name in backlogs.lacked_slots:
            return True
        return (
            row.list_name in backlogs and spec.queue in self._free_slots.contested and row.id not in self._reservations
        )

    def others_lack_slots(self, spec: KeySpec, position: int) -> bool:
        """Return whether a job must not take over its predecessor's slot, as others wait for their share."""
        return self._free_slots.rivals_need_all(spec, position) or spec.queue in self._waiting.queues_awaited

    def await_slot_if_lacking(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> AdmissionStep | None:
        """Return the step by which a job whose keys have room waits for a slot, or None if it is to be admitted."""
        had_slot = self._key_turns.had_slot
        # Key and slot may never be free at once. So after missing a slot, one job takes the key and awaits the next.
        if row.list_name in had_slot:
            had_slot.remove(row.list_name)
        elif spec.keys and self.needs_slot(row, spec) and not self._free_slots.has_slot(spec, position):
            return self.await_slot(row, spec, position, now_ms)
        return None

    def await_slot(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> AdmissionStep:
        """Let a job wait for a slot in a list that holds up no job which could have one."""
        self._reservations.drop(row.id)
        rank = self._free_slots.rank_of(spec, position)
        if row.list_name.startswith(TENANT):
            if self._free_slots.room(spec.queue) and rank >= self._free_slots.rank_limit(spec.queue):
                self._waiting.defer(row, rank, now_ms)
                self.has_deferred = True
            return AdmissionStep(row, row.list_name, row.position)
        key = self._lists.key_for_slot(row, spec)
        wait_list = self._lists.for_slot(spec, key)
        if wait_list != row.list_name:
            # A first job's turn goes by its age, so that it loses nothing by each wait for another of its keys.
            turn = Turn(now_ms) if key in self._waiting.of_key else Turn(asked_ms_of(position), is_first=True)
            self._waiting.backlogs.await_slot(wait_list, turn)
            return self._waiting.move(row, wait_list, position)
        self._waiting.defer(row, rank, now_ms)
        self.has_deferred |= not self._free_slots.room(spec.queue) and self._waiting.is_awaited(key)
        return AdmissionStep(row, row.list_name, row.position)
