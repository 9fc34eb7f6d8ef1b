"""Start permits on a node: a job with keys needs a permit from the store, or a key handed over locally.

Starts under a rate limit are reported to the leader.
"""

from __future__ import annotations

import math
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.actors.pool.permit_reports import PermitReports
from callboard.actors.pool.start_marks import AGE_S, POLL_S
from callboard.core.definitions.retry import next_pause_s
from callboard.core.durable.state import for_follower
from callboard.core.errors import QueueError
from callboard.core.execution.runs import EndKind
from callboard.core.kv.values import ABSENT
from callboard.core.limits.handover import Handover, PoolKeys, PoolTurns
from callboard.core.limits.start_permits import return_permit, take_permits
from callboard.core.limits.stored_admission import PREFETCH_TOPIC
from callboard.core.messages import StartsAnswered
from callboard.core.records import Completed, OutcomeKind, Step
from callboard.core.storage.key_lists import spec_of

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Mapping, Sequence

    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.execution.runs import RunEnd
    from callboard.core.ports import Executor, JobStore, Subscription
    from callboard.core.records import AssignedRange, FinishReceipt, Held, Outcome, TakenJob, Token

PAUSE_MAX_S: Final = 0.25
"""Maximum interval between checks while jobs wait for a slot or key; also the retry delay in a store outage."""
_FIRST_POLL_S: Final = 0.001
"""Delay of the first check for a start under a rate that is used up. The rate loses it in each period."""
_PART: Final = 1_000


