"""The leader's rounds, which assign jobs. The Dispatcher decides when they run."""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER, WORKER, Actor, Component, handles
from callboard.actors.leader.assigner import Assigner
from callboard.actors.leader.outliers import OutlierDetector
from callboard.actors.leader.unroutable import Rerouter
from callboard.actors.leader.workflows import Flows
from callboard.core.errors import QueueFull
from callboard.core.leader import assignment, outliers
from callboard.core.leader.dispatch import Dispatch, NextAction
from callboard.core.leader.dispatch_rules import (
    JOBS_MAX,
    SEARCHED_QUEUES_MAX,
    by_queue,
    dispatch_rules,
    sharing_pools_with,
)
from callboard.core.leader.session_cache import KEEP_FROM, CachedSessions, keep, merge
from callboard.core.messages import (
    FlowsDue,
    Hold,
    ReportDue,
    Round,
    SessionOpened,
    SessionOver,
    Taken,
)
from callboard.core.records import (
    Arrival,
    AssignedRange,
    AssignReceipt,
    DirectDispatch,
    Epoch,
    LeaderPoll,
    Plan,
    SessionId,
    SessionView,
    Survey,
    TakenJobs,
)
from callboard.core.scheduling.opening_hours import closed_of, next_change_s, openings, without_closed

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from callboard.actors.framework.base import Parts
    from callboard.actors.leader.failure_detector import FailureDetector
    from callboard.actors.leader.leadership import LeaderHealth
    from callboard.actors.leader.workflows import FeedRound
    from callboard.core.kv.values import WriteResult
    from callboard.core.leader.round_writes import RoundWrite
    from callboard.core.ports import JobStore
    from callboard.core.scheduling.opening_hours import Opening

POLL_S: Final = 10.0
"""Fallback poll interval if notifications are reliable."""
_POLL_MIN_S: Final = 0.01
POLL_GAP_S: Final = 0.01
"""Minimum interval between checks for due jobs, however many notifications arrive."""


# The leader's cache of queues' opening hours; see `core/scheduling/opening_hours.py`.
class KnownHours:
    """The cached opening hours. Used only by its Dispatcher's thread.

    Attributes:
        queues: The queues that have opening hours.
        until_s: The earliest time at which a queue may open or close. From then on, assignment needs a new read.
        changed: The set of queues with hours, or of closed ones, has changed. The Dispatcher resets this.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self.queues: dict[str, Opening] = {}
        self.closed: frozenset[str] = frozenset()
        self.until_s = -math.inf
        self.changed = False

    def read(self, epoch: Epoch) -> None:
        """Read the opening hours. Store errors propagate."""
        self.until_s, began_s = -math.inf, self._parts.clock.boot_s()
        found = openings(self._parts.store, None, epoch)
        self.until_s = began_s + next_change_s(found.values())  # from before the read: too early, never too late
        closed = closed_of(found)
        self.changed |= (found.keys(), closed) != (self.queues.keys(), self.closed)
        self._log_changes(found, closed)
        self.queues, self.closed = found, closed

    def again_s(self) -> float:
        """Return the seconds until the next read."""
        parts = self._parts
        poll_s = POLL_S if parts.store.notifications_reliable() else parts.config.poll_s
        return min(max(self.until_s - parts.clock.boot_s(), _POLL_MIN_S), poll_s)

    def _log_changes(self, found: dict[str, Opening], closed: frozenset[str]) -> None:
        emit = self._parts.emit
        for queue in sorted(self.closed - closed):
            emit(DISPATCHER, "dispatcher.queue_opened", queue=queue)
        for queue in sorted(closed):
            now = found[queue]
            if queue in self.closed and self.queues[queue].unreadable == now.unreadable:
                continue
            if now.unreadable:
                emit(DISPATCHER, "dispatcher.hours_unreadable", queue=queue, error=f"it is {now.describe(queue)}")
            else:
                emit(DISPATCHER, "dispatcher.queue_closed", queue=queue, opens_in_s=round(next_change_s([now])))


# The leader's cached surveys of sessions; see `core/leader/session_cache.py`.
class SessionCache:
    """The cache of session views. Used only by its Dispatcher's thread."""

    def __init__(self, store: JobStore, keep_from: int = KEEP_FROM) -> None:
        """Start empty. With `keep_from` or more sessions, only changed ones are read."""
        self._keep_from = keep_from
        self._store = store
        self._cached = CachedSessions()

    def begin(self) -> None:
        """Clear the cache for a new term."""
        self._cached = CachedSessions()

    def polled(self, poll: LeaderPoll) -> None:
        """Replace the cache with a full read, which also picks up unrecorded changes."""
        self._cached = keep(poll.number, poll.sessions)

    def read(self, epoch: Epoch, ready_limit: int, *, counters: bool) -> Survey:
        """Return `LeaderStore.survey` with all sessions. `counters` forces fresh heartbeat counters."""
        if counters:
            self._cached = self._cached._replace(number=0)
        known = self._cached.number if len(self._cached.views) >= self._keep_from else None
        survey = self._store.survey(epoch, ready_limit, known)
        cached = merge(self._cached, survey)
        if cached is None:
            survey = self._store.survey(epoch, ready_limit, 0)
            cached = keep(survey.number, survey.sessions)
        self._cached = cached
        return survey if survey.live is None else survey._replace(sessions=tuple(cached.views.values()), live=None)


