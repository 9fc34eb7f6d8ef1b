"""The way of a Worker's jobs from the store to the executor."""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING

from callboard.actors.framework.base import Actor, Component, handles
from callboard.core.codec import SEALED
from callboard.core.errors import QueueError
from callboard.core.execution.outcome import frees_keys, not_admitted, not_opened
from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.limits.slot_reservations import RESERVE_MAX_S
from callboard.core.messages import EndsReady, HealDue, LeaseExtended, StartsAnswered, StartsDue, TakeAnswered, Taken
from callboard.core.records import (
    AssignedRange,
    Completed,
    FinishReceipt,
    Held,
    Outcome,
    OutcomeKind,
    SessionId,
    TakenJob,
    TakenJobs,
    Token,
)
from callboard.core.storage.assignments import body_bytes, ranges_of
from callboard.core.storage.payload_keys import UNSEALED, needed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from callboard.actors.framework.io_thread import IoThread
    from callboard.actors.pool.progress import StartWatch
    from callboard.actors.pool.worker_pool import PoolCapacity, WorkerPool
    from callboard.core.execution.runs import RunEnd
    from callboard.core.ports import JobStore, Subscription


# A Worker's job fetching: one fetch at a time, so that outcomes never queue behind many of them. Directly dispatched
# jobs arrive in a notification instead, and run at once.
class Fetcher:
    """One Worker's fetches. At most one waits behind the running one, and covers all notifications until it starts."""

    def __init__(
        self,
        store: JobStore,
        queues: Callable[[], Sequence[str]],
        answer: Callable[[TakeAnswered], None],
        start: Callable[[TakenJob], None],
        is_held: Callable[[TakenJob], object] = lambda _job: False,
    ) -> None:
        """Keep the callbacks: `answer` replies from the I/O thread; `start` runs a job from the listener thread."""
        self._store = store
        self._queues = queues
        self._answer = answer
        self._start = start
        self._is_held = is_held
        self._session: SessionId | None = None
        self._waits = False
        self._runs = False
        self._full = False  # a fetch reached its byte limit, and the Worker has not seen that yet
        self._subscription: Subscription | None = None
        self._subscribed_session: SessionId | None = None
        self._healed: set[Token] = set()
        self._lock = threading.Lock()

    def subscribe(self, session: SessionId, pool: str) -> None:
        """Subscribe to the jobs dispatched directly to this pool in a new session."""
        self.close()
        self._healed.clear()
        self._subscribed_session = session

        def on_dispatch(job: TakenJob) -> None:
            """Start a job, on the listener thread, unless reconciliation found it first: it may have ended since."""
            with self._lock:
                if session != self._subscribed_session or job.token in self._healed:
                    return
                if job.body.startswith(SEALED) or self._is_held(job):  # the Worker returns it
                    self._answer(TakeAnswered(session, (AssignedRange.of(job),), healing=False))
                else:
                    self._start(job)

        self._subscription = self._store.subscribe_dispatch(session, pool, on_dispatch)

    def close(self) -> None:
        """Unsubscribe. No job is started after this returns."""
        with self._lock:
            self._subscribed_session = None
        if self._subscription is not None:
            self._subscription.close()

    def ask(self, session: SessionId, io: IoThread, *, poll: bool = False) -> None:
        """Fetch the session's assigned jobs. A poll is skipped while a fetch is running."""
        self._session = session  # also applies to a queued fetch
        if self._waits or (poll and self._runs):
            return
        self._waits = True
        io.run(self._next)

    def heal(self, session: SessionId, io: IoThread, holding: Sequence[Held]) -> None:
        """Reconcile: fetch the assigned jobs, and those that the store shows as running but `holding` lacks."""
        io.run(lambda: self._call(session, holding))

    def arrived(self, answer: TakeAnswered) -> bool:
        """Return whether fetches were skipped behind this answer. Only the Worker knows if it has room for more."""
        was_full = _is_full(answer)
        if was_full:
            self._full = False
        return was_full

    def _next(self) -> None:
        """Run the queued fetch, on the I/O thread."""
        self._waits, self._runs = False, True  # later notifications need another fetch
        try:
            if self._session is not None and not self._full:
                self._call(self._session, None)
        finally:
            self._runs = False

    def _call(self, session: SessionId, holding: Sequence[Held] | None) -> None:
        healing = holding is not None
        try:
            answer = TakeAnswered(session, self._store.take(session, self._queues(), holding).ranges, healing)
        except QueueError as error:
            answer = TakeAnswered(session, (), healing, str(error))
        if healing:
            with self._lock:
                # direct dispatch sends only single jobs
                self._healed.update(assigned.job.token for assigned in answer.ranges if len(assigned.bodies) == 1)
                self._answer(answer)
        elif answer.ranges or answer.error:
            self._full = _is_full(answer)
            self._answer(answer)