class StartPermits:
    """One Worker's start permits. One store call runs at a time, on the thread that sends outcomes."""

    def __init__(
        self,
        store: JobStore,
        executor: Executor,
        answer: Callable[[StartsAnswered], None],
        wake: Callable[[], None],
        clock: Callable[[], float],
    ) -> None:
        """Start empty. `answer` replies from the I/O thread; `wake` requests a check from the listener thread."""
        self._wake = wake
        self._clock = clock
        self._store = store
        self._executor = executor
        self._answer = answer
        self._waiting: dict[Token, AssignedRange] = {}  # jobs that await a permit
        self._unreported: dict[Token, int] = {}  # entry versions of rate-limited jobs with unreported starts
        self._begun_s: dict[Token, float] = {}
        self._busy = False
        self._pause_s = POLL_S
        self._again_s = -math.inf
        self._keys = PoolKeys()
        self._turns = PoolTurns()
        self._rate_limited: set[Token] = set()  # among the prefetched jobs
        self._awaiting_rate: dict[Token, float] = {}  # those that have their keys, and when they may start
        self.reports = PermitReports(store, clock)
        self._may_be_revoked = False  # their permits, since these were read
        self._subscription: Subscription | None = None
        self._reread_s = -math.inf  # when the prefetched jobs' entries are next read

    @property
    def prefetched(self) -> int:
        """The number of jobs that wait here for their keys or rates."""
        return len(self._keys) + len(self._turns) + len(self._awaiting_rate)

    @property
    def stock(self) -> int:
        """The fewest prefetched jobs that follow each run with keys."""
        return self._keys.stock if self._keys else 0

    @property
    def givers(self) -> frozenset[Token]:
        """The runs that will hand their keys over to prefetched jobs."""
        return self._keys.givers

    def without_limited(self, ranges: Sequence[AssignedRange]) -> list[AssignedRange]:
        """Hold back the jobs that need a permit, and return the others. A failed() hook needs none."""
        self._waiting |= {
            assigned.job.token: assigned
            for assigned in ranges
            if assigned.job.limited and assigned.job.step is Step.HANDLE
        }
        return [assigned for assigned in ranges if assigned.job.token not in self._waiting]

    def permitted(self, key_specs: Mapping[str, bytes], now_s: float) -> list[AssignedRange]:
        """Return the waiting jobs if the local leader has just admitted them all, so that they need no read."""
        ids = [assigned.job.id for assigned in self._waiting.values()]
        if len(key_specs.keys() & ids) < len(ids):  # also if a stale run of one still waits
            return []
        for token, (job, _) in self._waiting.items():
            spec = spec_of(key_specs[job.id])
            if spec.keys:
                self._keys.holds(token, spec)
            if spec.serial:
                self._turns.add(job.held, spec.serial, "", now_s)
        return self._remove(list(self._waiting))

    def slots_freed(self) -> bool:
        """Reset the backoff after slots were freed, and return whether a rate-limited job may start now."""
        self._pause_s = POLL_S
        return bool(self._unreported)

    def poll(self, io: IoThread, held: Mapping[Token, TakenJob], now_s: float) -> float | None:
        """Request permits and report starts. Return the seconds to the next check; None if idle or awaiting a reply."""
        if self._busy:
            return None
        if now_s < self._again_s:
            return self._again_s - now_s
        self._unreported = {token: version for token, version in self._unreported.items() if token in held}
        begun = [run.token for run in self._executor.running() if run.begun] if self._unreported else []
        self._begun_s = {token: self._begun_s.get(token, now_s) for token in begun if token in self._unreported}
        # Wait briefly: a worker process may be preempted between signalling the start and running the job.
        self._queue_starts([held[token].held for token, seen_s in self._begun_s.items() if now_s - seen_s >= AGE_S])
        self._keys.keep(held)
        overdue = {*self._keys.overdue(now_s), *self._turns.stranded(held, now_s)}
        asked = self._to_ask(now_s)
        if asked or (self.reports.starts and not self._may_delay_starts):
            self._busy = True
            io.run(lambda: self._call(asked, overdue))
            return None
        pause_s = AGE_S if self._begun_s else self._pause_s
        self._pause_s = next_pause_s(pause_s, _FIRST_POLL_S, PAUSE_MAX_S)
        if not self._keys:
            return pause_s if self._unreported else PAUSE_MAX_S if self._turns else None
        reread_s = max(0.0, self._reread_s - now_s)
        return min(pause_s, reread_s) if self._unreported else reread_s

    @property
    def _may_delay_starts(self) -> bool:
        """True if reports of starts can wait for the next outcomes: prefetched jobs show that their rates have room."""
        return bool(self._rate_limited) and not self._awaiting_rate

    @property
    def next_due_s(self) -> float:
        """The time at which `due` has the next job; infinite if none waits for its rate."""
        return min(self._awaiting_rate.values(), default=math.inf)

    @property
    def awaiting_rate(self) -> list[tuple[TakenJob, float]]:
        """The jobs that wait only for their rates, each with the time of its start."""
        return [(self._waiting[token].job, at_s) for token, at_s in self._awaiting_rate.items()]

    def due(self, now_s: float) -> list[AssignedRange]:
        """Return the jobs whose rates have room now. After a notification, their permits are read again first."""
        if self._may_be_revoked:
            self._may_be_revoked = self._busy  # the reply may be older than the notification
            self._awaiting_rate.clear()
        tokens = sorted(token for token, at_s in self._awaiting_rate.items() if at_s <= now_s)
        if not tokens:
            return []
        self._unreported |= dict.fromkeys(tokens, ABSENT)
        self._pause_s = _FIRST_POLL_S
        return self._remove(tokens)

    def _queue_starts(self, runs: Iterable[Held]) -> None:
        """Queue the reports for those of these runs that count against a rate. All have started."""
        for run in runs:
            if self._unreported.pop(run.token, None) is not None:
                self._begun_s.pop(run.token, None)
                self.reports.starts.append((run, self._clock()))

    def _to_ask(self, now_s: float) -> list[TakenJob]:
        """Return the new jobs, plus prefetched jobs after a notification, or periodically in case one was lost."""
        asked = [
            token
            for token in self._waiting
            if token not in self._keys and token not in self._turns and token not in self._awaiting_rate
        ]
        if now_s >= self._reread_s:
            self._reread_s = now_s + PAUSE_MAX_S
            asked += self._keys.prefetched
        return [self._waiting[token].job for token in islice(asked, _PART)]

    def _notified(self) -> None:
        """Handle a notification, on the listener thread. A pool without prefetched jobs makes no store call."""
        self._reread_s = -math.inf
        self._may_be_revoked = True
        if self._keys or self._awaiting_rate or self._busy:
            self._wake()

    def _call(self, asked: Sequence[TakenJob], overdue: Container[Token]) -> None:
        """Call the store, on the I/O thread. A permit is lost with a lost reply, and its job is readmitted."""
        try:
            if self.reports.starts and (not self._may_delay_starts or self._is_report_late()):
                self.reports.flush()
            # A job whose handover is stored has used its permit, and would be marked as refused.
            still_waiting = [job for job in asked if job.token in self._waiting]
            permits = take_permits(self._store, still_waiting, overdue, self._clock)
        except QueueError as error:
            self._answer(StartsAnswered(error=str(error)))
            return
        self._answer(
            StartsAnswered(
                tuple(permits.free),
                tuple(permits.counted),
                tuple(permits.refused),
                holders=tuple(permits.holders),
                prefetched=tuple(permits.prefetched),
                serial=tuple(permits.serial),
                not_before_s=tuple(permits.not_before_s),
            )
        )

    def _is_report_late(self) -> bool:
        _, started_s = self.reports.starts[0]
        return self._clock() - started_s >= PAUSE_MAX_S

    def answered(self, message: StartsAnswered, now_s: float) -> tuple[list[AssignedRange], list[TakenJob]]:
        """Process the store's reply. Return the jobs that may start, in arrival order, and the refused ones."""
        self._busy, self._pause_s = False, POLL_S
        self._again_s = now_s + PAUSE_MAX_S if message.error else -math.inf
        counted = {token: version for token, version in message.counted if token in self._waiting}
        for token, at_s in message.not_before_s:
            if at_s > now_s and counted.pop(token, None) is not None:
                self._keys.waits_no_more(token)
                self._rate_limited.add(token)
                self._awaiting_rate[token] = at_s
        self._unreported |= counted
        self._record_keys(message, now_s)
        allowed = {*message.free, *counted}
        return (
            self._remove([token for token in self._waiting if token in allowed]),
            [assigned.job for assigned in self.withdraw(message.refused)],
        )

    def _record_keys(self, message: StartsAnswered, now_s: float) -> None:
        """Record the keys of jobs that still wait. The others have since taken over a key or been released."""
        for token, key_spec in message.holders:
            if token in self._waiting:
                self._keys.holds(token, spec_of(key_spec))
        not_before_s = dict(message.not_before_s)
        for token, key_spec, is_counted in message.prefetched:
            if token in self._waiting:
                self._keys.follows(token, spec_of(key_spec), now_s, not_before_s.get(token, now_s))
                self._rate_limited.update([token] if is_counted else [])
        for token, key, follows in message.serial:
            if token in self._waiting:
                self._turns.add(self._waiting[token].job.held, key, follows, now_s)
        if (self._keys or self._awaiting_rate) and self._subscription is None:  # most pools never have one
            self._subscription = self._store.listen(PREFETCH_TOPIC, self._notified)
            self._reread_s, self._may_be_revoked = -math.inf, True

    def hand_over(self, runs: Iterable[Held]) -> tuple[list[AssignedRange], frozenset[Token]]:
        """Hand over these runs' keys. Call before queuing their outcomes.

        Returns:
            The jobs to start, and the runs that have handed over all that they held.
        """
        held = {run: self._keys.held_by(run.token) for run in runs}
        handovers = [
            Handover(run, self._waiting[taker].job.held)
            for run in held
            if (taker := self._keys.ended(run.token, self._clock())) is not None
        ]
        takers = [one.taker.token for one in handovers]
        self._unreported |= {token: ABSENT for token in takers if token in self._rate_limited}
        ranges = self._remove(takers)  # first: see `_call`
        self.reports.handovers += handovers
        self._queue_starts(one.giver for one in handovers)  # their ends may be sent late
        return ranges, frozenset(
            giver.token for giver, taker in handovers if held[giver] <= self._keys.held_by(taker.token)
        )

    def confirmed(
        self, batch: Iterable[Outcome | Completed], receipt: FinishReceipt, now_s: float
    ) -> list[AssignedRange]:
        """Return the followers that have their key's turn now that the store has these outcomes, with its state."""
        states = {
            taker: for_follower(end.state, receipt.state_version, now_s)
            for end in batch
            if not isinstance(end, Completed)
            and end.kind is OutcomeKind.COMPLETED
            and end.held not in receipt.stale
            and (taker := self._turns.completed(end.held.token)) is not None
        }
        return [
            assigned._replace(job=assigned.job._replace(state=states[assigned.job.token]))
            for assigned in self._remove(states)
        ]

    def ended(self, end: RunEnd, job: TakenJob, io: IoThread) -> None:
        """Return the permit of a run that never started. The same thread sends its outcome afterwards."""
        if end.kind not in {EndKind.NOT_STARTED, EndKind.UNKNOWN_JOB} or end.token not in self._unreported:
            return
        if (version := self._unreported.pop(end.token)) == ABSENT:
            self.reports.unstarted.append(job.held)
        else:
            io.run(lambda: self._return_permit(job.id, version))

    def _return_permit(self, job_id: str, version: int) -> None:
        with suppress(QueueError):  # the job is then readmitted, and sending its outcome logs the outage
            return_permit(self._store, job_id, version)

    def withdraw(self, tokens: Iterable[Token] | None = None) -> list[AssignedRange]:
        """Remove and return the jobs among `tokens` (default: all) that still await a permit. They will not start."""
        tokens = list(self._waiting if tokens is None else tokens)
        self.reports.unstarted += [self._waiting[token].job.held for token in tokens if token in self._rate_limited]
        return self._remove(tokens)

    def _remove(self, tokens: Iterable[Token]) -> list[AssignedRange]:
        found = [token for token in tokens if token in self._waiting]
        self._rate_limited.difference_update(found)
        for token in found:
            self._awaiting_rate.pop(token, None)
            self._keys.waits_no_more(token)
            self._turns.waits_no_more(token)
        return [self._waiting.pop(token) for token in found]

    def drop(self) -> None:
        """Discard the state of an ended session. A call in flight still gets its reply."""
        self._waiting.clear()
        self._unreported.clear()
        self._rate_limited.clear()
        self._awaiting_rate.clear()
        self._keys = PoolKeys()
        self._turns = PoolTurns()

    def close(self) -> None:
        """Discard all waiting jobs and unsubscribe."""
        self.drop()
        if self._subscription is not None:
            self._subscription.close()
