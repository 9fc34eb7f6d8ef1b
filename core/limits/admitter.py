"""The decisions on the first jobs of wait lists: each is admitted, moves to another list, or stays.

`Admitter._admit_or_move` asks in this order: its serial key's turn, its tenant's turn, its queue and any stops
(`list_choice.py`), its keys (`key_claims.py`), and a slot (`slot_waits.py`).
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

from callboard.core.leader.placement import Admitted
from callboard.core.records import ADMITTED, AdmissionStep, LimitedRow
from callboard.core.storage.key_lists import (
    SERIAL,
    TENANT,
    asked_ms_of,
    key_of_list,
    position_of,
    spec_of,
    wait_list_of,
)
from callboard.core.storage.key_spec import pack_key_spec
from callboard.core.storage.permits import AWAITS_RATE, PENDING, PREFETCHED, UNTOUCHED, is_prefetched
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.limits.admitted_jobs import AdmittedJobs
    from callboard.core.limits.free_slots import FreeSlots
    from callboard.core.limits.key_capacity import Reservations
    from callboard.core.limits.key_claims import KeyClaims
    from callboard.core.limits.known_queues import KnownQueues
    from callboard.core.limits.list_choice import ListChoice
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.serial import SerialKeys
    from callboard.core.limits.slot_waits import SlotWaits
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.storage.key_spec import KeySpec


class Admitter:
    """The decisions on waiting jobs, and what they have led to in this round.

    Attributes:
        newly_admitted: The jobs that this round has admitted.
    """

    def __init__(  # noqa: PLR0913 - all parts of admission meet in this decision
        self,
        *,
        waiting: WaitingJobs,
        serial: SerialKeys,
        prefetch: KeyPrefetch,
        reservations: Reservations,
        free_slots: FreeSlots,
        admitted: AdmittedJobs,
        queues: KnownQueues,
        lists: ListChoice,
        claims: KeyClaims,
        slots: SlotWaits,
    ) -> None:
        self._waiting = waiting
        self._serial = serial
        self._prefetch = prefetch
        self._reservations = reservations
        self._free_slots = free_slots
        self._admitted = admitted
        self._queues = queues
        self._lists = lists
        self._claims = claims
        self._slots = slots
        self.newly_admitted: list[Admitted] = []
        self._passed_on: dict[str, int] = {}

    def pop_passed_on(self) -> dict[str, int]:
        """Return by wait list how many jobs have only moved on to other lists since the last call."""
        passed_on = self._passed_on
        self._passed_on = {}
        return passed_on

    def admit(self, rows: Iterable[LimitedRow], now_ms: int, begun: Collection[str] = ()) -> list[AdmissionStep]:
        """Decide in order on a wait list's first jobs. Due jobs in `begun` go to the head of their next list."""
        steps: list[AdmissionStep] = []
        for row in rows:
            if row.list_name == ADMIT_LATER and row.position > now_ms:
                self._waiting.later_ms = row.position
                break
            if row.id in self._admitted.specs:  # it was retried before its end was processed
                self._admitted.retried.add(row.id)
                continue
            step = self._admit_or_move(row, now_ms, had_turn=row.list_name != ADMIT_LATER, begun=row.id in begun)
            if step.list_name == row.list_name:  # no capacity for it, nor for those behind it
                break
            steps.append(step)
            if step.list_name != ADMITTED:
                self._passed_on[row.list_name] = self._passed_on.get(row.list_name, 0) + 1
        else:
            if not self._waiting.lengths[ADMIT_LATER]:
                self._waiting.later_ms = None
        if any(step.list_name == ADMITTED for step in steps):
            self._waiting.mark_backlog(steps[0].row.list_name)
        return steps

    def admit_in_turns(self, heads: Sequence[Sequence[LimitedRow]], now_ms: int) -> list[AdmissionStep]:
        """Decide on the first jobs of tenants' lists, mixed evenly: ready jobs may get some of the slots."""
        mixed = sorted(
            (at / len(rows), number, row) for number, rows in enumerate(heads) for at, row in enumerate(rows)
        )
        steps: list[AdmissionStep] = []
        stopped: set[str] = set()
        for _, _, row in mixed:
            if row.list_name not in stopped:
                steps += (new := self.admit([row], now_ms))
                if not new and row.id not in self._admitted.specs:
                    stopped.add(row.list_name)
        return steps

    def give_turn(self, key: str, rows: Sequence[LimitedRow], now_ms: int) -> list[AdmissionStep]:
        """Decide on the first jobs of a serial key's wait list: one gets the turn, and others may follow it."""
        if rows and self._serial.first_of(key) in {None, rows[0].id}:
            rows = self._next_or_defer(rows, now_ms)
        else:
            self._waiting.deferred.remove(SERIAL + key)
        batch = self._serial.next_batch(key, rows, self._admitted.specs)
        steps = [self._admit_or_move(row, now_ms)._replace(ticket=ticket) for row, ticket in batch[:1]]
        due_ms = asked_ms_of(rows[0].position) if rows else 0
        for (before, _), (row, ticket) in pairwise(batch):
            if row.position != before.position:  # tokens follow due times, and a ticket may be later than the next push
                due_ms = max(due_ms + 1, asked_ms_of(row.position))
            spec = spec_of(row.key_spec)
            step = self._admit_job(row, PREFETCHED, position_of(spec, due_ms), now_ms)
            follower = row._replace(key_spec=pack_key_spec(spec._replace(follows=before.id)))
            steps.append(step._replace(row=follower, ticket=ticket))
        if len(batch) > 1:
            together = self.newly_admitted[-len(batch) :]
            self.newly_admitted[-len(batch) :] = [job._replace(batch_key=key) for job in together]
        self._waiting.mark_backlog(SERIAL + key)
        return steps

    def _next_or_defer(self, rows: Sequence[LimitedRow], now_ms: int) -> Sequence[LimitedRow]:
        """Return those of a serial key's next jobs that may leave its list. Without any, the list is deferred."""
        first = rows[0]
        spec = spec_of(first.key_spec)
        position = position_of(spec, asked_ms_of(first.position))
        # A tenant's job waits for its slot in its tenant's list.
        needs_slot = spec.tenant is None and self._queues.is_active(spec.queue) and self._slots.needs_slot(first, spec)
        if needs_slot and not self._free_slots.has_slot(spec, position):
            self._waiting.defer(first, self._free_slots.rank_of(spec, position), now_ms)
            return ()
        self._waiting.deferred.remove(first.list_name)
        return rows[:1] if self._slots.others_lack_slots(spec, position) else rows

    def lend_turn(self, key: str, row: LimitedRow, now_ms: int) -> AdmissionStep:
        """Give a turn that nobody uses to a job from anywhere in the key's wait list."""
        ticket = self._serial.put_first(row.id, key)
        self._waiting.add(row.list_name, row.position, 1)  # the change feed may not have counted it yet
        return self._admit_or_move(row, now_ms)._replace(ticket=ticket)

    def _admit_or_move(
        self, row: LimitedRow, now_ms: int, *, had_turn: bool = False, begun: bool = False
    ) -> AdmissionStep:
        """Admit the job, or move it to the wait list where it belongs."""
        spec = spec_of(row.key_spec)
        if spec.serial and self._serial.first_of(spec.serial) != row.id:
            return self._lists.await_turn(row, spec.serial, row.position if row.list_name == ADMIT_LATER else now_ms)
        position = row.position if had_turn else position_of(spec, asked_ms_of(row.position), woken=begun)
        if spec.tenant is not None and not had_turn:
            return self._waiting.move(row, wait_list_of(spec, None), position)
        if row.list_name.startswith(TENANT) and not self._free_slots.has_slot(spec, position):
            return self._slots.await_slot(row, spec, position, now_ms)
        wait_list = self._lists.before_keys(row, spec, position, now_ms) if spec.keys else None
        if wait_list is None:
            return self._try_keys(row, spec, position, now_ms)
        self._reservations.drop(row.id)  # the wait may be long
        if wait_list == row.list_name:
            return AdmissionStep(row, wait_list, row.position)
        return self._waiting.move(row, wait_list, position)

    def _try_keys(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> AdmissionStep:
        """Admit a job if all its keys have room, or put it into the wait list of one that has none."""
        permit = self._claims.permit_for(spec)
        if lacks := self._claims.lacking(row, spec, permit, position, now_ms):
            return self._await_keys(row, spec, lacks, position, now_ms)
        if step := self._slots.await_slot_if_lacking(row, spec, position, now_ms):
            return step
        if permit == PENDING and (not_before_ms := self._prefetch.rules.not_before_ms(spec, now_ms)):
            row = row._replace(key_spec=pack_key_spec(spec._replace(not_before_ms=not_before_ms)))
            return self._admit_job(row, AWAITS_RATE, position, now_ms)
        return self._admit_job(row, permit, position, now_ms)

    def _await_keys(
        self, row: LimitedRow, spec: KeySpec, lacks: Sequence[str], position: int, now_ms: int
    ) -> AdmissionStep:
        """Let a job wait for the keys that it lacks: on a node, in its wait list, or in that of the first of them."""
        if (own := key_of_list(row.list_name)) is not None and own in lacks:
            self._waiting.block(own, row)
            step = self._try_prefetch(row, own, position, now_ms)
            return step or AdmissionStep(row, row.list_name, row.position)
        wait_list = self._lists.for_key(spec, lacks[0])
        self._claims.reserve(row, spec, wait_list, lacks, now_ms)
        return self._waiting.move(row, wait_list, position)

    def _try_prefetch(self, row: LimitedRow, full_key: str, position: int, now_ms: int) -> AdmissionStep | None:
        """Admit the first job of a full key's list as a prefetched one, if it may be."""
        spec = spec_of(row.key_spec)
        prefetch = self._prefetch
        if not (
            prefetch.takes(full_key, spec.cost(full_key), now_ms) and self._free_slots.outranks_backlog(spec, position)
        ):
            return None
        if self._slots.others_lack_slots(spec, position):
            prefetch.want(full_key, 0)
            return None
        awaited = self._claims.keys_to_await(row, spec, full_key, position, now_ms)
        if not awaited:
            return None
        if not prefetch.rules.needs_details(spec):
            return self._admit_job(row, PREFETCHED, position, now_ms)
        spec = spec._replace(awaited_keys=awaited, not_before_ms=prefetch.rules.not_before_ms(spec, now_ms))
        row = row._replace(key_spec=pack_key_spec(spec))
        # Without UNTOUCHED, an at_most_once job would start when its permit is revoked.
        return self._admit_job(row, PREFETCHED | UNTOUCHED | self._claims.permit_for(spec), position, now_ms)

    def _admit_job(self, row: LimitedRow, flags: int, position: int, now_ms: int) -> AdmissionStep:
        """Admit a job. `position` is that for a list of keys or tenants, and has the job's due time."""
        spec = spec_of(row.key_spec)
        needs_slot = self._slots.needs_slot(row, spec)
        awaited_key = self._prefetch.admitted(row.id, spec, flags, now_ms) if spec.keys else None
        self.newly_admitted.append(Admitted(row.id, spec.queue, self._free_slots.rank_of(spec, position), awaited_key))
        if needs_slot or row.list_name in self._waiting.backlogs:
            turn = self._waiting.backlogs.use_turn(row.list_name, row.id, now_ms)
            if not row.list_name.startswith(TENANT):
                self._waiting.deferred.had_turn(spec.queue, is_first=turn.is_first)
        if spec.serial:
            self._serial.admitted(row.id, spec.serial, now_ms)
        if needs_slot and awaited_key is None:
            self._free_slots.take(
                spec, from_key=not row.list_name.startswith(TENANT), is_prefetched=is_prefetched(flags)
            )
        self._reservations.drop(row.id)
        self._waiting.remove(row, admitted=True)
        self._admitted.add(row, spec, flags, now_ms, position)
        # Without a cluster no slots are counted, and tenants' jobs keep their turns only if they rank by admission.
        due_ms = asked_ms_of(position) if self._queues.has_nodes or spec.tenant is None else 0
        return AdmissionStep(row, ADMITTED, flags, None, due_ms)