def _is_full(answer: TakeAnswered) -> bool:
    return not answer.healing and body_bytes(answer.ranges) >= TAKE_MAX_BYTES


class LimitedJobs(Component):
    """The starter of jobs with keys, which wait on the node for a permit, a key or a turn."""

    def __init__(self, actor: Actor, pool: WorkerPool, capacity: PoolCapacity, start_watch: StartWatch) -> None:
        super().__init__(actor)
        self._pool = pool
        self._capacity = capacity
        self._start_watch = start_watch
        self._starts_at_s = math.inf
        self._givers = frozenset[Token]()

    def keep_slots(self) -> None:
        """Have the executor keep the slots of key holders for the prefetched jobs. Call after any runs have ended."""
        givers = self._pool.starts.givers
        if givers or self._givers:
            self._givers = givers
            self._pool.executor.keep_slots(givers)

    def check_permits(self) -> None:
        """Start the jobs whose rates have room, read and write the permits that are due, and plan the next check."""
        pool = self._pool
        self._start(pool.starts.due(self.now()))
        self._reserve_slots()
        pause_s = None if pool.io is None else pool.starts.poll(pool.io, pool.held, self.now())
        next_s = min(
            math.inf if pause_s is None else self.now() + pause_s, pool.starts.next_due_s, pool.reservations.next_s
        )
        if next_s < self._starts_at_s:
            self._starts_at_s = next_s
            self.later(max(0.0, next_s - self.now()), StartsDue())

    def _reserve_slots(self) -> None:
        """Have the executor keep slots free for the jobs that are about to get their keys or rates."""
        pool = self._pool
        awaiting_rate = pool.starts.awaiting_rate
        if not awaiting_rate and not pool.reservations:
            return
        expected_ends = pool.executor.capacity(RESERVE_MAX_S) - self._capacity.slots
        if pool.reservations.update(awaiting_rate, expected_ends, self.now()):
            pool.executor.reserve_slots(pool.reservations.jobs)
            self._capacity.sample_load()

    @handles(StartsDue)
    def starts_due(self, _message: StartsDue) -> None:
        """Check the permits: jobs may have started, prefetched jobs may have their keys, or the store may be back."""
        self._starts_at_s = math.inf
        self.check_permits()

    @handles(StartsAnswered)
    def starts_answered(self, message: StartsAnswered) -> None:
        """Start the permitted jobs, and release the others for readmission."""
        pool = self._pool
        if message.error and message.error != pool.take_error:
            self.emit("worker.take_failed", error=message.error)
        pool.take_error = message.error
        ranges, refused = pool.starts.answered(message, self.now())
        self.keep_slots()
        if ranges:
            pool.reservations.permitted(len(ranges))
            pool.executor.submit(ranges)
            self._start_watch.jobs_changed()
        if refused:
            pool.outbox.add([not_admitted(job) for job in refused])
            pool.flush()
        self._capacity.sample_load()
        self.check_permits()

    def pass_keys(
        self, plain: Iterable[Outcome | Completed], others: Iterable[tuple[RunEnd, Outcome]]
    ) -> frozenset[Token]:
        """Pass the keys of ended runs to prefetched jobs, and return the runs that hold nothing any more."""
        pool = self._pool
        runs = [end.held for end in plain if not isinstance(end, Completed)]
        ended = [run.token for run in runs]
        for end, outcome in others:
            ended.append(end.token)
            # Handovers would keep the key in a broken pool, which would then fail the whole backlog.
            is_pool_broken = self._capacity.keeps_failing and outcome.kind is not OutcomeKind.COMPLETED
            if not is_pool_broken and frees_keys(outcome, end, pool.held[end.token]):
                runs.append(outcome.held)
        takers, givers = pool.starts.hand_over(runs)
        if takers:
            pool.executor.submit(takers)
            self._capacity.supply.handovers += len(takers)
        if without_taker := [token for token in ended if token in self._givers][len(takers) :]:
            pool.reservations.ended((pool.held[token] for token in without_taker), self.now())
            self._reserve_slots()
        return givers

    def pass_turns(self, batch: Sequence[Outcome | Completed], receipt: FinishReceipt) -> None:
        """Start the followers of the serial jobs that have completed, and send back those of the others."""
        self._start(self._pool.starts.confirmed(batch, receipt, self.now()))
        self.check_permits()

    def _start(self, ranges: Sequence[AssignedRange]) -> None:
        if ranges:
            self._pool.executor.submit(ranges)
            self._start_watch.jobs_changed()
            self._capacity.sample_load()


