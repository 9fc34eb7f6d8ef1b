"""Admission control: concurrency limits, rate limits and tenant fairness. Only the leader decides.

A job with keys or a tenant is pushed into a wait list, and becomes ready when it is admitted. It then holds its keys
until it ends or waits for another attempt. So a key's limit is never exceeded, and a full key delays only the jobs that
need it. The state here can always be rebuilt from the store; a leader does so at the start of its term, and whenever a
step was not applied. The caller loads a job's keys (`loaded_keys.py`) before it asks for a decision on that job.

A key with short jobs prefetches some extra jobs, which don't hold it yet: see `prefetch.py`.

A job with a serial key needs that key's turn before anything else: see `serial.py`.

A job whose queue is inactive (paused, or served by no node) waits in that queue's wait list, without its keys.

Each tenant has its own wait list. A queue keeps some jobs ready (`window.py`), and the next one always comes from the
tenant served least for its weight. Jobs that then lack a key wait in their tenant's list for that key, whose capacity
is shared in the same way.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from callboard.core.limits.key_capacity import BATCH, KeyCapacity, Reservations
from callboard.core.limits.key_spec import pack_key_spec
from callboard.core.limits.permits import ASKS, FREE, PENDING, PREFETCHED, UNTOUCHED, USED, without_permit
from callboard.core.limits.prefetch import KeyPrefetch, key_to_hand_over, spare_room
from callboard.core.limits.serial import SerialKeys
from callboard.core.limits.wait_lists import (
    NO_TICKET,
    RESTS,
    SERIAL,
    TENANT,
    asked_ms_of,
    key_of_list,
    position_of,
    spec_of,
    wait_list_of,
)
from callboard.core.limits.waiting_jobs import WaitingJobs
from callboard.core.limits.window import Window
from callboard.core.records import ADMITTED, GONE, AdmissionStep, AdmissionView, JobState, LimitedRow
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.core.limits.key_spec import KeySpec
    from callboard.core.records import Plan, Survey

ROUND_MAX: Final = 1_000
"""Approximate maximum of jobs admitted by key per operation, which must finish well within the leader's lease."""
_SLOTS: Final = 10
"""Slots assumed for a queue that no node reports."""
_INACTIVE_POLL_MS: Final = 1_000
"""Interval for rechecking an inactive queue while jobs with keys or tenants wait for it."""
_QUEUES_MAX: Final = 100
"""Queues with tenants beyond which the idle ones are forgotten."""
_RAN: Final = frozenset({JobState.COMPLETED, JobState.FAILED, JobState.DELAYED})


