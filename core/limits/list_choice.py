"""The wait list in which a job belongs while it can't be admitted. `core/storage/key_lists.py` names the lists.

A job must neither pass the earlier jobs of its key and queue, nor hold up jobs of another queue that could start.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from callboard.core.limits.key_capacity import BATCH, KeyCapacity
from callboard.core.storage.key_lists import (
    NO_TICKET,
    RESTS,
    SERIAL,
    is_slot_list,
    key_of_list,
    slot_list_of,
    spec_of,
    wait_list_of,
)

if TYPE_CHECKING:
    from callboard.core.limits.known_queues import KnownQueues
    from callboard.core.limits.serial import SerialKeys
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.records import AdmissionStep, LimitedRow
    from callboard.core.storage.key_spec import KeySpec

_DEFERRED_MAX: Final = 1_000
"""With so many deferred lists, no job leaves the list of a shared key to begin another one."""


class ListChoice:
    """The choice of a job's wait list."""

    def __init__(self, waiting: WaitingJobs, capacity: KeyCapacity, serial: SerialKeys, queues: KnownQueues) -> None:
        self._waiting = waiting
        self._capacity = capacity
        self._serial = serial
        self._queues = queues
        self._returning_from: dict[str, int] = {}  # by queue that is active again: the first position in its list

    def begin_round(self) -> None:
        """Forget which jobs were on their way back from a pause in the last round."""
        self._returning_from.clear()

    def before_keys(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> str | None:
        """Return the list in which a job must wait whatever capacity its keys have, if any."""
        if not self._queues.is_active(spec.queue):
            return RESTS + spec.queue
        if stopped := self._capacity.stops.first(spec.keys, now_ms):
            return self.for_key(spec, stopped)
        own = key_of_list(row.list_name)
        if row.list_name.startswith(RESTS):
            self._returning_from.setdefault(spec.queue, position)
        elif own is not None and position >= self._returning_from.get(spec.queue, inf):
            return row.list_name  # an earlier job of its key may still be on its way back from the pause
        return self._of_earlier_jobs(row, spec, position)

    def _of_earlier_jobs(self, row: LimitedRow, spec: KeySpec, position: int) -> str | None:
        """Return another list in which earlier jobs of this one's keys and queue wait for a slot, if any."""
        own = key_of_list(row.list_name)
        for key in spec.keys if own is None else (own,):
            if (slot_list := slot_list_of(spec, key)) in self._waiting.lengths and slot_list != row.list_name:
                return slot_list
        for key in spec.keys if self._waiting.deferred.queues else ():
            wait_list = self.for_key(spec, key)
            first = self._waiting.deferred.first_jobs.get(wait_list)
            if key == own or first is None or first.queue != spec.queue:
                continue
            if own is not None and self._concurrency_of(own) < self._concurrency_of(key):
                continue  # it would only come back
            # Jobs of one push share a position. They pass their keys' lists in the order of the keys.
            if first.position < position or (first.position == position and key > (own or "")):
                return wait_list
        return None

    def for_key(self, spec: KeySpec, key: str | None) -> str:
        """Return the list in which a job waits for a key: the slot list, as long as that has jobs."""
        if key is not None and (slot_list := slot_list_of(spec, key)) in self._waiting.lengths:
            return slot_list
        return wait_list_of(spec, key)

    def for_slot(self, spec: KeySpec, key: str) -> str:
        """Return the list in which a job waits for both a key and a slot.

        A long list moves before another queue has a job in it, which would have to wait for all the moves.
        """
        wait_list = self.for_key(spec, key)
        moves_early = len(self._queues.slots) > 1 and self._waiting.lengths[wait_list] > BATCH
        return slot_list_of(spec, key) if moves_early or self._queues.may_hold_up_others(spec.queue) else wait_list

    def key_for_slot(self, row: LimitedRow, spec: KeySpec) -> str:
        """Return the key under which a job waits for a slot: its narrowest, such as its customer's."""
        own = key_of_list(row.list_name) or spec.keys[0]
        narrowest = min((own, *spec.keys), key=self._concurrency_of)
        is_bounded = narrowest in self._waiting.of_key or len(self._waiting.deferred.first_jobs) < _DEFERRED_MAX
        return narrowest if is_bounded else own

    def _concurrency_of(self, key: str) -> float:
        return self._capacity.limit(key).running or inf

    def await_turn(self, row: LimitedRow, key: str, asked_ms: int) -> AdmissionStep:
        """Put a job into its serial key's wait list: by its ticket, or else behind those that came before."""
        return self._waiting.move(row, SERIAL + key, self._serial.number_of(row.id, key) or NO_TICKET + asked_ms)

    def send_back(self, row: LimitedRow, position: int, now_ms: int) -> AdmissionStep:
        """Return a job that was admitted but could not start to its wait list."""
        spec = spec_of(row.key_spec)
        if spec.serial and not spec.keys:
            return self.await_turn(row, spec.serial, now_ms)
        key = self._capacity.stops.first(spec.keys, now_ms) or next(iter(spec.keys), None)
        return self._waiting.move(row, self.for_key(spec, key), position)

    def resume_mixed_lists(self) -> None:
        """Resume the keys' own lists that may hold up other queues, so that their jobs move to slot lists."""
        deferred = self._waiting.deferred
        queues = set(filter(self._queues.may_hold_up_others, deferred.queues))
        for wait_list, first in list(deferred.first_jobs.items()) if queues else ():
            if first.queue in queues and key_of_list(wait_list) is not None and not is_slot_list(wait_list):
                self._waiting.resume(wait_list)