class Delivery(Component):
    """The delivery of assigned jobs to the Workers of the leader's own node."""

    def __init__(self, actor: Actor) -> None:
        super().__init__(actor)
        self._pool_of = {share.queue: pool.name for pool in self.parts.config.pools for share in pool.queues}
        self.session: SessionId | None = None
        self._assigned = 0

    @handles(SessionOpened)
    def session_opened(self, message: SessionOpened) -> None:
        """Remember the session, so that this node's jobs are assigned and fetched in one call."""
        self.session = message.session

    @handles(SessionOver, Hold)
    def session_over(self, _message: SessionOver | Hold) -> None:
        """Stop fetching jobs for this node, which has lost its session or is stopping."""
        self.session = None

    def deliver(self, receipt: AssignReceipt, permits: tuple[tuple[str, bytes], ...] = ()) -> int:
        """Deliver fetched jobs to the local Workers, and return the number assigned to all nodes."""
        count = sum(receipt.assigned.values())
        by_pool: dict[str, list[AssignedRange]] = {}
        for assigned in receipt.taken.ranges:
            by_pool.setdefault(self._pool_of.get(assigned.job.queue, ""), []).append(assigned)
        for pool, ranges in by_pool.items():
            if self.session is not None:
                self._give(pool, Taken(self.session, tuple(ranges), permits))
        if count and not self._assigned:
            self.later(1.0, ReportDue())
        self._assigned += count
        return count

    def _give(self, pool: str, message: Taken) -> None:
        try:
            taken = self.tell(WORKER + pool, message)
        except QueueFull:
            taken = False
        if not taken:  # the Worker is restarting, and will reconcile with the store
            self.emit("dispatcher.worker_away", pool=pool, jobs=len(TakenJobs(message.ranges)))

    @handles(ReportDue)
    def report(self, _message: ReportDue) -> None:
        """Log the number of jobs assigned since the last report."""
        self.emit("dispatcher.assigned", jobs=self._assigned)
        self._assigned = 0


