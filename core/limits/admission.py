"""Admission control: concurrency limits, rate limits and tenant fairness. Only the leader decides.

A job with keys or a tenant is pushed into a wait list, and becomes ready when it is admitted. It then holds its keys
until it ends or waits for another attempt. So a key's limit is never exceeded, and a full key delays only the jobs that
need it. The state here can always be rebuilt from the store; a leader does so at the start of its term, and whenever a
step was not applied. The caller loads a job's keys (`loaded_keys.py`) before it asks for a decision on that job.

A key with short jobs prefetches some extra jobs, which don't hold it yet: see `prefetch.py`.

A job with a serial key needs that key's turn before anything else: see `serial.py`.

A job whose queue is inactive (paused, or served by no node) waits in that queue's wait list, without its keys.

Each tenant has its own wait list. Its jobs are admitted for free slots (`free_slots.py`), and the next one always comes
from the tenant served least for its weight. Jobs that then lack a key wait in their tenant's list for that key, whose
capacity is shared in the same way.

Other jobs are admitted as soon as their keys have capacity, unless they are a backlog (`backlogs.py`) in a busy queue.
One that then gets no slot, while others wait for its key, is withdrawn (`holder_checks.py`). From then on its list's
jobs are admitted only for free slots, too.

An admitted job ranks in its queue by the time at which it became due, not by that of its admission.
"""

from __future__ import annotations

from itertools import chain, pairwise
from math import inf
from typing import TYPE_CHECKING, Final

from callboard.core.leader.placement import Admitted, KeyAffinity
from callboard.core.limits.backlogs import Turn
from callboard.core.limits.free_slots import FreeSlots, spare_capacity
from callboard.core.limits.holder_checks import DEPLOY_MAX_MS, HolderChecks, can_be_withdrawn, is_unroutable
from callboard.core.limits.key_capacity import BATCH, KeyCapacity, Reservations
from callboard.core.limits.key_turns import KeyTurns
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.core.limits.serial import SerialKeys
from callboard.core.limits.waiting_jobs import WaitingJobs
from callboard.core.records import ADMITTED, GONE, AdmissionStep, AdmissionView, JobState, LimitedRow, ListHead
from callboard.core.storage.key_lists import (
    NO_TICKET,
    RESTS,
    SERIAL,
    SHARE,
    TENANT,
    asked_ms_of,
    has_priorities,
    is_slot_list,
    key_of_list,
    position_of,
    slot_list_of,
    spec_of,
    wait_list_of,
)
from callboard.core.storage.key_spec import pack_key_spec
from callboard.core.storage.permits import (
    ASKS,
    AWAITS_RATE,
    FREE,
    KEYLESS,
    PENDING,
    PREFETCHED,
    UNTOUCHED,
    USED,
    is_permit_taken,
    is_prefetched,
    without_late_promotion,
    without_permit,
)
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.records import JobRecord, NamedAssignment, Survey
    from callboard.core.storage.key_spec import KeySpec

_UNSERVED_MAX: Final = 20
"""Tenants' jobs that are admitted while no node serves their queue, so that the queue shows that it needs one."""
UNSURVEYED_MAX: Final = 4
"""The most jobs that a round admits and assigns without a survey."""
_SLOTS_POLL_MS: Final = 250
"""Interval for surveys while jobs wait for slots. Only the end of an admitted job appears in the change feed."""
_INACTIVE_POLL_MS: Final = 1_000
"""Interval for rechecking an inactive queue while jobs with keys or tenants wait for it."""
_THROTTLES_IN_PLACE_MAX: Final = 2
"""A job that raises `Throttled` more often goes to the back. It may be the cause, and would stop its key for good."""
_DEFERRED_MAX: Final = 1_000
"""With so many deferred lists, no job leaves the list of a shared key to begin another one."""
_QUEUES_MAX: Final = 100
"""Queues with tenants beyond which the idle ones are forgotten."""