class Admission:
    """One leader's admission state for its term. Not thread-safe."""

    def __init__(self, view: AdmissionView, *, prefetches: bool = True) -> None:
        """Load the stored state. `prefetches` enables prefetching, which needs nodes to wait on."""
        self.version = view.version
        self._inside: dict[str, KeySpec] = {}
        self.plain: dict[str, LimitedRow] = {}
        """Jobs whose entries need no read when they end: they count for no rate, and take over no limit key."""
        self._of_queue: dict[str, set[str]] = {}  # the admitted jobs
        self._windows: defaultdict[str, Window] = defaultdict(Window)  # by queue
        self._ready: Mapping[str, int] = {}  # by queue, at the last survey
        self.reservations = Reservations()
        self.capacity = KeyCapacity(view)
        self.prefetch = KeyPrefetch(self.capacity, self.reservations, enabled=prefetches)
        self.serial = SerialKeys(view.tickets, is_partial=view.lacks_tickets)
        self.waiting = WaitingJobs(view, self.serial, self.prefetch)
        self.serial.defer_open()
        self._has_nodes = prefetches
        self._slots: Mapping[str, int] = {}
        self._retried: set[str] = set()  # admitted jobs found in a wait list: their ends may have been missed
        for row in view.admitted:
            spec = spec_of(row.key_spec)
            self._enter(row.id, spec, row.position, position_of(spec, 0))

    # Store reads and writes

    def wants(self, now_ms: int, slots: Mapping[str, int]) -> list[tuple[str, int]]:
        """Return the wait lists to read, with job counts. `slots` is the cluster's total by queue, 0 if paused."""
        if slots != self._slots:
            self._slots = dict(slots)
            for row in [row for row in self.waiting.blockers.values() if not self._serves(spec_of(row.key_spec).queue)]:
                self.waiting.unblock(row.id)
        self.prefetch.unplanned = []
        served = [(wait_list, BATCH) for wait_list in self.waiting.inactive if self._serves(wait_list[len(RESTS):])]
        wanted = dict(self._key_turns(now_ms))
        # out of turn: the next jobs may be blocked by this reservation
        for wait_list in self.reservations.wait_lists.values():
            if wait_list in self.waiting.lengths and self.capacity.room(key_of_list(wait_list) or "", now_ms) > 0:
                wanted.setdefault(wait_list, 1)
        if self.waiting.any_due(now_ms):
            wanted[ADMIT_LATER] = BATCH
        serial = [(SERIAL + key, jobs) for key, jobs in self.serial.wants(self._inside)]
        return [(wait_list, min(jobs, BATCH))
                for wait_list, jobs in (*served, *wanted.items(), *self._turns(now_ms), *serial)
                if jobs > 0]

    def evict(self) -> None:
        """Forget unused keys and queues, if there are many. All steps and rate windows must be stored."""
        specs = self._inside.values()
        self.capacity.evict(lambda: {key for spec in specs for key in spec.keys}.union(self.waiting.of_key))
        self.serial.evict(lambda: {spec.serial for spec in specs if spec.serial})
        shares = self.waiting.queue_shares
        for queue in list(self._windows) if len(self._windows) > _QUEUES_MAX else ():
            if not self._windows[queue].jobs and not (queue in shares and shares[queue].waiting):
                del self._windows[queue]
                shares.pop(queue, None)

    def has_room(self, now_ms: int) -> bool:
        """Return whether another round might admit more jobs by their limits and tenants."""
        return bool(self.waiting.any_due(now_ms) or self.waiting.inactive or self.reservations.wait_lists
                    or any(self._key_turns(now_ms)) or self._turns(now_ms))

    def frees_nothing(self, job_id: str) -> bool:
        """Return whether an admitted job counts for no rate, and no other waits for its keys or its turn."""
        if job_id not in self.plain:
            return False
        spec = self._inside[job_id]
        shares = self.waiting.queue_shares.get(spec.queue)
        return not (spec.serial in self.serial.waiting or (shares is not None and shares.waiting)
                    or any(key in self.waiting.of_key or self.prefetch.of(key) for key in spec.keys))

    @property
    def resting(self) -> bool:
        """True if jobs wait for their queue to become active."""
        return bool(self.waiting.inactive) or any(shares.waiting and not self._slots_of(queue)
                                        for queue, shares in self.waiting.queue_shares.items())

    def idle(self) -> list[str]:
        """Return the jobs of inactive queues that hold keys which other jobs wait for."""
        return sorted(job_id for queue, job_ids in self._of_queue.items() if not self._serves(queue)
                      for job_id in job_ids
                      if any(key in self.waiting.of_key and job_id in self.capacity.held.get(key, ())
                             for key in self._inside[job_id].keys))

    def excess(self, now_ms: int) -> list[tuple[int, list[str]]]:
        """Return for each window that is too full how many jobs to `put_back`, and which may go, the newest first."""
        return [(jobs, [job_id for job_id in reversed(window.jobs) if not self._inside[job_id].keys])
                for queue, window in self._windows.items() if (jobs := window.excess(self._slots_of(queue), now_ms))]

    def next_ms(self, now_ms: int) -> int | None:
        """Return the time at which a round is due even without changes, or None."""
        spent = [self.capacity.refill_ms(key, None if self.reservations.any_of(key) else self.waiting.next_cost(key),
                                         now_ms) for key in self.waiting.open]
        stopped = [stop.until_ms or 0 for stop in self.capacity.stops.all] if self.waiting.of_key else []
        checks = [window.check_ms or 0 for window in self._windows.values()]
        instants = [instant for instant in (*spent, *stopped, *checks) if instant > now_ms]
        if self.waiting.lengths[ADMIT_LATER] > 0 and self.waiting.later_ms is not None:
            instants.append(self.waiting.later_ms)
        if self.resting:
            instants.append(now_ms + _INACTIVE_POLL_MS)
        return min(instants, default=None)

    # Decisions

    def on_change(self, row: LimitedRow, state: JobState, due_ms: int, now_ms: int) -> AdmissionStep | None:
        """Return the step for an admitted job whose state has changed, or None if it keeps its keys.

        Args:
            row: The job's current row.
            state: Its new state: DELAYED or a final one.
            due_ms: Its due time, if DELAYED.
            now_ms: The store's clock.
        """
        if state is JobState.DELAYED and due_ms <= now_ms:  # the job may be in its next delay by now
            return None
        self.capacity.count_start(row, now_ms)
        self.prefetch.released(row, state, self.waiting.of_key, now_ms)
        spec = spec_of(row.key_spec)
        if spec.serial and state is JobState.COMPLETED:
            self.serial.completed(row.id, spec.serial, now_ms)
        window = self._windows.get(spec.queue)
        if self._has_nodes and window is not None and row.id in window.jobs and state in _RAN:
            window.ended(now_ms)
        self._leave(row)
        if state is not JobState.DELAYED:
            return AdmissionStep(row, GONE, ticket=self.serial.release(row.id))
        return self._to_head(row, now_ms) if row.position & ASKS else self.waiting.move(row, ADMIT_LATER, due_ms)

    def started(self, row: LimitedRow, now_ms: int) -> AdmissionStep | None:
        """Count a start that a node has reported against the job's rate limits, as of now."""
        if not row.position & PENDING:
            return None
        self.capacity.count_start(row, now_ms)
        return AdmissionStep(row, ADMITTED, row.position & ~PENDING | USED)

    def plan(self, survey: Survey, decide: Callable[[Survey], Plan]) -> Plan:
        """Record the survey's backlogs and free slots, and return `KeyPrefetch.plan`."""
        self._ready = survey.ready
        for queue, window in self._windows.items():
            window.backlog = survey.ready.get(queue, 0) - len(window.jobs)
        if self.serial.ids:
            self.serial.spare = spare_room(survey, self.prefetch.unplanned)
        return self.prefetch.plan(survey, decide)

    def ended_waiting(self, job_id: str) -> None:
        """Record the end of a job that held no keys."""
        self.reservations.drop(job_id)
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
        self._take_back(row, now_ms)
        return self.waiting.move(row, RESTS + spec_of(row.key_spec).queue, 0)

    def put_back(self, row: LimitedRow) -> AdmissionStep:
        """Return a ready job of the `excess` to its position in its tenant's wait list."""
        spec = spec_of(row.key_spec)
        position = self._windows[spec.queue].jobs[row.id]
        self._leave(row)
        return self.waiting.move(row, wait_list_of(spec, None), position)

    def throttled(self, row: LimitedRow, until_ms: int) -> list[str]:
        """Block a throttled job's keys until `until_ms`, and return the jobs admitted for those keys."""
        keys = spec_of(row.key_spec).keys
        self.capacity.throttle(keys, until_ms)
        return [job_id for key in keys for job_id in (*self.capacity.held.get(key, ()), *self.prefetch.of(key))]

    def stopped(self, now_ms: int) -> set[str]:
        """Return the jobs to `stop`: holders of stopped keys, and prefetched jobs that the limits no longer allow."""
        stops = self.capacity.stops
        keys = [key for key in self.capacity.held if stops.of(key, now_ms)] if stops.all else []
        unfit = [key for key in self.prefetch.keys if not self.prefetch.maximum(key, now_ms)]
        return {*(job_id for key in keys for job_id in self.capacity.held[key]),
                *(job_id for key in unfit for job_id in self.prefetch.of(key))}

    def stop(self, row: LimitedRow, now_ms: int, *, ready: bool) -> AdmissionStep:
        """Return a ready job of a blocked key to its wait list. If a node has the job, revoke its start permit."""
        if not ready:
            return AdmissionStep(row, ADMITTED, without_permit(row.position))
        self._take_back(row, now_ms)
        return self._to_head(row, now_ms)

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
            if not self._fits_window(row, now_ms):
                break
            step = self._admit_or_move(row, now_ms, had_turn=row.list_name != ADMIT_LATER, begun=row.id in begun)
            if step.list_name == row.list_name:  # no capacity for it, nor for those behind it
                break
            steps.append(step)
        else:
            if not self.waiting.lengths[ADMIT_LATER]:
                self.waiting.later_ms = None
        return steps

    def give_turn(self, key: str, rows: Sequence[LimitedRow], now_ms: int) -> list[AdmissionStep]:
        """Decide on the first jobs of a serial key's wait list: one gets the turn, and others may follow it."""
        batch = self.serial.next_batch(key, rows, self._inside)
        steps = [self._admit_or_move(row, now_ms)._replace(ticket=ticket) for row, ticket in batch[:1]]
        for (before, _), (row, ticket) in pairwise(batch):
            spec = spec_of(row.key_spec)
            self._admit_job(row, spec, PREFETCHED, now_ms)
            follower = row._replace(key_spec=pack_key_spec(spec._replace(follows=before.id)))
            steps.append(AdmissionStep(follower, ADMITTED, PREFETCHED, ticket))
        if len(batch) > 1:
            self.prefetch.keep_together(len(batch))
        return steps

    def lend_turn(self, key: str, row: LimitedRow, now_ms: int) -> AdmissionStep:
        """Give a turn that nobody uses to a job from anywhere in the key's wait list."""
        ticket = self.serial.put_first(row.id, key)
        self.waiting.add(row.list_name, row.position, 1)  # the change feed may not have counted it yet
        return self._admit_or_move(row, now_ms)._replace(ticket=ticket)

    def _await_turn(self, row: LimitedRow, key: str, asked_ms: int) -> AdmissionStep:
        """Put a job into its serial key's wait list: by its ticket, or else behind those that came before."""
        return self.waiting.move(row, SERIAL + key, self.serial.number_of(row.id, key) or NO_TICKET + asked_ms)

    def _fits_window(self, row: LimitedRow, now_ms: int) -> bool:
        """Narrow the window for a tenant's job with keys: to take that back would break the order of its keys."""
        spec = spec_of(row.key_spec)
        if not spec.keys or not row.list_name.startswith(TENANT):
            return True
        return self._windows[spec.queue].narrow(self._slots_of(spec.queue), now_ms)

    def _admit_or_move(self, row: LimitedRow, now_ms: int, *, had_turn: bool = False,
                       begun: bool = False) -> AdmissionStep:
        """Admit the job, or move it to the wait list where it belongs."""
        spec = spec_of(row.key_spec)
        if spec.serial and self.serial.first_of(spec.serial) != row.id:
            return self._await_turn(row, spec.serial, row.position if row.list_name == ADMIT_LATER else now_ms)
        position = row.position if had_turn else position_of(spec, 0 if begun else now_ms)
        if spec.tenant is not None and not had_turn:
            return self.waiting.move(row, wait_list_of(spec, None), position)
        if spec.keys and not self._serves(spec.queue):
            self.reservations.drop(row.id)
            return self.waiting.move(row, RESTS + spec.queue, position)
        if stopped := self.capacity.stops.first(spec.keys, now_ms):  # a stop may last long, so reserve nothing
            self.reservations.drop(row.id)
            wait_list = wait_list_of(spec, stopped)
            return (AdmissionStep(row, wait_list, row.position) if wait_list == row.list_name
                    else self.waiting.move(row, wait_list, position))
        return self._try_keys(row, spec, position, now_ms)

    def _try_keys(self, row: LimitedRow, spec: KeySpec, position: int, now_ms: int) -> AdmissionStep:
        """Admit a job if all its keys have room, or put it into the wait list of one that has none."""
        lacks = [key for key in spec.keys
                 if not self.capacity.fits(key, spec.cost(key), now_ms, self.reservations.kept(key, position))
                 or (self.waiting.has_costs(key, spec.cost(key)) and self._is_out_of_turn(row, key, position))]
        if (own := key_of_list(row.list_name)) is not None and own in lacks:
            self.waiting.block(own, row)
            follows = (key_to_hand_over(row.key_spec) is not None and not self.waiting.has_costs(own)
                       and self.prefetch.room(own, now_ms) > 0)
            return (self._admit_job(row, spec, PREFETCHED, now_ms) if follows
                    else AdmissionStep(row, row.list_name, row.position))
        if lacks:
            wait_list = wait_list_of(spec, lacks[0])
            self._claim(row, spec, wait_list,
                        [key for key in lacks if not self.capacity.fits_rate(key, spec.cost(key), now_ms)])
            return self.waiting.move(row, wait_list, position)
        return self._admit_job(row, spec, PENDING if any(map(self.capacity.has_rate, spec.keys)) else FREE, now_ms)

    def _is_out_of_turn(self, row: LimitedRow, key: str, position: int) -> bool:
        """Return whether a job would pass others under a key with costs, which can have both room and waiting jobs."""
        spec, is_listed = spec_of(row.key_spec), key == key_of_list(row.list_name)
        if not is_listed and not self._may_claim(row, spec):
            return True
        if (blocker := self.waiting.blockers.get(key)) is None:
            return (is_listed and not self.reservations.any_of(key)
                    and self.waiting.key_shares[key].has_overspent(row.list_name))
        if self.reservations.kept(key, blocker.position) and not self.reservations.kept(key, position):
            return False  # the blocker waits for a reservation's job, which may be this one or behind it
        return row.list_name != blocker.list_name and (wait_list_of(spec, key) != blocker.list_name
                                                       or position > blocker.position)

    def _admit_job(self, row: LimitedRow, spec: KeySpec, flags: int, now_ms: int) -> AdmissionStep:
        self.prefetch.admitted(row, spec.queue, flags, now_ms)
        if spec.serial:
            self.serial.admitted(row.id, spec.serial, now_ms)
        self.reservations.drop(row.id)
        self.waiting.remove(row, admitted=True)
        self._enter(row.id, spec, flags, row.position if row.list_name.startswith(TENANT) else None)
        if flags == FREE or not spec.keys:
            self.plain[row.id] = LimitedRow(row.id, ADMITTED, flags, row.key_spec)
        in_turn = row.list_name.startswith(TENANT) and self._windows[spec.queue].keeps_turn(row.id)
        return AdmissionStep(row, ADMITTED, flags, due_ms=asked_ms_of(row.position) if in_turn else 0)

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

    def _key_turns(self, now_ms: int) -> Iterator[tuple[str, int]]:
        """Yield the next wait lists and job counts for keys with capacity.

        Jobs without a tenant count as one tenant.
        """
        keys, jobs = list(self.waiting.open), 0
        for at, key in enumerate(keys):
            if jobs >= ROUND_MAX:  # the next round begins with the others
                for served in filter(self.waiting.open.__contains__, keys[:at]):
                    self.waiting.open[served] = self.waiting.open.pop(served)
                return
            wait_lists, has_costs = self.waiting.of_key[key], self.waiting.has_costs(key)
            room = max(0, self.capacity.room(key, now_ms)) + (0 if has_costs else self.prefetch.room(key, now_ms))
            if (cost := self.waiting.next_cost(key)) > 1:
                if self.capacity.fits(key, cost, now_ms):
                    jobs += 1
                    yield self.waiting.blockers[key].list_name, 1
                elif self.capacity.fits_rate(key, cost, now_ms) and not self.reservations.any_of(key):
                    del self.waiting.open[key]
            elif room > 0 and (len(wait_lists) > 1 or has_costs):
                turns = self.waiting.key_shares[key].turns(self.waiting.lengths, room)
                jobs += turns.total()
                yield from turns.items()
            elif room > 0:  # many jobs at the head may belong to an inactive queue
                jobs += min(room, BATCH, self.waiting.lengths[wait_lists[0]])
                yield wait_lists[0], BATCH if self.waiting.inactive else room
            elif self.capacity.rate_room(key, now_ms) > 0 and not self.prefetch.wanted(key):
                del self.waiting.open[key]

    def _turns(self, now_ms: int) -> list[tuple[str, int]]:
        """Return the next wait lists and job counts for each queue with tenants."""
        return [turn for queue, shares in self.waiting.queue_shares.items()
                for turn in shares.turns(self.waiting.lengths, self._window_room(queue, now_ms)).items()]

    def _window_room(self, queue: str, now_ms: int) -> int:
        if queue not in self._windows:
            self._windows[queue].backlog = self._ready.get(queue, 0)
        return self._windows[queue].room(self._slots_of(queue), now_ms)

    def _slots_of(self, queue: str) -> int:
        return self._slots.get(queue, _SLOTS)

    # Bookkeeping

    def _to_head(self, row: LimitedRow, now_ms: int) -> AdmissionStep:
        """Return an admitted job that could not start to the head of its wait list."""
        spec = spec_of(row.key_spec)
        if spec.serial and not spec.keys:
            return self._await_turn(row, spec.serial, now_ms)
        key = self.capacity.stops.first(spec.keys, now_ms) or next(iter(spec.keys), None)
        return self.waiting.move(row, wait_list_of(spec, key), position_of(spec, 0))

    def _enter(self, job_id: str, spec: KeySpec, flags: int, position: int | None) -> None:
        """Count a job as admitted. `position` is its position in its tenant's wait list; None if it was in another.

        Jobs admitted from a key's list are outside the window, or they could use up all turns of a queue.
        """
        self._inside[job_id] = spec
        self._of_queue.setdefault(spec.queue, set()).add(job_id)
        if position is not None and spec.tenant is not None:
            self._windows[spec.queue].jobs[job_id] = position
        if flags == PREFETCHED and len(spec.keys) == 1:
            self.prefetch.add(job_id, spec.keys[0])
            return
        for key in spec.keys:
            self.capacity.hold(key, job_id, flags, spec.cost(key))

    def _take_back(self, row: LimitedRow, now_ms: int) -> None:
        """Release a ready job's keys. It counts as started only if a node took its permit."""
        if row.position & USED and not row.position & UNTOUCHED:
            self.capacity.count_start(row, now_ms)
        self._leave(row)

    def _leave(self, row: LimitedRow) -> None:
        """Remove a job from the admitted ones, and release its keys."""
        spec = self._inside.pop(row.id, None)
        if spec is None:
            return
        self.plain.pop(row.id, None)
        if row.id in self._retried:
            self._retried.remove(row.id)
            self.waiting.later_ms = 0
        self.prefetch.left(row.id)
        if spec.serial:
            self.serial.left(row.id, spec.serial)
        self._of_queue[spec.queue].remove(row.id)
        if not self._of_queue[spec.queue]:
            del self._of_queue[spec.queue]
        if spec.queue in self._windows:
            self._windows[spec.queue].remove(row.id)
        for key in spec.keys:
            self.capacity.release(key, row.id)
            if key in self.waiting.of_key:
                self.waiting.open[key] = None
