"""The leader's store I/O for admission control. `core/limits/admission.py` makes the decisions."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field, replace
from itertools import chain, groupby, islice, takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.actors.leader.kept_turns import KeptTurns
from callboard.actors.leader.key_loader import KeyLoader
from callboard.actors.leader.waiter_counts import WaiterCounter
from callboard.core.cluster.versions import Feature, nodes_without
from callboard.core.kv.values import Waiters
from callboard.core.leader.placement import Admitted, Constraints
from callboard.core.leader.round_writes import RoundWrite
from callboard.core.lifecycle import LIVE
from callboard.core.limits.admission import UNSURVEYED_MAX, Admission
from callboard.core.limits.aging import aged_heads
from callboard.core.limits.deferred_acks import left_in_batches
from callboard.core.limits.free_slots import free_slots
from callboard.core.limits.serial import KEPT
from callboard.core.limits.stored_admission import (
    STARTED,
    admission_changes,
    admission_receipt,
    begun_among,
    heads_in,
    heads_of,
    holders_now,
)
from callboard.core.limits.stored_stops import tidy_stops
from callboard.core.records import ADMITTED, GONE, AdmissionStep, JobState, LimitedRow, ListHead
from callboard.core.scheduling.opening_hours import closed_of, openings
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import IDS_MAX, in_parts, states_of
from callboard.core.storage.key_lists import TENANT, serial_of_list, unpack_joined
from callboard.core.storage.permits import FREE, KEYLESS
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence

    from callboard.core.kv.values import KvEntry, WriteResult
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobChange, NamedAssignment, Survey

CHECK_S: Final = 60.0
"""Interval between sweeps for key holders that have ended or vanished.

Pruning does not appear in the change feed, and a migrated store may hold ends that never did.
"""
SLOTS_S: Final = 5.0
"""Cache lifetime of the nodes' slot counts. It is one second while jobs wait for an inactive queue or a slot."""
DELAYED_MAX: Final = 50
"""Maximum delayed key holders read per sweep. Each takes a request."""
RECORDS_MAX: Final = 100
"""Maximum jobs read per request when admitted jobs are withdrawn. They come with their arguments."""
READ_MAX: Final = 2_000
"""Approximate maximum of jobs read from wait lists per request."""
HEAD_JOBS: Final = 2
HEAD_LISTS_MAX: Final = 4
"""The first jobs of so few wait lists are read with the change feed, in case its items free their keys."""
GATHER_S: Final = 0.001
GATHER_MAX_S: Final = 0.02
"""Cap on the time that changes accumulate, `GATHER_S` per remaining job, while only serial batches are running."""


class _Decided(NamedTuple):
    """A round's steps so far: the jobs that they move, and the lowest position at which they join each wait list."""

    moved: Container[str]
    joined: Mapping[str, int]


@dataclass
class AdmissionRound:
    """Admission's part of one round, from `release_keys` through `admit` to `finish`.

    Attributes:
        admission: The leader's state. It returns to `AdmissionControl` only if the store applies all steps.
        feed: The items of the change feed that the round's write acknowledges.
        has_more: Further items wait in the feed.
        steps: The decisions so far.
        may_admit: False if the steps must be stored before any job is admitted.
        needs_survey: Free slots matter for the jobs that may be admitted.
        heads: The first jobs of the wait lists that were read with the feed.
        unstarted: The admitted jobs that no node has, although others wait for their keys or turns.
        wait_lists: The number of wait lists before any job was admitted.
        write: The changes that store the steps.
        is_resent: The write is that of an earlier round, which got no answer.
    """

    admission: Admission
    epoch: Epoch
    now_ms: int
    feed: Sequence[JobChange]
    has_more: bool
    steps: list[AdmissionStep]
    may_admit: bool = False
    needs_survey: bool = False
    heads: Mapping[str, tuple[LimitedRow, ...]] = field(default_factory=dict[str, tuple[LimitedRow, ...]])
    unstarted: Sequence[LimitedRow] = ()
    wait_lists: int = 0
    write: RoundWrite = field(default_factory=RoundWrite)
    is_resent: bool = False