class Intake(Component):
    """The fetching of a pool's jobs, and their reconciliation with the store."""

    def __init__(
        self,
        actor: Actor,
        pool: WorkerPool,
        capacity: PoolCapacity,
        start_watch: StartWatch,
        limited: LimitedJobs,
    ) -> None:
        super().__init__(actor)
        self._pool = pool
        self._capacity = capacity
        self._start_watch = start_watch
        self._limited = limited
        self.fetcher = Fetcher(self.parts.store, self._pool.fetched_queues, self.tell_self, self._start, self._hold)
        self.healed: set[Token] = set()
        self.heavy = False  # the last fetch reached its byte limit
        self._counted = 0  # this node's jobs, by the store's last count
        self.unsettled = False  # a crashed Worker left no record of its jobs
        self._missing_keys: set[str] = set()

    def _start(self, job: TakenJob) -> None:
        """Submit a job from the listener thread, so that the worker process has it before this actor wakes."""
        self._pool.begun[job.token] = job
        self._pool.executor.submit((AssignedRange.of(self._with_deadline(job) if job.expires_ms else job),))
        self.tell_self(EndsReady())

    def _with_deadline(self, job: TakenJob) -> TakenJob:
        """Translate a job's expiry time to this machine's clock, which worker processes can read."""
        return job._replace(start_by_s=(job.expires_ms - self._pool.minutes.stopwatch.ahead_ms) / 1000)

    @handles(LeaseExtended)
    def lease_extended(self, message: LeaseExtended) -> None:
        """Extend the deadline until which jobs may start."""
        self._pool.executor.set_lease(message.deadline_boot_s)
        before, self._counted = self._counted, message.held
        if self._counted and not before and not self._pool.held:  # another pool's jobs, or a lost delivery
            self.reconcile()

    @handles(Taken)
    def taken(self, message: Taken) -> None:
        """Run jobs that the local leader assigned and fetched, except those that reconciliation found first."""
        ranges: Sequence[AssignedRange] = message.ranges
        if healed := {token for assigned in ranges if self.healed for token in assigned.tokens.among(self.healed)}:
            self.healed -= healed
            ranges = ranges_of(job for job in TakenJobs(ranges) if job.token not in healed)
        self._run_jobs(message.session, ranges, message.permits)

    @handles(HealDue)
    def heal(self, _message: HealDue) -> None:
        """Reconcile the pool's jobs with the store, to recover from lost replies."""
        self.later(self.parts.config.heal_s, HealDue())
        if self._pool.held or self._counted:
            self.reconcile()

    def take(self, *, poll: bool = False) -> None:
        """Fetch the assigned jobs, if the pool can accept them. A stopping pool fetches them to release them."""
        pool = self._pool
        if pool.session is None or pool.io is None or pool.stopped:
            return
        if self.heavy:  # with large arguments, leave the next batch in the store until there is capacity
            if len(pool.held) > self._capacity.slots and pool.held.body_bytes() >= TAKE_MAX_BYTES:
                return
            self.heavy = False
        self.fetcher.ask(pool.session, pool.io, poll=poll)

    def reconcile(self) -> None:
        """Fetch the jobs that the store shows for this pool, but that it does not hold."""
        pool = self._pool
        if pool.session is not None and pool.io is not None and not pool.stopped:
            holding = [job.held for job in pool.held.values()]
            self.fetcher.heal(pool.session, pool.io, holding)

    @handles(TakeAnswered)
    def take_answered(self, message: TakeAnswered) -> None:
        """Run fetched jobs. After a restart of this actor, report those whose processes died with it as lost."""
        pool = self._pool
        if message.error:
            if message.error != pool.take_error:  # log each outage once
                pool.take_error = message.error
                self.emit("worker.take_failed", error=message.error)
            return
        pool.take_error = ""
        pool.adopt_dispatched()
        if not message.healing:
            skipped = self.fetcher.arrived(message)
            self._run_jobs(message.session, message.ranges)
            if skipped:
                self.take()
            return
        unknown = self._lacking(message.ranges)
        # The local Dispatcher's delivery of these may still be in flight, and arrive after they have ended.
        self.healed |= {
            token
            for assigned in unknown
            if assigned.job.token.epoch in self.parts.led
            for token in assigned.tokens.each()
        }
        if self.unsettled:
            self.unsettled = False
            self._give_up(unknown, OutcomeKind.LOST)
            return
        self._run_jobs(message.session, unknown)

    def _lacking(self, ranges: Iterable[AssignedRange]) -> list[AssignedRange]:
        return [part for assigned in ranges for part in self._pool.held.lacks(assigned)]

    def _run_jobs(
        self, session: SessionId, ranges: Iterable[AssignedRange], permits: Iterable[tuple[str, bytes]] = ()
    ) -> None:
        pool = self._pool
        if session != pool.session:
            return  # that session has ended, and its jobs were reassigned
        fresh = self._lacking(ranges)
        if not fresh:
            return
        self._capacity.sample_load()
        for assigned in fresh:
            pool.held.add(assigned)
        if pool.stopping:
            self._give_up(fresh, OutcomeKind.HANDED_BACK)
            return
        fresh = [
            AssignedRange(self._with_deadline(assigned.job), assigned.bodies) if assigned.job.expires_ms else assigned
            for assigned in fresh
        ]
        if any(assigned.job.body.startswith(SEALED) for assigned in fresh):
            fresh = self._without_encrypted(fresh)
        if not self.parts.holds[0].is_empty:
            fresh = self._without_held(fresh)
        if any(assigned.job.limited for assigned in fresh):
            startable = pool.starts.without_limited(fresh)
            if pool.busy() <= self._capacity.slots:  # a job that waits for a slot may have missed a stop's recall
                permitted = pool.starts.permitted(dict(permits), self.now())
                pool.reservations.permitted(len(permitted))
                startable += permitted
            pool.executor.submit(startable)
            self._limited.check_permits()
        else:
            pool.executor.submit(fresh)
        self._capacity.arrived()
        self._start_watch.jobs_changed()
        if body_bytes(fresh) >= TAKE_MAX_BYTES:  # there may be more
            self.heavy = True
            self._capacity.report()
            self.take()

    def _without_encrypted(self, ranges: list[AssignedRange]) -> list[AssignedRange]:
        """Release the jobs that this node can't decrypt, since other nodes may have the key. Return the rest."""
        sealed = [job for assigned in ranges if assigned.job.body.startswith(SEALED) for job in assigned.each()]
        missing = {needed(job.body) for job in sealed} - self._missing_keys
        self._missing_keys |= missing
        if missing:  # one event per key; `callboard why` explains single jobs
            self.emit(
                "worker.no_key", name=sealed[0].name, job=sealed[0].id, jobs=len(sealed), sealed=missing != {UNSEALED}
            )
        self._pool.outbox.add([not_opened(job.held, job) for job in sealed])
        self._pool.flush()
        return [assigned for assigned in ranges if not assigned.job.body.startswith(SEALED)]

    def _hold(self, job: TakenJob) -> Outcome | None:
        """Return the outcome of a job that is held, or None. Called from the listener thread too."""
        holds = self.parts.holds[0]
        return None if holds.is_empty else holds.outcome_for(job, has_breaker=job.name in self.parts.breaker_names)

    def _without_held(self, ranges: list[AssignedRange]) -> list[AssignedRange]:
        """Return the held jobs to the store, and the rest to the caller. A range's jobs share a name and an attempt."""
        outcomes: list[Outcome] = []
        free: list[AssignedRange] = []
        for assigned in ranges:
            if self._hold(assigned.job) is None:
                free.append(assigned)
                continue
            for job in assigned.each():
                if (outcome := self._hold(job)) is None:  # the hold has just ended
                    free.append(AssignedRange.of(job))
                else:
                    outcomes.append(outcome)
        if outcomes:
            self._pool.outbox.add(outcomes)
            self._pool.flush()
        return free

    def _give_up(self, ranges: list[AssignedRange], kind: OutcomeKind) -> None:
        jobs = TakenJobs(ranges)
        self._pool.outbox.add([Outcome(job.held, kind) for job in jobs])
        if jobs:
            self.emit("worker.gave_up", jobs=len(jobs), how=kind.name.lower())
        self._pool.flush()