class Rounds(Component):
    """The content of the leader's rounds: each reads the store, plans and assigns. Store errors propagate.

    Attributes:
        state: The leader's state between two rounds; see `core/leader/dispatch.py`.
        due_at_s: The time at which the next delayed job is due.
    """

    def __init__(
        self,
        actor: Actor,
        health: LeaderHealth,
        detector: FailureDetector,
        *,
        may_assign: Callable[[], bool],
        poll_again: Callable[[], None],
        reroute_s: float,
    ) -> None:
        """Keep the callbacks: `may_assign` checks the term, and `poll_again` follows a change of `due_at_s`."""
        super().__init__(actor)
        parts = actor.parts
        self._health, self._detector, self._flows = health, detector, Flows(parts)
        self._may_assign, self._poll_again = may_assign, poll_again
        self.delivery = Delivery(actor)
        self.state = Dispatch()
        self._credits = assignment.Credits()
        self.session_cache = SessionCache(parts.store)
        self.assigner = Assigner(parts)
        self._reroute_s = reroute_s
        self._rerouter = Rerouter(parts, reroute_s, self.assigner)
        self.hours = KnownHours(parts)
        self._outliers = OutlierDetector(parts)
        self._sessions: tuple[SessionView, ...] = ()
        self.due_at_s = self._polled_s = 0.0
        self._assigned_s = -math.inf
        self._rules: dict[str, list[DirectDispatch]] = {}  # by queue, as of the last wait
        self._backlogged: Collection[str] = ()  # as of the last wait
        self._has_direct_dispatch = parts.store.characteristics.direct_dispatch

    def begin(self) -> None:
        """Discard the state of the previous term."""
        self._flows.begin()
        self._credits = assignment.Credits()
        self.session_cache.begin()
        self._rerouter = Rerouter(self.parts, self._reroute_s, self.assigner)
        self._outliers = OutlierDetector(self.parts)
        self.due_at_s, self.hours.until_s = 0.0, -math.inf
        self._drop_rules()

    def _drop_rules(self) -> None:
        self.state = self.state.woken()
        self._rules = {}

    def rests(self) -> bool:
        """Return whether the leader waits for a notification, with no job ready or due."""
        return self.state.rests and self.now() < self.due_at_s

    def due_soon(self) -> None:
        """Bring the next check for due jobs forward, as far as its rate allows."""
        self.due_at_s = min(self.due_at_s, max(self.now(), self._polled_s + POLL_GAP_S))

    def assign_new_jobs(self, epoch: Epoch) -> None:
        """Answer a notification: assign by the dispatch rules, and run a full round only if they leave jobs."""
        arrivals = self.parts.store.arrivals()
        before = self.state
        self.state = before.woken()  # it stays so after an error, and the next poll runs a round
        if arrivals is None:
            # Unless the leader was idle, this may announce room for older jobs, which share it by their weights.
            is_done = before.rests and self._assign_by_rules(epoch, self._rules)
        else:
            queues = [arrival.queue for arrival in arrivals]
            is_done = before.waits and (not arrivals or self._assign_by_rules(epoch, queues, arrivals))
        if is_done:
            self.state = before
        else:
            self.full_round(epoch)

    def _assign_by_rules(self, epoch: Epoch, queues: Collection[str], arrivals: tuple[Arrival, ...] = ()) -> bool:
        """Return True if the rules have assigned all new jobs of these queues, and the leader waits again."""
        plan = self._plan_by_rules(queues)
        if plan.empty or self.now() >= self.hours.until_s or self._outliers.steers():
            return False
        receipt = self.assigner.assign(epoch, plan._replace(arrivals=arrivals), self.delivery.session)
        given = self.delivery.deliver(receipt)
        self._health.back()
        self._health.report_progress()
        # A notification that neither named nor brought a job was about something else, such as an isolated job.
        return receipt.idle and bool(given or arrivals)

    def _plan_by_rules(self, queues: Collection[str]) -> Plan:
        """Return the plan that fills free slots from these queues. It is empty if they need a survey."""
        if not 0 < len(queues) <= SEARCHED_QUEUES_MAX or any(queue not in self._rules for queue in queues):
            return Plan()
        return Plan(dispatch_rules=self._rules_of(queues), by_rules=min(JOBS_MAX, self.assigner.most))

    def _rules_of(self, queues: Collection[str]) -> tuple[DirectDispatch, ...]:
        return tuple(rule for queue in queues for rule in self._rules[queue])

    def full_round(self, epoch: Epoch) -> None:
        """Make due jobs ready, survey the store, and assign."""
        self._promote(epoch)
        survey = self._survey(epoch)
        if self._may_assign():
            self._reroute(epoch, survey)
            if self.now() >= self.hours.until_s:  # a queue may have closed during the store calls
                self.later(POLL_GAP_S, Round())
            elif not self._admit_and_assign(epoch, survey):
                self._assign(epoch, survey)
        self._health.back()
        self._health.report_progress()

    def _admit_and_assign(self, epoch: Epoch, survey: Survey) -> bool:
        """Let waiting jobs take their places before ready ones fill the free slots. Return whether that has assigned.

        The change feed is read after the survey, so it has the end of each key holder whose slot is free there.
        """
        if not self._flows.admission.competes_in(survey):
            return False
        seen = self._record_survey(survey)
        has_assigned = self._run(epoch, seen)
        if self._flows.admission.has_only_released and not has_assigned:
            self._health.report_progress()
            has_assigned = self._run(epoch, seen)
        self.later(self._flows.next_s, FlowsDue())
        return has_assigned

    def process_feed(self, epoch: Epoch) -> float:
        """Run a round for the change feed, and return the seconds until the next."""
        if self._flows.is_due(epoch):
            self._run(epoch, None)
        return self._flows.next_s

    def _run(self, epoch: Epoch, survey: Survey | None) -> bool:
        """Run one round, and return whether it has assigned."""
        survey, feed = self._read(epoch, survey)
        if feed is None:
            return False
        feed.advance_workflows(self.assigner.most)
        feed.release_keys(survey)
        feed.admit(self.survey_nodes(epoch) if survey is None and feed.needs_survey else survey)
        write = feed.writer.pending
        has_jobs = bool(write.admitted or write.readies_others)
        awaits_steering = self._outliers.steers() and not write.has_prefetched
        if has_jobs:
            written = self._write_and_assign(epoch, write, awaits_steering=awaits_steering)
        else:
            written = self.parts.store.apply_changes(write.changes, epoch) if write.changes else None
        self._flows.finish(feed, written)
        return has_jobs and not awaits_steering

    def _read(self, epoch: Epoch, survey: Survey | None) -> tuple[Survey | None, FeedRound | None]:
        admission = self._flows.admission
        may_wait = survey is None
        if survey is None and admission.has_backlog:
            survey = self.survey_nodes(epoch)
            admission.update_backlog(survey)
            may_wait = not admission.has_backlog
        return survey, self._flows.read(epoch, self.assigner.most, may_wait=may_wait, is_idle=self.state.rests)

    def survey_nodes(self, epoch: Epoch) -> Survey:
        """Return a survey with only the sessions that may receive jobs."""
        return self._record_survey(self._survey(epoch))

    def _write_and_assign(self, epoch: Epoch, write: RoundWrite, *, awaits_steering: bool) -> WriteResult:
        """Store changes and assign the jobs that they make ready, in one operation. Another round gets any others."""
        then = NextAction.ROUND  # also without an answer, since no notification announces these jobs
        try:
            plan, others = (Plan(), 0) if awaits_steering else self._plan_for(epoch, write)
            if not (self._may_assign() and self.now() < self.hours.until_s):
                plan = Plan()
            receipt = self.assigner.assign(epoch, plan._replace(changes=write.changes), self.delivery.session)
            is_applied = all(receipt.written.done)  # if not, an unanswered request may have left jobs ready
            given = self.delivery.deliver(receipt, write.permits if is_applied else ())
            if is_applied and self._resume_wait(plan, receipt, self._rules):
                then = NextAction.NOTHING
            elif is_applied:
                then = self.state.after_changes(given=given, ready=others + receipt.written.ready)
            return receipt.written
        finally:
            if then is NextAction.ROUND:
                self.state = self.state.woken()
                self.tell(DISPATCHER, Round())

    def _plan_for(self, epoch: Epoch, write: RoundWrite) -> tuple[Plan, int]:
        """Return the plan for the time after these changes, and the number of jobs that were ready before."""
        if self.state.rests and not write.needs_survey and write.survey is None:
            plan = self._plan_by_rules(self._rules if write.readies_others else write.admitted or ())
            if not plan.empty:
                if write.route is not None:  # it has no job to route, but must learn that these are planned
                    write.route(self.state.seen._replace(ready={}), lambda _survey: Plan())
                return plan, 0
        if not write.admitted:
            return Plan(), 0
        seen = write.survey or self.survey_nodes(epoch)
        expected = without_closed(seen._replace(ready=Counter(seen.ready) + Counter(write.admitted)), self.hours.closed)
        plan = self._plan(expected) if write.route is None else write.route(expected, self._plan)
        left = None if write.readies_others else self._left_by(plan, expected)
        return plan._replace(backlogged=left), sum(seen.ready.values())

    def _left_by(self, plan: Plan, seen: Survey) -> frozenset[str] | None:
        """Return the queues in which a plan leaves jobs, or None if the wait should not outlast its round."""
        if plan.empty or self.hours.closed or self._outliers.steers():
            return None
        return self.state.surveyed(seen).left_by(plan, most=self.assigner.most, own=self.delivery.session)

    def _resume_wait(self, plan: Plan, receipt: AssignReceipt, rules: dict[str, list[DirectDispatch]]) -> bool:
        """Go on with the last wait and its rules, if the store has kept it and the plan went as expected."""
        if plan.backlogged is None or not receipt.still_waits or sum(receipt.assigned.values()) < plan.jobs:
            return False
        if self._current_rules() != rules:
            return False
        self._rules, self.state = rules, self.state.still_waiting(plan.backlogged)
        return True

    def _survey(self, epoch: Epoch) -> Survey:
        """Read the sessions, and the ready counts of the open queues."""
        survey = self.session_cache.read(epoch, self.assigner.most, counters=self._detector.doubts)
        self._health.report_progress()
        if self.now() >= self.hours.until_s:
            self.read_hours(epoch)
        return without_closed(survey, self.hours.closed)

    def _promote(self, epoch: Epoch) -> None:
        now_s, config = self.now(), self.parts.config
        poll_s = config.poll_s if self.due_at_s == math.inf else config.due_poll_s
        if now_s < self.due_at_s and (now_s < self._polled_s + poll_s or self.parts.store.notifications_reliable()):
            return
        self._polled_s = now_s
        promoted = self.parts.store.promote_due(epoch, self.assigner.most)
        self._health.report_progress()
        if promoted.moved:
            self.state = self.state.woken()
        next_s = math.inf if promoted.next_due_s is None else promoted.next_due_s
        self.due_at_s = max(now_s + next_s, self.now() + 0.001)  # the store's answer may have taken longer than that
        self._poll_again()

    def _record_survey(self, survey: Survey) -> Survey:
        """Record a survey, and return it with only the sessions that may receive jobs."""
        seen = self._eligible(survey)
        self.state = self.state.surveyed(seen)
        return seen

    def _eligible(self, survey: Survey) -> Survey:
        self._sessions = survey.sessions
        return outliers.without(self._detector.trusted(survey), self._outliers.held)

    def _steered_plan(self, survey: Survey) -> Plan:
        """Plan a round, with its trials and retries. A plan that routes prefetched jobs keeps its order."""
        usual = Plan()

        def decide(seen: Survey) -> Plan:
            nonlocal usual
            usual = self._plan(seen)
            return usual

        plan = self._flows.admission.plan(self._record_survey(survey), decide)
        if plan.assignments != usual.assignments or not self._outliers.steers():
            return plan
        plan = self._outliers.steer(plan, self._detector.trusted(survey), self._credits.turns.closed)
        return plan if self.now() < self.hours.until_s else Plan()  # a queue may have closed during its reads

    def _assign(self, epoch: Epoch, survey: Survey) -> None:
        most = self.assigner.most
        plan = self._steered_plan(survey)
        ready = sum(survey.ready.values())
        own = self.delivery.session
        if plan.empty:
            is_draining_backlog = ready and self.now() < self._assigned_s + self.parts.config.due_poll_s
            if is_draining_backlog and self.state.hears_of_room(own):
                return  # a wait would cost two writes, and end at once. A later poll begins it, if no job ends
            if not self.state.waits or self._current_rules() != self._rules:
                self._wait(epoch, survey.ready)
            return
        self._assigned_s = self.now()
        left = self._left_by(plan, self.state.seen)
        plan = plan._replace(keeps_wait=plan.jobs == ready < most and not survey.isolated, backlogged=left)
        rules, self._rules = self._rules, {}  # a plan that assigns nothing begins a wait without rules
        receipt = self.assigner.assign(epoch, plan, own)
        given = self._deliver(receipt)
        if self._resume_wait(plan, receipt, rules):
            return
        then = self.state.after_plan(planned=plan.jobs, given=given, ready=ready, most=most, own=own)
        if then is NextAction.WAIT:
            self._wait(epoch)
        elif then is NextAction.ROUND:
            self.tell(DISPATCHER, Round())

    def _plan(self, survey: Survey) -> Plan:
        plan, self._credits = assignment.plan(
            survey,
            self._credits,
            max_batch=self.assigner.most,
            now_s=self.now(),
            awaited=self._flows.admission.queues_awaited,
        )
        return plan

    def _wait(self, epoch: Epoch, ready: Collection[str] = ()) -> None:
        """Ask the store for a notification. Run another round if it has jobs although no queue was `ready`."""
        self._backlogged = ready
        self._rules = self._current_rules()
        plan = Plan(dispatch_rules=self._rules_of(self._rules), backlogged=self.hours.closed.union(ready))
        receipt = self.assigner.assign(epoch, plan, self.delivery.session)
        if self.hours.closed and not receipt.idle and not ready:  # the store counts the jobs of closed queues, too
            receipt = receipt._replace(idle=not self._survey(epoch).ready)
        self.state = self.state.assigned(receipt)
        if not self.state.idle and not ready:
            self.tell(DISPATCHER, Round())

    def _current_rules(self) -> dict[str, list[DirectDispatch]]:
        """Return the rules for the last survey. Queues with opening hours or an outlier need a round for each job."""
        excluded = self._outliers.queues.union(self.hours.queues, sharing_pools_with(self.state.seen, self._backlogged))
        return by_queue(dispatch_rules(self.state.seen, self.delivery.session, excluded))

    def _reroute(self, epoch: Epoch, survey: Survey) -> None:
        """Periodically assign unroutable jobs to nodes that can now run them."""
        if not self._rerouter.due(self.now()):
            return
        trusted = self._flows.admission.without_prefetched(self._detector.trusted(survey))
        shared = tuple(view._replace(isolating=False) for view in trusted.sessions)  # `closed` covers isolation
        receipt, again_s = self._rerouter.assign(
            epoch, survey, trusted._replace(sessions=shared), self._credits.turns.closed, self.now(), self.hours.closed
        )
        self._health.report_progress()
        if again_s is not None:
            self.later(again_s, Round())
        if receipt is not None:
            self._deliver(receipt)

    def _deliver(self, receipt: AssignReceipt) -> int:
        self.state = self.state.assigned(receipt)
        return self.delivery.deliver(receipt)

    def polled(self, epoch: Epoch, seen: LeaderPoll, polled_s: float) -> None:
        """Request a round if a poll found jobs, or else bring the dispatch rules up to date."""
        self._polled_s, self.due_at_s = polled_s, polled_s + seen.due_s
        self._sessions, ready = seen.sessions, seen.ready
        if ready and self.hours.closed and self.state.idle:  # they may all be of closed queues
            survey = self._survey(epoch)
            ready = bool(survey.ready or survey.isolated)
        has_work = ready or not seen.due_s or (seen.unroutable and self._rerouter.due(self.now()))
        if has_work and self.state.waits:
            self.state = self.state.woken()
            self.tell(DISPATCHER, Round())
        elif self.rests():
            trusted = self._eligible(Survey(seen.sessions, {}))
            self.state = self.state.surveyed(trusted)
            if self._current_rules() != self._rules:
                self._wait(epoch)

    def check_outliers(self, epoch: Epoch) -> float:
        """Judge the pools, drop the rules if the verdict changed, and return the seconds until the next check."""
        before = set(self._outliers.held)
        try:
            return self._outliers.check(epoch, self._sessions)
        finally:
            if set(self._outliers.held) != before:
                self._drop_rules()
                self.tell(DISPATCHER, Round())

    def read_hours(self, epoch: Epoch) -> float:
        """Read the opening hours, drop the rules if they changed, and return the seconds until the next read."""
        self.hours.read(epoch)
        self._health.report_progress()
        if self.hours.changed:
            self._drop_rules()
            self.tell(DISPATCHER, Round())
            if self._has_direct_dispatch:
                self.assigner.assign(epoch, Plan())  # withdraws the direct dispatch rules
            self.hours.changed = False
        return self.hours.again_s()