class AdmissionControl:
    """Admission's stages of a round, and its state between rounds. Used only by the leader's own thread.

    Store errors propagate.
    """

    def __init__(self, store: JobStore, *, prefetches: bool = True) -> None:
        """Start with no state. `prefetches` is passed to `Admission`."""
        self._store = store
        self.has_backlog = False
        """True if waiting jobs competed with ready ones in the last survey."""
        self.is_leader_idle = False
        """True if the leader knows that no job is ready."""
        self.has_only_released = False
        """True if the last round has only released keys, and left the other changes to the next."""
        self._prefetches = prefetches
        self._admission: Admission | None = None
        self._unanswered: AdmissionRound | None = None
        self._suspects: set[str] = set()
        """Jobs that hold keys but appear not to be running."""
        self._delayed: dict[str, int] = {}
        """The due times of the key holders that were delayed at the last sweep."""
        self._keys = KeyLoader(store)
        self.gather_s = 0.0
        """Seconds for which the next round may wait, whatever changes arrive."""
        self._slots: dict[str, int] = {}
        self._aging_s: dict[str, float] = {}
        self._queues_with_waiters: Collection[str] = ()
        self._has_old_nodes = True
        self._slots_ms = self._checked_ms = -math.inf
        self.next_s: float | None = None
        """Seconds until a round is due even without changes, or None."""
        self._is_used = False
        self._counter = WaiterCounter(store)
        self.kept_turns = KeptTurns(store, self._keys)

    def begin(self) -> None:
        """Discard all state for a new term. The store rejects operations still in flight."""
        self._admission = self._unanswered = None
        self.has_backlog = False
        self._checked_ms = -math.inf
        self._counter = WaiterCounter(self._store)
        self._keys = KeyLoader(self._store)
        self.kept_turns = KeptTurns(self._store, self._keys)

    def is_due(self, now_ms: int) -> bool:
        """Return whether a round is due even without changes."""
        admission = self._admission
        return (
            admission is None
            or not admission.empty
            or admission.capacity.stops.any_over(now_ms)
            or self._counter.is_due(now_ms)
            or self._keys.is_due(admission, now_ms)
        )

    def heads_wanted(self) -> list[Waiters]:
        """Return the wait lists to read with the change feed. A cluster without keys or tenants reads none."""
        if self._admission is None or not self._is_used:
            return []
        lists = self._admission.waiting.lengths
        return [
            Waiters(list_name, HEAD_JOBS)
            for list_name in ("", *(lists if len(lists) <= HEAD_LISTS_MAX else ()))
            if list_name != ADMIT_LATER
        ]

    def can_wait(self, feed: Iterable[JobChange], now_ms: int, until_ms: int) -> bool:
        """Return whether no job would be admitted until then, whether or not these changes are processed."""
        admission = self._admission
        return (
            admission is not None
            and not admission.serial.has_more
            and all(admission.frees_nothing(one.job_id.removeprefix(LIMITED)) for one in feed)
            and not admission.has_room(now_ms)
            and (admission.next_ms(now_ms) or until_ms) >= until_ms
        )

    def update_backlog(self, survey: Survey) -> None:
        """Set `has_backlog` from a survey."""
        self.has_backlog = self._admission is not None and any(map(self._admission.competes_for, survey.ready))

    def competes_in(self, survey: Survey) -> bool:
        """Return whether a waiting job may be next for a free slot that a ready job would get."""
        admission = self._admission
        self.update_backlog(survey)
        if admission is None or not survey.ready or admission.empty:
            return False
        free = free_slots(admission.prefetch.without_prefetched(survey))
        competes = any(slots and admission.competes_for(queue) for queue, slots in free.items())
        return (competes or self.has_only_released) and any(free.get(queue) for queue in survey.ready)

    def batches_run_s(self, feed: Iterable[JobChange]) -> float | None:
        """Return how long the feed may go unread, if these changes only concern serial batches that go on."""
        left = 0 if self._admission is None else left_in_batches(feed, self._admission.serial)
        return _least_run_s(left) if left else None

    def without_prefetched(self, survey: Survey) -> Survey:
        """See `KeyPrefetch.without_prefetched`."""
        return survey if self._admission is None else self._admission.prefetch.without_prefetched(survey)

    def constraints(self, survey: Survey, admitted: Sequence[Admitted] = ()) -> Constraints:
        """Return what placement must know of keys and tenants. The survey does not count the `admitted` jobs yet."""
        if (admission := self._latest_state()) is None:
            return Constraints()
        awaited = [queue for queue in admission.waiting.queues_awaited if self._slots.get(queue)]
        return Constraints(admitted, admission.affinity(survey, admitted), awaited)

    def placed(self, jobs: Sequence[NamedAssignment]) -> None:
        """Record where the store has assigned jobs."""
        if jobs and (admission := self._latest_state()) is not None:
            admission.placed(jobs)

    def _latest_state(self) -> Admission | None:
        """Return the state with all decisions so far, even if the store has yet to confirm them."""
        return self._admission if self._unanswered is None else self._unanswered.admission

    # The stages of a round

    def release_keys(
        self,
        epoch: Epoch,
        feed: Sequence[JobChange],
        *,
        more: bool = False,
        read_ms: int | None = None,
        heads: Iterable[Sequence[KvEntry]] = (),
        survey: Survey | None = None,
    ) -> AdmissionRound:
        """Release the keys of the jobs that have ended or must wait, by the changes read at store time `read_ms`.

        `more` means that further changes wait. `heads` answers `heads_wanted`. A `survey` must be older than
        the read of the changes.
        """
        if self._unanswered is not None:
            # That write may still take effect, so a different one could admit jobs on top of it.
            return replace(self._unanswered, is_resent=True, may_admit=False, needs_survey=False)
        rows, now_ms = self._rows_of(feed, read_ms)
        self._counter.drop_erased(feed)
        reloads = [one for one in feed if one.job_id == LIMITED and one.state is JobState.RUNNING]
        self._is_used |= bool(feed)
        is_new_state = self._admission is None
        admission = self._take_state(epoch, now_ms, reload=bool(reloads))
        if unread := [job_id for job_id in admission.prefetch.ids if job_id not in rows]:
            rows |= self._rows(unread)[0]
        admission.prefetch.taken_over(rows.values())
        # Include throttling reports, which count only while the job holds its keys.
        waiting = [one for one in feed if one.state in {JobState.DELAYED, JobState.RUNNING} and one.job_id != LIMITED]
        throttled = _throttled(admission, rows, waiting)
        steps = _steps_for_changes(admission, rows, waiting, now_ms)
        stopped = admission.stopped(now_ms) if reloads else set[str]()
        if is_new_state:
            stopped |= admission.prefetch.with_exclusive_keys()
        steps += self._stop(admission, throttled | stopped, steps, now_ms)
        steps += [] if steps or more else self._still_delayed(admission, now_ms)
        self.has_only_released = bool(steps)
        if steps:  # apply these alone first: a job that restarts just now keeps its keys
            return AdmissionRound(admission, epoch, now_ms, [*waiting, *reloads] if stopped else waiting, more, steps)
        self._keys.load_tickets_of(
            admission, (one.job_id.removeprefix(LIMITED) for one in feed if _ended_waiting(one, rows))
        )
        steps = _steps_for_changes(admission, rows, self._current(feed, rows), now_ms)
        steps += [] if more else self._sweep(admission, steps, now_ms)
        steps = self.kept_turns.advance(admission, steps, feed, now_ms)
        admission.prefetch.surveyed(survey)
        steps += admission.prefetch.promote(rows, admission.waiting.of_key, now_ms)
        part = AdmissionRound(admission, epoch, now_ms, feed, more, steps, may_admit=True)
        part.heads = {} if reloads else heads_in(heads)  # after a reload they are older than the state
        part.wait_lists = len(admission.waiting.lengths)
        part.unstarted = self._unstarted(admission, steps, now_ms)
        self._update_queues(part)
        part.needs_survey = self._prefetches and (bool(part.unstarted) or admission.needs_survey(now_ms))
        return part

    def admit(self, part: AdmissionRound, survey: Survey | None) -> None:
        """Admit the next jobs of the wait lists, and set the part's `write`. If it `needs_survey`, one is required."""
        if part.is_resent:
            return
        admission = part.admission
        if part.may_admit:
            self._find_free_slots(admission, survey if part.needs_survey else None)
            part.steps += self._admit(admission, part.steps, part.now_ms, part.heads)
            part.steps += self._withdraw(admission, part.unstarted, part.now_ms)
            part.steps += self._requeue(admission, part.steps, part.now_ms)
            self.gather_s = 0.0 if part.has_more else _gather_s(admission, part.steps)
        spent = admission.capacity.spent()
        if not (part.feed or part.steps or spent):
            return
        self._keys.wrote_windows(len(spent))
        admitted = [step for step in part.steps if step.list_name == ADMITTED != step.row.list_name]
        unsurveyed_max = 0 if admission.serial.waiting or admission.prefetch.keys else UNSURVEYED_MAX
        part.write = RoundWrite(
            admission_changes(admission.version, [one.n for one in part.feed], part.steps, spent),
            tuple(admission.newly_admitted),
            needs_survey=len(admitted) > unsurveyed_max,
            permits=tuple((step.row.id, step.row.key_spec) for step in admitted if step.position == FREE),
        )
        admission.newly_admitted.clear()
        self._unanswered = part

    def finish(self, part: AdmissionRound, written: WriteResult | None) -> bool:
        """Record the result of the round's write, and return whether another round should follow at once."""
        self._unanswered = None
        if part.is_resent:
            return True  # either copy may have been applied, so the state is read anew
        if written is None or not part.write.changes or self._record_result(part, written):
            self._admission = part.admission
        if not part.may_admit:
            return True
        if self._admission is not None and not part.has_more:
            self._clean_up(part.admission, part.epoch, part.now_ms)
        return self._schedule_next(part)

    def _record_result(self, part: AdmissionRound, written: WriteResult) -> bool:
        """Return whether the store has applied all steps. A conflict forces a reload of the state."""
        acks = [one.n for one in part.feed]
        receipt = admission_receipt(part.admission.version, acks, part.steps, part.write.result_in(written))
        self._counter.count(part.steps, receipt.moved)
        if receipt.version is None or len(receipt.moved) < len({step.row.id for step in part.steps}):
            return False
        part.admission.version = receipt.version
        return True

    def _schedule_next(self, part: AdmissionRound) -> bool:
        """Set `next_s`, and return whether work is left for a round at once."""
        admission = part.admission
        now_ms = part.now_ms
        steps = part.steps
        next_ms = min(filter(None, (admission.next_ms(now_ms), admission.next_check_ms(now_ms))), default=None)
        self.next_s = None if next_ms is None else max(0.0, (next_ms - now_ms) / 1000)
        emptied = len(admission.waiting.lengths) < part.wait_lists  # an empty list may have used up others' turns
        if (
            self._admission is None
            or self._suspects
            or self._delayed
            or self._keys.unchecked
            or admission.serial.has_more
            or self._keys.is_due(admission, now_ms)
        ):
            return True
        has_requeued = any(
            step.list_name not in {ADMITTED, GONE} or (step.list_name == ADMITTED and step.position & KEYLESS)
            for step in steps
        )
        return has_requeued or ((bool(steps) or emptied or admission.has_deferred) and admission.has_room(now_ms))

    # Their reads

    def _update_queues(self, part: AdmissionRound) -> None:
        """Tell the state what is known of the queues and their nodes."""
        admission = part.admission
        awaits_slots = bool(part.unstarted or admission.waiting.deferred.queues)
        self._read_queues(part.now_ms, at_once=admission.resting or awaits_slots)
        admission.set_queues_with_waiters(self._queues_with_waiters)
        admission.set_aging(self._aging_s)
        admission.is_leader_idle = self.is_leader_idle
        admission.set_old_nodes(has_old_nodes=self._has_old_nodes)

    def _find_free_slots(self, admission: Admission, survey: Survey | None) -> None:
        """Count the survey's free slots, and read the ready jobs that compete for them."""
        if survey is None:
            admission.free_slots.begin_round({}, {})
            return
        seen = admission.prefetch.without_prefetched(survey)
        free = {queue: 0 if self._slots.get(queue) == 0 else jobs for queue, jobs in free_slots(seen).items()}
        known = admission.queues
        # One more shows whether a ready job, and not a prefetched one, should get the slot of a key's holder.
        to_read = {queue: jobs + admission.prefetch.has_targets for queue, jobs in free.items()}
        asks = [ListHead(queue, to_read[queue]) for queue in survey.ready if to_read.get(queue) and queue in known]
        for queue in survey.ready.keys() & free.keys() - known:  # without their ranks, ready jobs go first
            free[queue] = max(0, free[queue] - survey.ready[queue])
        heads = self._store.read_wait_lists(asks).heads if asks else ()
        ready = {ask.list_name: head for ask, head in zip(asks, heads, strict=True)}
        contested = free.keys() & {*survey.ready, *admission.waiting.queues_awaited}
        admission.free_slots.begin_round(free, ready, contested)

    def _clean_up(self, admission: Admission, epoch: Epoch, now_ms: int) -> None:
        """After a stored round, drop emptied wait lists that no round reads, such as a paused queue's, and old keys."""
        for part in _requests((wait_list, 1) for wait_list in admission.waiting.maybe_empty()):
            for (wait_list, _), rows in zip(part, heads_of(self._store, part), strict=True):
                admission.waiting.seen(wait_list, 1, len(rows))
        self._counter.store_counts(admission, epoch, now_ms)
        self._keys.prune_windows(admission, now_ms)

    def _rows_of(self, feed: Sequence[JobChange], read_ms: int | None) -> tuple[dict[str, LimitedRow], int]:
        """Return the rows of changed admitted jobs and of all prefetched jobs, and the time. Most ends need no read."""
        admission = self._admission
        known = dict[str, LimitedRow]()
        ids = list[str]()
        for one in feed:
            if (
                admission is not None
                and one.state not in LIVE
                and (row := admission.plain.get(one.job_id.removeprefix(LIMITED)))
            ):
                known[row.id] = row
            elif one.job_id != LIMITED:
                ids.append(one.job_id)
        # Read after the changes: a node reports a handover before the end that freed the key.
        ids += () if admission is None else admission.prefetch.ids
        rows, now_ms = self._rows(ids) if ids or read_ms is None else ({}, read_ms)
        return known | rows, now_ms

    def _current(self, feed: Sequence[JobChange], rows: Mapping[str, LimitedRow]) -> Sequence[JobChange]:
        """Filter out the changes of purged jobs whose ids now belong to admitted jobs."""
        purged = [
            job_id
            for one in feed
            if one.state is JobState.FORGOTTEN and (job_id := one.job_id.removeprefix(LIMITED)) in rows
        ]
        reused = {
            LIMITED + job_id
            for job_id, state in states_of(self._store, purged).items()
            if state in LIVE and state is not JobState.WAITING
        }
        return [one for one in feed if one.state is not JobState.FORGOTTEN or one.job_id not in reused]

    def _requeue(self, admission: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Release the keys of ready jobs in inactive queues."""
        idle = sorted(set(admission.idle()) - {step.row.id for step in decided})[:IDS_MAX]
        return [admission.requeue(row, now_ms) for row, state in self._holders(idle) if state is JobState.READY]

    def _take_state(self, epoch: Epoch, now_ms: int, *, reload: bool) -> Admission:
        """Take the state, which `finish` restores on success. `reload` reloads it after an admin command."""
        admission = self._admission
        self._admission = None  # after a failed round, the state is unknown
        read = admission is None or reload
        if admission is None or reload:
            view = self._store.read_admission(epoch)
            before = admission
            admission = Admission(view, prefetches=self._prefetches)
            if before is not None:
                admission.keep_positions(before)
            self._keys.begin(admission, epoch, view.admitted, now_ms)
            self._counter.reloaded(admission)
        admission.evict()
        if admission.capacity.stops.all and (read or admission.capacity.stops.any_over(now_ms)):
            tidy_stops(self._store)  # its changes arrive through the change feed
        self._counter.turn(admission, epoch, now_ms)
        return admission

    def _admit(
        self,
        admission: Admission,
        decided: Sequence[AdmissionStep],
        now_ms: int,
        known: Mapping[str, tuple[LimitedRow, ...]],
    ) -> list[AdmissionStep]:
        """Decide on the heads of the wait lists with capacity. This round's steps are not stored yet."""
        steps: list[AdmissionStep] = []
        moved = {step.row.id for step in decided}
        joined = _lowest_positions({}, decided)

        def record(new: Sequence[AdmissionStep]) -> None:
            moved.update(step.row.id for step in new)
            _lowest_positions(joined, new)
            steps.extend(new)

        for part in _requests(admission.wants(now_ms, self._slots)):
            heads = self._read_heads(admission, part, known, now_ms)
            self._keys.load_rows(
                admission,
                (row for row in chain(*heads.values()) if row.list_name != ADMIT_LATER or row.position <= now_ms),
                now_ms,
            )
            for wait_list, jobs in part:
                if wait_list not in joined:  # otherwise this round adds jobs that the read missed
                    admission.waiting.seen(wait_list, jobs, len(heads[wait_list]))
            lists = ((wait_list, heads[wait_list]) for wait_list in admission.in_order(heads, now_ms))
            for of_tenants, group in groupby(lists, lambda one: one[0].startswith(TENANT)):
                if of_tenants:
                    record(
                        admission.admit_in_turns(
                            [[row for row in rows if row.id not in moved] for _, rows in group], now_ms
                        )
                    )
                    continue
                for wait_list, rows in group:
                    record(self._admit_from(admission, wait_list, rows, _Decided(moved, joined), now_ms))
        for wait_list, position in joined.items():  # the reads have missed these jobs
            admission.waiting.resume_if_first(wait_list, position)
        return steps

    def _read_heads(
        self,
        admission: Admission,
        wanted: Sequence[tuple[str, int]],
        known: Mapping[str, tuple[LimitedRow, ...]],
        now_ms: int,
    ) -> dict[str, Sequence[LimitedRow]]:
        """Return the next jobs of these wait lists. The `known` heads were read with the change feed."""
        is_known = all(one in known and (jobs <= HEAD_JOBS or len(known[one]) < HEAD_JOBS) for one, jobs in wanted)
        found = [known[one][:jobs] for one, jobs in wanted] if is_known else heads_of(self._store, wanted)
        heads: dict[str, Sequence[LimitedRow]] = {one: rows for (one, _), rows in zip(wanted, found, strict=True)}
        if self._aging_s:
            aging = {one: rows for one, rows in heads.items() if admission.may_age(one, len(rows))}
            heads.update(aged_heads(self._store, aging, self._aging_s, now_ms))
        return heads

    def _admit_from(
        self, admission: Admission, wait_list: str, rows: Sequence[LimitedRow], decided: _Decided, now_ms: int
    ) -> list[AdmissionStep]:
        """Decide on the head of a wait list other than a tenant's."""
        moved, joined = decided
        if (key := serial_of_list(wait_list)) is not None:
            steps = admission.give_turn(key, _settled(rows, moved, joined.get(wait_list)), now_ms)
            if rows and (rows[0].id in moved or wait_list in joined):
                admission.serial.reopen(key)
            return steps
        if wait_list == ADMIT_LATER:  # skip none: the first job that is not due sets the next check
            begun = begun_among(self._store, [row.id for row in rows if row.position <= now_ms])
            return admission.admit(_settled(rows, moved, joined.get(wait_list)), now_ms, begun)
        return admission.admit([row for row in rows if row.id not in moved], now_ms)

    def _unstarted(self, admission: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[LimitedRow]:
        """Return the admitted jobs that no node has, although others wait for their keys or turns."""
        moved = {step.row.id for step in decided}
        states = states_of(self._store, [one for one in admission.holders_to_check(now_ms) if one not in moved])
        ids = sorted(job_id for job_id, state in states.items() if state in {JobState.READY, JobState.DELAYED})
        return [row for part in in_parts(ids) for row in self._store.holders(part)]

    def _withdraw(self, admission: Admission, rows: Sequence[LimitedRow], now_ms: int) -> list[AdmissionStep]:
        """Free what these admitted jobs hold, unless they get a slot now."""
        steps: list[AdmissionStep] = []
        for part in in_parts(rows, RECORDS_MAX):
            jobs = {job.id: job for job in self._store.records([row.id for row in part])}
            asks = [ask for row in part for ask in admission.next_in_line(row)]
            heads = dict(zip(asks, heads_of(self._store, asks), strict=True)) if asks else {}
            behind = {row.id: [one for ask in admission.next_in_line(row) for one in heads[ask]] for row in part}
            found = (row for row in part if row.id in jobs)
            steps += filter(None, (admission.withdraw(row, jobs[row.id], now_ms, behind[row.id]) for row in found))
        return steps

    def _stop(
        self, admission: Admission, job_ids: set[str], decided: Sequence[AdmissionStep], now_ms: int
    ) -> list[AdmissionStep]:
        """Stop the holders of blocked keys. Ready jobs stay ready meanwhile, because only this thread assigns."""
        return [
            admission.stop(row, now_ms, ready=state is JobState.READY)
            for row, state in self._holders(job_ids - {step.row.id for step in decided})
        ]

    def _holders(self, job_ids: Iterable[str]) -> Iterator[tuple[LimitedRow, JobState]]:
        """Yield the key holders among these jobs, each with its state."""
        for part in in_parts(sorted(job_ids)):
            states = self._store.job_states(part)
            yield from ((row, states.get(row.id, JobState.FORGOTTEN)) for row in self._store.holders(part))

    def _rows(self, ids: Iterable[str]) -> tuple[dict[str, LimitedRow], int]:
        """Return the key holders among these change feed ids, and the store's time."""
        names = list(dict.fromkeys(job_id.removeprefix(LIMITED) for job_id in ids if job_id != LIMITED))
        if not names:
            return {}, self._store.store_now_ms()
        parts = [holders_now(self._store, part) for part in in_parts(names)]
        return {row.id: row for rows, _ in parts for row in rows}, parts[-1][1]

    def _sweep(self, admission: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Sweep periodically for key holders that have stopped running or vanished unreported.

        The report may only be late, so each suspect is checked again after all pending changes are processed.
        """
        moved = {step.row.id for step in decided}
        steps = [
            step
            for row in _not_running(self._holders(self._suspects - moved))
            if (step := admission.on_change(row, JobState.FORGOTTEN, 0, now_ms))
        ]
        self._suspects = set()
        if now_ms - self._checked_ms >= CHECK_S * 1000:
            self._checked_ms = now_ms
            holders = list(self._holders(admission.inside))
            self._suspects = {row.id for row in _not_running(holders)}
            self._delayed = {row.id: due_ms for row, due_ms in self._due_times(holders)}
            self._check_reservations(admission)
            self._keys.scan_tickets(admission)
        return steps + self._check_tickets(admission)

    def _check_tickets(self, admission: Admission) -> list[AdmissionStep]:
        """Pass on the turns of jobs that ended unreported. There may be many, so a round checks only some."""
        ids = [job_id for job_id in dict.fromkeys(self._keys.unchecked[-IDS_MAX:]) if job_id not in admission.inside]
        states = states_of(self._store, ids)
        del self._keys.unchecked[-IDS_MAX:]
        kept = {
            job_id + KEPT
            for job_id in self.kept_turns.keeping(job_id.removesuffix(KEPT) for job_id in ids if job_id.endswith(KEPT))
        }
        ended = [job_id for job_id in ids if states.get(job_id) not in LIVE and job_id not in kept]
        self._keys.load_tickets_of(admission, ended)
        return [step for job_id in ended if (step := admission.pass_turn(job_id))]

    def _check_reservations(self, admission: Admission) -> None:
        """Drop the reservations of jobs that are no longer waiting."""
        ids = list(admission.reservations.wait_lists)
        states = states_of(self._store, ids)
        for job_id in ids:
            if states.get(job_id) is not JobState.WAITING:
                admission.ended_waiting(job_id)

    def _still_delayed(self, admission: Admission, now_ms: int) -> list[AdmissionStep]:
        """Release the keys of jobs still in the same delay as at the last sweep: its report may be lost."""
        before = self._delayed
        self._delayed = {}
        return [
            step
            for row, due_ms in self._due_times(self._holders(before))
            if due_ms == before[row.id] and (step := admission.on_change(row, JobState.DELAYED, due_ms, now_ms))
        ]

    def _due_times(self, holders: Iterable[tuple[LimitedRow, JobState]]) -> Iterator[tuple[LimitedRow, int]]:
        """Yield the delayed holders with their due times. Unroutable jobs have none, and keep their keys."""
        for row in islice((row for row, state in holders if state is JobState.DELAYED), DELAYED_MAX):
            job = self._store.job(row.id)
            if job is not None and job.state is JobState.DELAYED and job.due_ms:
                yield row, job.due_ms

    def _read_queues(self, now_ms: int, *, at_once: bool) -> None:
        """Renew the cached settings and slots of the queues. A paused or closed one has no slots."""
        if now_ms - self._slots_ms >= (1.0 if at_once else SLOTS_S) * 1000:
            slots: Counter[str] = Counter()
            sessions = self._store.sessions()
            if sessions or not self._prefetches:  # a cluster's first leader may not have opened its session yet
                self._slots_ms = now_ms
            self._has_old_nodes = not sessions or bool(nodes_without(Feature.PREFETCH_ANY_JOB, sessions))
            for view in sessions:
                for pool in view.pools:
                    for share in pool.report.queues:
                        slots[share.queue] += pool.report.slots
            counts = self._store.counts() if slots else ()
            self._aging_s = {count.queue: count.aging_s for count in counts if count.aging_s is not None}
            self._queues_with_waiters = {count.queue for count in counts if count.delayed}
            paused = [count.queue for count in counts if count.paused]
            self._slots = dict(slots) | dict.fromkeys((*paused, *closed_of(openings(self._store))), 0)


def _not_running(holders: Iterable[tuple[LimitedRow, JobState]]) -> Iterator[LimitedRow]:
    """Return the admitted jobs that have ended, or await admission again."""
    return (row for row, state in holders if state is JobState.WAITING or state not in LIVE)


def _lowest_positions(positions: dict[str, int], steps: Iterable[AdmissionStep]) -> dict[str, int]:
    """Add to `positions` the lowest position at which these steps join each wait list, and return it."""
    for step in steps:
        positions[step.list_name] = min(step.position, positions.get(step.list_name, step.position))
    return positions


def _settled(rows: Iterable[LimitedRow], moved: Container[str], joins_at: int | None) -> list[LimitedRow]:
    """Return a wait list's first jobs, up to where this round changes it."""
    return list(takewhile(lambda row: row.id not in moved and (joins_at is None or row.position < joins_at), rows))


def _gather_s(admission: Admission, steps: Iterable[AdmissionStep]) -> float:
    """Return how long changes may accumulate. A round per job of a batch would cost more than the jobs do."""
    left = (admission.serial.left_in_batch(step.ticket.key) if step.ticket else 0 for step in steps)
    return _least_run_s(min(left, default=0))


def _least_run_s(jobs: int) -> float:
    """Return a time within which a serial batch with so many jobs left hardly ends."""
    return max(0.0, min(GATHER_S * (jobs - 1), GATHER_MAX_S))


def _requests(wanted: Iterable[tuple[str, int]]) -> Iterator[list[tuple[str, int]]]:
    """Split wait list reads into requests of about `READ_MAX` jobs."""
    part: list[tuple[str, int]] = []
    total = 0
    for wait_list, jobs in wanted:
        part.append((wait_list, jobs))
        total += jobs
        if total >= READ_MAX:
            yield part
            part = []
            total = 0
    if part:
        yield part


def _ended_waiting(one: JobChange, holders: Mapping[str, LimitedRow]) -> bool:
    return one.state not in LIVE and one.job_id.removeprefix(LIMITED) not in holders


def _throttled(admission: Admission, rows: Mapping[str, LimitedRow], feed: Sequence[JobChange]) -> set[str]:
    """Record the throttled keys, and return the jobs admitted for them."""
    throttles = [
        (rows.get(one.job_id.removeprefix(LIMITED)), one.data) for one in feed if one.state is JobState.RUNNING
    ]
    return {
        job_id for row, data in throttles if row is not None for job_id in admission.throttled(row, int(data or b"0"))
    }


def _steps_for_changes(
    admission: Admission, rows: Mapping[str, LimitedRow], feed: Sequence[JobChange], now_ms: int
) -> list[AdmissionStep]:
    """Return one step per key holder: for the first change that releases its keys, else for its start."""
    steps: dict[str, AdmissionStep] = {}
    started: dict[str, AdmissionStep] = {}
    for one in feed:
        if one.job_id == LIMITED and one.state is JobState.WAITING and (new := unpack_joined(one.data)):
            admission.waiting.join(new)
        row = rows.get(one.job_id.removeprefix(LIMITED))
        if _ended_waiting(one, rows):
            admission.ended_waiting(one.job_id.removeprefix(LIMITED))
            if step := admission.pass_turn(one.job_id.removeprefix(LIMITED)):
                steps[step.row.id] = step
        if row is None or one.state is JobState.RUNNING:
            continue
        if row.id in steps and (one.state in LIVE or steps[row.id].list_name == GONE):  # an end overrules a pause
            continue
        if one.state is STARTED:
            if step := admission.started(row, now_ms, ago_ms=max(0, now_ms - int(one.data or now_ms))):
                started[row.id] = step
        elif step := admission.on_change(row, one.state, int(one.data or b"0"), now_ms):
            steps[row.id] = step
    return list((started | steps).values())