class Admission:
    """One leader's admission state for its term. Not thread-safe."""

    def __init__(self, view: AdmissionView, *, prefetches: bool = True) -> None:
        """Load the stored state. `prefetches` enables prefetching, which needs nodes to wait on."""
        self.version = view.version
        self._inside: dict[str, KeySpec] = {}
        self.plain: dict[str, LimitedRow] = {}
        """Jobs whose entries need no read when they end: they count for no rate, and take over no limit key."""
        self._of_queue: dict[str, set[str]] = {}  # the admitted jobs
        self._emptied: set[str] = set()  # queues that had admitted jobs since no job last waited for a key
        self._positions: dict[str, int] = {}  # where they return to, if they don't start
        self._keyless: set[str] = set()  # unroutable ones that have given up their keys
        self._throttled_ms: dict[str, int] = {}  # the jobs that have raised `Throttled`, and until when
        self._throttles: dict[str, int] = {}  # how often, until they end
        self._checks = HolderChecks()
        self._passed_on: dict[str, int] = {}  # by wait list: jobs that its last read only moved to other lists
        self._returning_from: dict[str, int] = {}  # by queue that is active again: the first position in its list
        self._queues_with_waiters: Collection[str] = ()
        self._batch_sizes: dict[str, int] = {}  # by queue, for as long as tenants wait there
        self.newly_admitted: list[Admitted] = []
        """The jobs that this round has admitted."""
        self.has_deferred = False
        """True if this round has deferred a list, so that another one may get its slots or its key."""
        self.is_leader_idle = False
        """True if the leader knows in this round that no job is ready."""
        self.reservations = Reservations()
        self.capacity = KeyCapacity(view)
        self.prefetch = KeyPrefetch(self.capacity, self.reservations, enabled=prefetches)
        self.serial = SerialKeys(view.tickets, is_partial=view.lacks_tickets)
        self.waiting = WaitingJobs(view, self.serial, self.prefetch)
        self.free_slots = FreeSlots(self.waiting.backlogs.admitted)
        self._keys = KeyTurns(self.waiting, self.capacity, self.prefetch, self.reservations, self.free_slots)
        self.serial.defer_open()
        self._has_nodes = prefetches
        self._slots: Mapping[str, int] = {}
        self._retried: set[str] = set()  # admitted jobs found in a wait list: their ends may have been missed
        for row in view.admitted:
            self._enter(row.id, spec_of(row.key_spec), row.position)
            self._checks.admitted(row.id, 0)

    def keep_positions(self, before: Admission) -> None:
        """Take over the admitted jobs' places in their wait lists, which the store lacks, from before a reload."""
        self._positions = {job_id: at for job_id, at in before._positions.items() if job_id in self._inside}
        self._throttled_ms = {job_id: at for job_id, at in before._throttled_ms.items() if job_id in self._inside}
        self._throttles = before._throttles

    # Store reads and writes

    def needs_survey(self, now_ms: int) -> bool:
        """Return whether this round may admit jobs that need a free slot, or a pool of their key's holders."""
        waiting = self.waiting
        for queue in waiting.queues_awaited:
            if queue in waiting.deferred.queues:
                return True
            tenants_lists = waiting.queue_shares[queue].first_lists(UNSURVEYED_MAX + 1)
            if not 0 < sum(waiting.lengths[one] for one in tenants_lists) <= self._room_without_survey(queue):
                return True
        backlogs = waiting.backlogs.lacked_slots if self.is_leader_idle else waiting.backlogs
        keys = (
            key
            for key in waiting.open
            if self.prefetch.wanted(key) or any(one.startswith(SHARE) or one in backlogs for one in waiting.of_key[key])
        )
        serial_keys = (key for key in self.serial.open if self.serial.first_of(key) not in self._inside)
        if any(SERIAL + key in backlogs for key in serial_keys):
            return True
        return bool(waiting.inactive) or any(self._keys.room(key, now_ms) > 0 for key in keys)

    def _room_without_survey(self, queue: str) -> int:
        """Return how many tenants' jobs need no survey, if they are all that wait. No turn is decided then.

        A job that is alone in its queue can keep nothing from another. A few more may come while no job is ready, and
        admitted ones fill at most half of the slots. If other jobs fill the rest, these are soon withdrawn.
        """
        admitted = len(self._of_queue.get(queue, ()))
        spare = min(UNSURVEYED_MAX, self._slots.get(queue, 0) // 2 - admitted) if self.is_leader_idle else 0
        return max(spare, 0 if admitted else 1)

    @property
    def queues(self) -> set[str]:
        """The queues that may have waiting jobs. Those under a key are known only by the jobs admitted before."""
        return {*self.waiting.queues_awaited, *self._of_queue, *self._emptied}

    def wants(self, now_ms: int, slots: Mapping[str, int]) -> list[tuple[str, int]]:
        """Return the wait lists to read, with job counts. `slots` is the cluster's total by queue, 0 if paused."""
        if slots != self._slots:
            self._slots = dict(slots)
            for row in [row for row in self.waiting.blockers.values() if not self._serves(spec_of(row.key_spec).queue)]:
                self.waiting.unblock(row.id)
            self._resume_mixed_lists()
        self._returning_from.clear()
        self.has_deferred = False
        self._keys.resume_lists(now_ms)
        served = [(wait_list, BATCH) for wait_list in self.waiting.inactive if self._serves(wait_list[len(RESTS) :])]
        wanted = dict(self._keys.next_lists(now_ms))
        # out of turn: the next jobs may be blocked by this reservation
        for wait_list in self.reservations.wait_lists.values():
            is_active = wait_list in self.waiting.lengths and wait_list not in self.waiting.deferred
            if is_active and self.capacity.room(key_of_list(wait_list) or "", now_ms) > 0:
                wanted.setdefault(wait_list, 1)
        if self.waiting.any_due(now_ms):
            wanted[ADMIT_LATER] = BATCH
        serial = [(SERIAL + key, jobs) for key, jobs in self.serial.wants(self._inside)]
        before_keys = self._turns(after_keys=False)
        after_keys = self._turns(after_keys=True)
        passed_on = self._passed_on
        self._passed_on = {}
        return [
            (wait_list, min(jobs + 2 * passed_on.get(wait_list, 0), BATCH))
            for wait_list, jobs in (*served, *before_keys, *wanted.items(), *after_keys, *serial)
            if jobs > 0
        ]

    def in_order(self, heads: Mapping[str, Sequence[LimitedRow]], now_ms: int) -> list[str]:
        """See `KeyTurns.in_order`."""
        return self._keys.in_order(heads, now_ms)

    def may_age(self, wait_list: str, jobs_read: int) -> bool:
        """Return whether aging may change a list's first jobs.

        A list keeps its stored order while one of its jobs has a reservation, which could block an aged job before it.
        """
        has_several = max(jobs_read, self.waiting.lengths[wait_list]) > 1
        return has_several and has_priorities(wait_list) and wait_list not in self.reservations.wait_lists.values()

    def set_queues_with_waiters(self, queues: Collection[str]) -> None:
        """Record the queues that may have jobs in wait lists."""
        if queues != self._queues_with_waiters:
            self._queues_with_waiters = queues
            self._resume_mixed_lists()

    def _may_hold_up_others(self, queue: str) -> bool:
        """Return whether a key's list may have jobs of another active queue, which must not wait for this one."""
        return any(other != queue and self._serves(other) for other in self._queues_with_waiters)

    def _resume_mixed_lists(self) -> None:
        """Resume the keys' own lists that may hold up other queues, so that their jobs move to slot lists."""
        deferred = self.waiting.deferred
        queues = set(filter(self._may_hold_up_others, deferred.queues))
        for wait_list, first in list(deferred.first_jobs.items()) if queues else ():
            if first.queue in queues and key_of_list(wait_list) is not None and not is_slot_list(wait_list):
                self.waiting.resume(wait_list)

    def set_old_nodes(self, *, has_old_nodes: bool) -> None:
        """Record whether any node may be of a version that prefetches only some jobs."""
        self.prefetch.rules.has_old_nodes = has_old_nodes
        self.capacity.looks_ahead = self._has_nodes and not has_old_nodes

    def set_aging(self, aging_s: Mapping[str, float]) -> None:
        """Record the queues' aging. A change gives the jobs of deferred lists new ranks."""
        if aging_s != self.free_slots.aging_s:
            self.free_slots.aging_s = aging_s
            for wait_list in list(self.waiting.deferred.first_jobs):
                self.waiting.resume(wait_list)

    def evict(self) -> None:
        """Forget unused keys and queues, if there are many. All steps and rate windows must be stored."""
        specs = self._inside.values()
        self.capacity.evict(lambda: {key for spec in specs for key in spec.keys}.union(self.waiting.of_key))
        self.serial.evict(lambda: {spec.serial for spec in specs if spec.serial})
        if not (self.waiting.of_key or self.serial.waiting) or len(self._emptied) > _QUEUES_MAX:
            self._emptied.clear()
        for queue in self._batch_sizes.keys() - set(self.waiting.queues_awaited):
            del self._batch_sizes[queue]
        shares = self.waiting.queue_shares
        if len(shares) > _QUEUES_MAX:
            for queue in shares.keys() - self._of_queue.keys() - set(self.waiting.queues_awaited):
                del shares[queue]
                self.free_slots.forget(queue)
        self._keys.had_slot = set(filter(self.waiting.lengths.__contains__, self._keys.had_slot))

    def has_room(self, now_ms: int) -> bool:
        """Return whether another round might admit more jobs by their limits and tenants."""
        return bool(
            self.waiting.any_due(now_ms)
            or self.waiting.inactive
            or self.reservations.wait_lists
            or any(self._keys.next_lists(now_ms))
            or any(map(self._tenant_room, self.waiting.queues_awaited))
        )

    def competes_for(self, queue: str) -> bool:
        """Return whether a slot of the queue may be due to a waiting job: its tenant's turn, or a freed key's."""
        return queue in self.waiting.queues_awaited or (
            queue in self._of_queue and bool(self.waiting.of_key or self.serial.waiting or self.prefetch.ids)
        )

    def frees_nothing(self, job_id: str) -> bool:
        """Return whether an admitted job counts for no rate, and no other waits for its keys or its turn."""
        if job_id not in self.plain:
            return False
        spec = self._inside[job_id]
        return not (
            spec.serial in self.serial.waiting
            or self.waiting.queues_awaited
            or any(key in self.waiting.of_key or self.prefetch.of(key) for key in spec.keys)
        )

    @property
    def resting(self) -> bool:
        """True if jobs wait for their queue to become active."""
        return bool(self.waiting.inactive) or any(self._slots.get(queue) == 0 for queue in self.waiting.queues_awaited)

    def idle(self) -> list[str]:
        """Return the jobs of inactive queues that hold keys which other jobs wait for."""
        return sorted(
            job_id
            for queue, job_ids in self._of_queue.items()
            if not self._serves(queue)
            for job_id in job_ids
            if any(
                key in self.waiting.of_key and job_id in self.capacity.held.get(key, ())
                for key in self._inside[job_id].keys
            )
        )

    def holders_to_check(self, now_ms: int) -> list[str]:
        """Return the admitted jobs whose states are to be read now, for `withdraw`."""
        queues = set(self.waiting.queues_awaited)
        if not self._slots or not (queues or self.waiting.of_key):
            return []

        def is_awaited(job_id: str) -> bool:
            spec = self._inside.get(job_id)
            if spec is None or job_id in self._keyless:
                return False
            has_turn = spec.tenant is not None and spec.queue in queues and spec.queue in self._slots
            return has_turn or any(key in self.waiting.of_key for key in spec.keys)

        return self._checks.due(is_awaited, now_ms)

    def next_ms(self, now_ms: int) -> int | None:
        """Return the time at which a round is due even without changes, or None."""
        spent = [
            self.capacity.refill_ms(key, None if self.reservations.any_of(key) else self.waiting.next_cost(key), now_ms)
            for key in (self.waiting.open if self.capacity.has_windows else ())
        ]
        stopped = [stop.until_ms or 0 for stop in self.capacity.stops.all] if self.waiting.of_key else []
        instants = [instant for instant in (*spent, *stopped) if instant > now_ms]
        if self.waiting.lengths[ADMIT_LATER] > 0 and self.waiting.later_ms is not None:
            instants.append(self.waiting.later_ms)
        if self.resting or (self._has_nodes and self.waiting.queues_awaited):
            instants.append(now_ms + _INACTIVE_POLL_MS)
        return min(instants, default=None)

    def next_check_ms(self, now_ms: int) -> int | None:
        """Return the time of the next check for free slots or for admitted jobs that don't start, or None."""
        if any(self._slots.get(queue) for queue in self.waiting.queues_awaited):
            return now_ms + _SLOTS_POLL_MS
        if self._slots and any(key in self.capacity.held for key in self.waiting.of_key):
            return max(now_ms + 1, self._checks.next_ms)
        return None

    # Decisions

    def on_change(self, row: LimitedRow, state: JobState, due_ms: int, now_ms: int) -> AdmissionStep | None:
        """Return the step for an admitted job whose state has changed, or None if it keeps its keys.

        Args:
            row: The job's current row.
            state: Its new state: DELAYED or a final one.
            due_ms: Its due time, if DELAYED.
            now_ms: The store's clock.
        """
        if state is JobState.DELAYED and not due_ms:
            self._checks.set_aside(row.id)
        if state is JobState.DELAYED and due_ms <= now_ms:  # the job may be in its next delay by now
            return None
        spec = spec_of(row.key_spec)
        if state is JobState.DELAYED:
            row = row._replace(position=without_late_promotion(row.position, spec))
        is_sent_back = state is JobState.DELAYED and row.position & ASKS
        if row.position & PENDING and (not is_sent_back or is_permit_taken(row.position, spec)):
            self.capacity.count_start(row, now_ms)
        self.prefetch.released(row, state, self.waiting.of_key, now_ms)
        if spec.serial and state is JobState.COMPLETED:
            self.serial.completed(row.id, spec.serial, now_ms)
        position = self._position_of(row)
        is_throttled = now_ms < self._throttled_ms.get(row.id, 0)  # its keys delay it, so it can wait in its place
        self._leave(row)
        if state is not JobState.DELAYED:
            self._throttles.pop(row.id, None)
            return AdmissionStep(row, GONE, 0, self.serial.release(row.id))
        if not (is_sent_back or is_throttled):
            return self.waiting.move(row, ADMIT_LATER, due_ms)
        if row.position & KEYLESS:
            self._checks.rerouted(row.id, now_ms)
        return self._back_to(row, position, now_ms)

    def started(self, row: LimitedRow, now_ms: int, *, ago_ms: int = 0) -> AdmissionStep | None:
        """Count a start that a node has reported against the job's rate limits, as of `ago_ms` before now."""
        if not row.position & PENDING:
            return None
        self.capacity.count_start(row, now_ms, ago_ms)
        return AdmissionStep(row, ADMITTED, without_permit(row.position) & ~PENDING)

    def affinity(self, survey: Survey, admitted: Iterable[Admitted]) -> KeyAffinity:
        """Record the spare capacity for serial batches, and return `KeyPrefetch.affinity` for these new jobs."""
        if self.serial.ids:
            self.serial.spare = spare_capacity(survey)
        return self.prefetch.affinity(survey, {job.awaited_key for job in admitted if job.awaited_key is not None})

    def placed(self, jobs: Iterable[NamedAssignment]) -> None:
        """Record where the store has assigned jobs."""
        self.prefetch.placed(job for job in jobs if job.job_id in self._inside)

    def ended_waiting(self, job_id: str) -> None:
        """Record the end of a job that held no keys."""
        self.reservations.drop(job_id)
        self._throttles.pop(job_id, None)
        self.waiting.ended(job_id)

    def pass_turn(self, job_id: str) -> AdmissionStep | None:
        """Return the step that drops the ticket of a job which has ended while it was not admitted, if it has one."""
        ticket = None if job_id in self._inside else self.serial.release(job_id)
        return ticket and AdmissionStep(LimitedRow(job_id, ADMITTED, FREE, b""), GONE, ticket=ticket)

    @property
    def empty(self) -> bool:
        """True if no job is waiting or admitted."""
        return not self._inside and not self.waiting.lengths and not self.serial.has_tickets

    @property
    def inside(self) -> Collection[str]:
        """The admitted jobs."""
        return self._inside.keys()

    def requeue(self, row: LimitedRow, now_ms: int) -> AdmissionStep:
        """Release the keys of a ready job whose queue is inactive."""
        position = self._take_back(row, now_ms)
        return self.waiting.move(row, RESTS + spec_of(row.key_spec).queue, position)

    def next_in_line(self, row: LimitedRow) -> list[ListHead]:
        """Return the reads that find the jobs behind an admitted one, if this leader does not know its place."""
        if row.id in self._positions:
            return []
        spec = spec_of(row.key_spec)
        wait_lists = [self._list_of(spec, key) for key in spec.keys or (None,)]
        return [ListHead(one, 1, position_of(spec, 0)) for one in wait_lists if one in self.waiting.lengths]

    def withdraw(
        self, row: LimitedRow, job: JobRecord, now_ms: int, behind: Iterable[LimitedRow] = ()
    ) -> AdmissionStep | None:
        """Return the step that frees what an admitted job holds, if the job waits for a slot or a node.

        `behind` answers `next_in_line`.
        """
        spec = spec_of(row.key_spec)
        if is_unroutable(job):
            keeps_lock = self.prefetch.rules.is_exclusive(spec) and now_ms < job.pushed_ms + DEPLOY_MAX_MS
            if not spec.keys or keeps_lock or self._checks.awaits_reroute(row.id, now_ms):
                return None
            self._release_keys(row.id, spec)
            self._keyless.add(row.id)
            self.plain.pop(row.id, None)
            return AdmissionStep(row, ADMITTED, KEYLESS | USED | UNTOUCHED)
        if not can_be_withdrawn(job) or job.position <= self.free_slots.rank_limit(spec.queue):
            return None
        if row.id not in self._positions:
            has_woken = job.position < self.free_slots.rank_of(spec, position_of(spec, job.due_ms))
            by_due_time = position_of(spec, job.due_ms, woken=has_woken)
            # Leaders up to 1.2.0 made a job due when they admitted it, which may be after the pushes of later ones.
            self._positions[row.id] = min((by_due_time, *(one.position for one in behind)))
        turn = self.waiting.backlogs.admitted.get(row.id, Turn(now_ms, is_first=True))
        if row.id in self.waiting.backlogs.admitted:
            self.free_slots.refund(spec.queue)
        position = self._take_back(row, now_ms)
        if spec.keys:
            key = next((key for key in spec.keys if key in self.waiting.of_key), spec.keys[0])
            step = self.waiting.move(row, self._list_for_slot(spec, key), position)
            self.waiting.backlogs.await_slot(step.list_name, turn)
            return step
        step = self.waiting.move(row, wait_list_of(spec, None), position)
        self.waiting.queue_shares[spec.queue].refund(step.list_name)
        return step

    def throttled(self, row: LimitedRow, until_ms: int) -> list[str]:
        """Block a throttled job's keys until `until_ms`, and return the jobs admitted for those keys."""
        keys = spec_of(row.key_spec).keys
        self.capacity.throttle(keys, until_ms)
        self._throttles[row.id] = self._throttles.get(row.id, 0) + 1
        if keys and self._throttles[row.id] <= _THROTTLES_IN_PLACE_MAX:
            self._throttled_ms[row.id] = until_ms
        return [job_id for key in keys for job_id in (*self.capacity.held.get(key, ()), *self.prefetch.awaiting(key))]

    def stopped(self, now_ms: int) -> set[str]:
        """Return the jobs to `stop`: holders of stopped keys, and prefetched jobs that the limits no longer allow."""
        stops = self.capacity.stops
        keys = [key for key in self.capacity.held if stops.of(key, now_ms)] if stops.all else []
        return {job_id for key in keys for job_id in self.capacity.held[key]}.union(self.prefetch.disallowed(now_ms))

    def stop(self, row: LimitedRow, now_ms: int, *, ready: bool) -> AdmissionStep:
        """Return a ready job of a blocked key to its wait list. If a node has the job, revoke its start permit."""
        if not ready:
            return AdmissionStep(row, ADMITTED, without_permit(row.position))
        return self._back_to(row, self._take_back(row, now_ms), now_ms)

    def admit(self, rows: Iterable[LimitedRow], now_ms: int, begun: Collection[str] = ()) -> list[AdmissionStep]:
        """Decide in order on a wait list's first jobs. Due jobs in `begun` go to the head of their next list."""
        steps: list[AdmissionStep] = []
        for row in rows:
            if row.list_name == ADMIT_LATER and row.position > now_ms:
                self.waiting.later_ms = row.position
                break
            if row.id in self._inside:  # it was retried before its end was processed
                self._retried.add(row.id)
                continue
            step = self._admit_or_move(row, now_ms, had_turn=row.list_name != ADMIT_LATER, begun=row.id in begun)
            if step.list_name == row.list_name:  # no capacity for it, nor for those behind it
                break
            steps.append(step)
            if step.list_name != ADMITTED:
                self._passed_on[row.list_name] = self._passed_on.get(row.list_name, 0) + 1
        else:
            if not self.waiting.lengths[ADMIT_LATER]:
                self.waiting.later_ms = None
        if any(step.list_name == ADMITTED for step in steps):
            self.waiting.mark_backlog(steps[0].row.list_name)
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
                if not new and row.id not in self._inside:
                    stopped.add(row.list_name)
        return steps

    def give_turn(self, key: str, rows: Sequence[LimitedRow], now_ms: int) -> list[AdmissionStep]:
        """Decide on the first jobs of a serial key's wait list: one gets the turn, and others may follow it."""
        if rows and self.serial.first_of(key) in {None, rows[0].id}:
            rows = self._with_slots(rows, now_ms)
        else:
            self.waiting.deferred.remove(SERIAL + key)
        batch = self.serial.next_batch(key, rows, self._inside)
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
        self.waiting.mark_backlog(SERIAL + key)
        return steps

    def _with_slots(self, rows: Sequence[LimitedRow], now_ms: int) -> Sequence[LimitedRow]:
        """Return those of a serial key's next jobs that may leave its list. Without any, the list is deferred."""
        first = rows[0]
        spec = spec_of(first.key_spec)
        position = position_of(spec, asked_ms_of(first.position))
        # A tenant's job waits for its slot in its tenant's list.
        needs_slot = spec.tenant is None and self._serves(spec.queue) and self._needs_slot(first, spec)
        if needs_slot and not self.free_slots.has_slot(spec, position):
            self.waiting.defer(first, self.free_slots.rank_of(spec, position), now_ms)
            return ()
        self.waiting.deferred.remove(first.list_name)
        return rows[:1] if self._others_lack_slots(spec, position) else rows

    def lend_turn(self, key: str, row: LimitedRow, now_ms: int) -> AdmissionStep:
        """Give a turn that nobody uses to a job from anywhere in the key's wait list."""
        ticket = self.serial.put_first(row.id, key)
        self.waiting.add(row.list_name, row.position, 1)  # the change feed may not have counted it yet
        return self._admit_or_move(row, now_ms)._replace(ticket=ticket)

    def _await_turn(self, row: LimitedRow, key: str, asked_ms: int) -> AdmissionStep:
        """Put a job into its serial key's wait list: by its ticket, or else behind those that came before."""
        return self.waiting.move(row, SERIAL + key, self.serial.number_of(row.id, key) or NO_TICKET + asked_ms)

    def _admit_or_move(
        self, row: LimitedRow, now_ms: int, *, had_turn: bool = False, begun: bool = False
    ) -> AdmissionStep:
        """Admit the job, or move it to the wait list where it belongs."""
        spec = spec_of(row.key_spec)
        if spec.serial and self.serial.first_of(spec.serial) != row.id:
            return self._await_turn(row, spec.serial, row.position if row.list_name == ADMIT_LATER else now_ms)
        position = row.position if had_turn else position_of(spec, asked_ms_of(row.position), woken=begun)
        if spec.tenant is not None and not had_turn:
            return self.waiting.move(row, wait_list_of(spec, None), position)
        if row.list_name.startswith(TENANT) and not self.free_slots.has_slot(spec, position):
            return self._await_slot(row, spec, position, now_ms)
        wait_list = self._list_before_keys(row, spec, position, now_ms) if spec.keys else None
        if wait_list is None:
            return self._try_keys(row, spec, position, now_ms)
        self.reservations.drop(row.id)  # the wait may be long
        if wait_list == row.list_name:
            return AdmissionStep(row, wait_list, row.position)
        return self.waiting.move(row, wait_list, position)

    def _list_before_keys(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> str | None:
        """Return the list in which a job must wait whatever capacity its keys have, if any."""
        if not self._serves(spec.queue):
            return RESTS + spec.queue
        if stopped := self.capacity.stops.first(spec.keys, now_ms):
            return self._list_of(spec, stopped)
        own = key_of_list(row.list_name)
        if row.list_name.startswith(RESTS):
            self._returning_from.setdefault(spec.queue, position)
        elif own is not None and position >= self._returning_from.get(spec.queue, inf):
            return row.list_name  # an earlier job of its key may still be on its way back from the pause
        return self._list_of_earlier_jobs(row, spec, position)

    def _list_of_earlier_jobs(self, row: LimitedRow, spec: KeySpec, position: int) -> str | None:
        """Return another list in which earlier jobs of this one's keys and queue wait for a slot, if any."""
        own = key_of_list(row.list_name)
        for key in spec.keys if own is None else (own,):
            if (slot_list := slot_list_of(spec, key)) in self.waiting.lengths and slot_list != row.list_name:
                return slot_list
        for key in spec.keys if self.waiting.deferred.queues else ():
            wait_list = self._list_of(spec, key)
            first = self.waiting.deferred.first_jobs.get(wait_list)
            if key == own or first is None or first.queue != spec.queue:
                continue
            if own is not None and self._concurrency_of(own) < self._concurrency_of(key):
                continue  # it would only come back
            # Jobs of one push share a position. They pass their keys' lists in the order of the keys.
            if first.position < position or (first.position == position and key > (own or "")):
                return wait_list
        return None

    def _list_of(self, spec: KeySpec, key: str | None) -> str:
        """Return the list in which a job waits for a key: the slot list, as long as that has jobs."""
        if key is not None and (slot_list := slot_list_of(spec, key)) in self.waiting.lengths:
            return slot_list
        return wait_list_of(spec, key)

    def _list_for_slot(self, spec: KeySpec, key: str) -> str:
        """Return the list in which a job waits for both a key and a slot.

        A long list moves before another queue has a job in it, which would have to wait for all the moves.
        """
        wait_list = self._list_of(spec, key)
        moves_early = len(self._slots) > 1 and self.waiting.lengths[wait_list] > BATCH
        return slot_list_of(spec, key) if moves_early or self._may_hold_up_others(spec.queue) else wait_list

    def _key_for_slot(self, row: LimitedRow, spec: KeySpec) -> str:
        """Return the key under which a job waits for a slot: its narrowest, such as its customer's."""
        own = key_of_list(row.list_name) or spec.keys[0]
        narrowest = min((own, *spec.keys), key=self._concurrency_of)
        is_bounded = narrowest in self.waiting.of_key or len(self.waiting.deferred.first_jobs) < _DEFERRED_MAX
        return narrowest if is_bounded else own

    def _concurrency_of(self, key: str) -> float:
        return self.capacity.limit(key).running or inf

    def _needs_slot(self, row: LimitedRow, spec: KeySpec) -> bool:
        """Return whether a waiting job is admitted only for a free slot."""
        backlogs = self.waiting.backlogs
        if spec.tenant is not None or is_slot_list(row.list_name) or row.list_name in backlogs.lacked_slots:
            return True
        return row.list_name in backlogs and spec.queue in self.free_slots.contested and row.id not in self.reservations

    def _others_lack_slots(self, spec: KeySpec, position: int) -> bool:
        """Return whether a job must not take over its predecessor's slot, as others wait for their share."""
        return self.free_slots.rivals_need_all(spec, position) or spec.queue in self.waiting.queues_awaited

    def _await_slot(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> AdmissionStep:
        """Let a job wait for a slot in a list that holds up no job which could have one."""
        self.reservations.drop(row.id)
        rank = self.free_slots.rank_of(spec, position)
        if row.list_name.startswith(TENANT):
            if self.free_slots.room(spec.queue) and rank >= self.free_slots.rank_limit(spec.queue):
                self.waiting.defer(row, rank, now_ms)
                self.has_deferred = True
            return AdmissionStep(row, row.list_name, row.position)
        key = self._key_for_slot(row, spec)
        wait_list = self._list_for_slot(spec, key)
        if wait_list != row.list_name:
            # A first job's turn goes by its age, so that it loses nothing by each wait for another of its keys.
            turn = Turn(now_ms) if key in self.waiting.of_key else Turn(asked_ms_of(position), is_first=True)
            self.waiting.backlogs.await_slot(wait_list, turn)
            return self.waiting.move(row, wait_list, position)
        self.waiting.defer(row, rank, now_ms)
        self.has_deferred |= not self.free_slots.room(spec.queue) and self.waiting.is_awaited(key)
        return AdmissionStep(row, row.list_name, row.position)

    def _try_keys(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> AdmissionStep:
        """Admit a job if all its keys have room, or put it into the wait list of one that has none."""
        permit = self._permit_for(spec)
        lacks = [
            key
            for key in spec.keys
            if not self.capacity.fits(key, spec.cost(key), now_ms, self.reservations.kept(key, position))
            or (permit == PENDING and self.prefetch.rules.is_too_early(spec, key, self._is_awaited, now_ms))
            or (row.list_name.startswith(TENANT) and self.waiting.is_awaited(key))
            or (self.waiting.has_costs(key, spec.cost(key)) and self._is_out_of_turn(row, key, position))
            or self.prefetch.goes_first(key, spec.cost(key), now_ms)
        ]
        if (own := key_of_list(row.list_name)) is not None and own in lacks:
            self.waiting.block(own, row)
            step = self._try_prefetch(row, own, position, now_ms)
            return step or AdmissionStep(row, row.list_name, row.position)
        if lacks:
            wait_list = self._list_of(spec, lacks[0])
            self._claim(
                row, spec, wait_list, [key for key in lacks if not self.capacity.fits_rate(key, spec.cost(key), now_ms)]
            )
            return self.waiting.move(row, wait_list, position)
        has_slot = not self._needs_slot(row, spec) or self.free_slots.has_slot(spec, position)
        # Key and slot may never be free at once. So after missing a slot, one job takes the key and awaits the next.
        if spec.keys and not has_slot and row.list_name not in self._keys.had_slot:
            return self._await_slot(row, spec, position, now_ms)
        self._keys.had_slot.discard(row.list_name)
        if permit == PENDING and (not_before_ms := self.prefetch.rules.not_before_ms(spec, now_ms)):
            row = row._replace(key_spec=pack_key_spec(spec._replace(not_before_ms=not_before_ms)))
            return self._admit_job(row, AWAITS_RATE, position, now_ms)
        return self._admit_job(row, permit, position, now_ms)

    def _permit_for(self, spec: KeySpec) -> int:
        return PENDING if any(map(self.capacity.has_rate, spec.keys)) else FREE

    def _try_prefetch(self, row: LimitedRow, full_key: str, position: int, now_ms: int) -> AdmissionStep | None:
        """Admit the first job of a full key's list as a prefetched one, if it may be."""
        spec = spec_of(row.key_spec)
        prefetch = self.prefetch
        if not (
            prefetch.takes(full_key, spec.cost(full_key), now_ms) and self.free_slots.outranks_backlog(spec, position)
        ):
            return None
        if self._others_lack_slots(spec, position):
            prefetch.want(full_key, 0)
            return None
        for key in spec.keys:
            if self.waiting.has_costs(key, spec.cost(key)) and self._is_out_of_turn(row, key, position):
                return None
        ahead = (self._inside[job_id] for job_id in chain(self.capacity.held.get(full_key, ()), prefetch.of(full_key)))
        awaited = prefetch.rules.keys_to_await(spec, full_key, ahead, self._is_awaited, now_ms)
        if not awaited:
            return None
        if not prefetch.rules.needs_new_nodes(spec):
            return self._admit_job(row, PREFETCHED, position, now_ms)
        spec = spec._replace(awaited_keys=awaited, not_before_ms=prefetch.rules.not_before_ms(spec, now_ms))
        row = row._replace(key_spec=pack_key_spec(spec))
        # Without UNTOUCHED, an at_most_once job would start when its permit is revoked, or on an older node.
        return self._admit_job(row, PREFETCHED | UNTOUCHED | self._permit_for(spec), position, now_ms)

    def _is_awaited(self, key: str) -> bool:
        """Return whether jobs wait for a key, in its wait lists or on nodes."""
        return self.waiting.is_awaited(key) or bool(self.prefetch.of(key))

    def _is_out_of_turn(self, row: LimitedRow, key: str, position: int) -> bool:
        """Return whether a job would pass others under a key with costs, which can have both room and waiting jobs."""
        spec = spec_of(row.key_spec)
        is_listed = key == key_of_list(row.list_name)
        if not is_listed and not self._may_claim(row, spec):
            return True
        if (blocker := self.waiting.blockers.get(key)) is None:
            return (
                is_listed
                and not self.reservations.any_of(key)
                and self.waiting.key_shares[key].has_overspent(row.list_name)
            )
        if self.reservations.kept(key, blocker.position) and not self.reservations.kept(key, position):
            return False  # the blocker waits for a reservation's job, which may be this one or behind it
        return row.list_name != blocker.list_name and (
            wait_list_of(spec, key) != blocker.list_name or position > blocker.position
        )

    def _admit_job(self, row: LimitedRow, flags: int, position: int, now_ms: int) -> AdmissionStep:
        """Admit a job. `position` is that for a list of keys or tenants, and has the job's due time."""
        spec = spec_of(row.key_spec)
        needs_slot = self._needs_slot(row, spec)
        awaited_key = self.prefetch.admitted(row.id, spec, flags, now_ms) if spec.keys else None
        self.newly_admitted.append(Admitted(row.id, spec.queue, self.free_slots.rank_of(spec, position), awaited_key))
        if needs_slot or row.list_name in self.waiting.backlogs:
            turn = self.waiting.backlogs.use_turn(row.list_name, row.id, now_ms)
            if not row.list_name.startswith(TENANT):
                self.waiting.deferred.had_turn(spec.queue, is_first=turn.is_first)
        if spec.serial:
            self.serial.admitted(row.id, spec.serial, now_ms)
        if needs_slot and awaited_key is None:
            self.free_slots.take(
                spec, from_key=not row.list_name.startswith(TENANT), is_prefetched=is_prefetched(flags)
            )
        self.reservations.drop(row.id)
        self.waiting.remove(row, admitted=True)
        self._enter(row.id, spec, flags)
        self._positions[row.id] = position
        self._checks.admitted(row.id, now_ms)
        if flags == FREE or not spec.keys:
            self.plain[row.id] = LimitedRow(row.id, ADMITTED, flags, row.key_spec)
        # Without a cluster no slots are counted, and tenants' jobs keep their turns only if they rank by admission.
        due_ms = asked_ms_of(position) if self._has_nodes or spec.tenant is None else 0
        return AdmissionStep(row, ADMITTED, flags, None, due_ms)

    def _claim(self, row: LimitedRow, spec: KeySpec, wait_list: str, timed: Collection[str]) -> None:
        """Reserve the keys of a job that had its turn at one key but must now wait for another.

        While it waits for a time (the `timed` keys), only those and its other rate-limited keys are reserved. Reserving
        more would delay others needlessly.
        """
        if self._may_claim(row, spec):
            keys = [one for one in spec.keys if not timed or one in timed or self.capacity.limit(one).rate]
            self.reservations.drop(row.id)
            self.reservations.make(row.id, {key: spec.cost(key) for key in keys}, row.position, wait_list)

    def _may_claim(self, row: LimitedRow, spec: KeySpec) -> bool:
        """Return whether a job has had a turn at a key other than its first, where every job begins."""
        return row.id in self.reservations or key_of_list(row.list_name) not in {None, spec.keys[0]}

    def _serves(self, queue: str) -> bool:
        """Return whether a queue is active. Until some node reports slots, all queues count as active."""
        return not self._slots or self._slots.get(queue, 0) > 0

    def _turns(self, *, after_keys: bool) -> list[tuple[str, int]]:
        """Return the next wait lists of tenants with job counts, of the queues where keys go first, or the others."""
        return [
            turn
            for queue, shares in self.waiting.queue_shares.items()
            if shares.waiting and self.free_slots.keys_go_first(queue) == after_keys
            for turn in shares.turns(self.waiting.lengths, self._next_batch(queue)).items()
        ]

    def _next_batch(self, queue: str) -> int:
        """Return how many of the tenants' jobs this round admits: first one for each slot, then twice as many.

        Jobs that are admitted together start in the order of their pushes. In one batch, small backlogs of brief jobs
        would not take turns.
        """
        room = self._tenant_room(queue)
        if not self.free_slots.is_surveyed(queue):
            return room
        batch = max(self._batch_sizes.get(queue, 1), self._slots.get(queue, 1))
        if room >= batch:
            self._batch_sizes[queue] = 2 * batch
        return min(room, batch)

    def _tenant_room(self, queue: str) -> int:
        """Return how many of a queue's jobs may be admitted from its tenants' lists."""
        if self._slots.get(queue) == 0:
            return 0
        if self.free_slots.is_surveyed(queue):
            return self.free_slots.room(queue)
        admitted = self._of_queue.get(queue, ())
        if self._has_nodes and queue in self._slots:  # its nodes are suspected, or its jobs need no survey
            return self._room_without_survey(queue)
        return max(0, _UNSERVED_MAX - sum(self._inside[job_id].tenant is not None for job_id in admitted))

    # Bookkeeping

    def _position_of(self, row: LimitedRow) -> int:
        """Return the position to which an admitted job returns: the head, if an earlier leader has admitted it."""
        return self._positions.get(row.id, position_of(spec_of(row.key_spec), 0))

    def _back_to(self, row: LimitedRow, position: int, now_ms: int) -> AdmissionStep:
        """Return a job that was admitted but could not start to its wait list."""
        spec = spec_of(row.key_spec)
        if spec.serial and not spec.keys:
            return self._await_turn(row, spec.serial, now_ms)
        key = self.capacity.stops.first(spec.keys, now_ms) or next(iter(spec.keys), None)
        return self.waiting.move(row, self._list_of(spec, key), position)

    def _enter(self, job_id: str, spec: KeySpec, flags: int) -> None:
        """Count a job as admitted."""
        self._inside[job_id] = spec
        self._of_queue.setdefault(spec.queue, set()).add(job_id)
        if flags & KEYLESS:
            self._keyless.add(job_id)
        elif is_prefetched(flags) and spec.keys:
            self.prefetch.add(job_id, spec, flags)
        else:
            for key in spec.keys:
                self.capacity.hold(key, job_id, flags, spec.cost(key))

    def _take_back(self, row: LimitedRow, now_ms: int) -> int:
        """Release a ready job's keys, and return its position. It counts as started only if a node took its permit."""
        if is_permit_taken(row.position, spec_of(row.key_spec)):
            self.capacity.count_start(row, now_ms)
        position = self._position_of(row)
        self._leave(row)
        return position

    def _leave(self, row: LimitedRow) -> None:
        """Remove a job from the admitted ones, and release its keys."""
        spec = self._inside.pop(row.id, None)
        if spec is None:
            return
        self.plain.pop(row.id, None)
        self._positions.pop(row.id, None)
        self._throttled_ms.pop(row.id, None)
        self.waiting.backlogs.admitted.pop(row.id, None)
        self._keyless.discard(row.id)
        self._checks.left(row.id)
        if row.id in self._retried:
            self._retried.remove(row.id)
            self.waiting.later_ms = 0
        self.prefetch.left(row.id)
        if spec.serial:
            self.serial.left(row.id, spec.serial)
        self._of_queue[spec.queue].remove(row.id)
        if not self._of_queue[spec.queue]:
            del self._of_queue[spec.queue]
            self._emptied.add(spec.queue)
        self._release_keys(row.id, spec)

    def _release_keys(self, job_id: str, spec: KeySpec) -> None:
        for key in spec.keys:
            self.capacity.release(key, job_id)
            self.waiting.reopen(key)
