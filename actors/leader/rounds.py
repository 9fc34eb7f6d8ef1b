"""The leader's round, which admits and assigns jobs. The Dispatcher decides when one runs.

`Rounds._run` is the round. Its stages return to it, and one without work asks the store nothing:

| stage | what it does | decided in |
|---|---|---|
| read | surveys the pools and ready jobs, and reads the change feed | |
| advance workflows | wakes sleeping jobs, and starts the next steps of workflows | `core/workflows`, `core/durable` |
| update holders | frees the keys of jobs that have ended or must wait | `core/limits/job_changes.py` |
| admit | lets jobs with keys or tenants become ready | `core/limits/admitter.py` |
| place | chooses the pools, and whether the leader waits | `core/leader/placement.py`, `dispatch.py` |
| write | stores all that in one fenced operation | |
| deliver | hands this node's jobs to its Workers; the store notifies the other nodes | |

There is one shortcut. A leader that waits has dispatch rules, which send a new job to the least loaded pool with a free
slot (`core/leader/dispatch_rules.py`). The push applies them if it can, and otherwise `Rounds.assign_new_jobs`.

Two kinds of upkeep write by themselves while a round reads: delayed jobs become ready (`_promote`), and jobs that a
node did not know go to one that does (`_reroute`).
"""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER, Actor, Component
from callboard.actors.leader.assigner import Assigner
from callboard.actors.leader.circuit_breakers import CircuitBreakers
from callboard.actors.leader.delivery import Delivery
from callboard.actors.leader.followers import Followers
from callboard.actors.leader.opening_hours import KnownHours
from callboard.actors.leader.outliers import OutlierDetector
from callboard.actors.leader.session_cache import SessionCache
from callboard.actors.leader.unroutable import Rerouter
from callboard.actors.leader.workflows import Flows
from callboard.core.leader import assignment, outliers
from callboard.core.leader.dispatch import Conditions, Dispatch, NextAction
from callboard.core.leader.placement import place
from callboard.core.leader.round_writes import RoundWrite
from callboard.core.messages import (
    FlowsDue,
    Freed,
    Round,
)
from callboard.core.records import (
    Arrival,
    AssignReceipt,
    Epoch,
    LeaderPoll,
    LeaderWait,
    Plan,
    SessionView,
    Survey,
)
from callboard.core.scheduling.opening_hours import without_closed

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from callboard.actors.leader.failure_detector import FailureDetector
    from callboard.actors.leader.leadership import LeaderHealth
    from callboard.actors.leader.workflows import FeedRound

POLL_GAP_S: Final = 0.01
"""Minimum interval between checks for due jobs, however many notifications arrive."""
_PUT_OFF_ROUNDS_MAX: Final = 1
"""Rounds in a row that leave free slots empty for keys' next jobs. Ready jobs must not wait for a stream of retries."""
_NO_PLAN: Final = Plan(wait=LeaderWait.KEEP)


class Rounds(Component):
    """The leader's rounds, and its state between them. Store errors propagate.

    Attributes:
        state: Whether the leader waits, and for what.
        due_at_s: The time at which the next delayed job is due.
        tried_until_s: The time up to which a round has tried to make due jobs ready, in vain or not.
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
        self._health = health
        self._detector = detector
        self._may_assign = may_assign
        self._poll_again = poll_again
        self._reroute_s = reroute_s

        self.session_cache = SessionCache(parts.store)
        self.hours = KnownHours(parts)
        self.assigner = Assigner(parts)
        self.delivery = Delivery(actor)
        self.followers = Followers(parts)
        self._flows = Flows(parts)
        self._rerouter = Rerouter(parts, reroute_s, self.assigner)
        self._outliers = OutlierDetector(parts)
        self._breakers = CircuitBreakers(parts)

        self.state = Dispatch()
        self._credits = assignment.Credits()
        self._sessions: tuple[SessionView, ...] = ()  # all live ones, even those that get no jobs
        self.due_at_s = 0.0
        self.tried_until_s = 0.0
        self._polled_s = 0.0
        self._assigned_s = -math.inf
        self._put_off_rounds = 0

    def begin(self) -> None:
        """Discard the state of the previous term."""
        self.session_cache.begin()
        self.hours.until_s = -math.inf
        self.followers.is_pending = True
        self._flows.begin()
        self._rerouter = Rerouter(self.parts, self._reroute_s, self.assigner)
        self._outliers = OutlierDetector(self.parts)
        self._breakers = CircuitBreakers(self.parts)
        self.state = Dispatch()
        self._credits = assignment.Credits()
        self.due_at_s = 0.0

    # The round

    def full_round(self, epoch: Epoch) -> None:
        """Run a round because jobs may be ready or due, or slots free."""
        if self._run(epoch, for_feed=False):
            self.later(self._flows.next_s, FlowsDue())
        self._health.back()
        self._health.report_progress()

    def process_feed(self, epoch: Epoch) -> float:
        """Run a round because the change feed may have items, and return the seconds until the next."""
        if self._flows.is_due(epoch):
            self._run(epoch, for_feed=True)
        return self._flows.next_s

    def defer_completions_s(self) -> float:
        """Return for how long completions may stay in the change feed before `process_feed` is called."""
        return self._flows.defer_completions_s()

    def _run(self, epoch: Epoch, *, for_feed: bool) -> bool:
        """Run one round, and return whether it has processed the change feed."""
        survey, feed = self._read_for_feed(epoch) if for_feed else self._read_for_jobs(epoch)
        write = RoundWrite()
        if feed is not None:
            if feed.has_followers:  # first, since this round may start their holders
                self.followers.settle(epoch)
            feed.advance_workflows(self.assigner.most)
            feed.update_holders(survey)
            later_survey = self._admit(epoch, feed, survey)
            write = feed.writer.pending
            if survey is not None and self._must_put_off_placement():
                self._put_off_rounds += 1
                self._run_again()
                survey = None
            else:
                self._put_off_rounds = 0
                survey = survey or self._survey_for_admitted(epoch, write, later_survey)
        plan = self._place(survey, write)._replace(changes=write.changes)
        conditions = self._conditions()  # the write changes the size of the next plan
        receipt = self._write(epoch, plan)
        self._deliver(receipt, write)

        self._follow_up(epoch, plan, receipt, conditions)
        if feed is not None:
            if feed.writer.ready or write.leaves_jobs(receipt, is_surveyed=survey is not None):
                self._run_again()
            self._flows.finish(feed, receipt.written)
        return feed is not None

    # Read. The change feed is read after the survey, so it has the end of each key holder whose slot is free there.

    def _read_for_jobs(self, epoch: Epoch) -> tuple[Survey | None, FeedRound | None]:
        """Survey the store. Read the change feed too if a waiting job may be next for a free slot."""
        self._promote(epoch)
        survey = self._survey(epoch)
        if not self._may_assign():
            return None, None
        self._reroute(epoch, survey)
        if not self._flows.admission.competes_in(survey):
            return survey, None
        return survey, self._flows.read(epoch, self.assigner.most, may_wait=False, is_idle=self.state.rests)

    def _read_for_feed(self, epoch: Epoch) -> tuple[Survey | None, FeedRound | None]:
        """Read the change feed. Survey the store first if waiting jobs have lately competed with ready ones."""
        admission = self._flows.admission
        survey = None
        if admission.has_backlog:
            survey = self._survey(epoch)
            admission.update_backlog(survey)
        may_wait = not admission.has_backlog
        return survey, self._flows.read(epoch, self.assigner.most, may_wait=may_wait, is_idle=self.state.rests)

    def _survey(self, epoch: Epoch) -> Survey:
        """Read the pools that may get jobs, and the ready counts of the open queues."""
        survey = self.session_cache.read(epoch, self.assigner.most, counters=self._detector.doubts)
        self._health.report_progress()
        if self.now() >= self.hours.until_s:
            self.read_hours(epoch)
        survey = without_closed(survey, self.hours.closed)
        self._sessions = survey.sessions
        self.state = self.state.surveyed(self._without_unfit_pools(survey))
        return self.state.seen

    def _without_unfit_pools(self, survey: Survey) -> Survey:
        """Return a survey without the pools of silent nodes, and without those whose jobs keep failing."""
        return outliers.without(self._detector.trusted(survey), self._outliers.held)

    def _promote(self, epoch: Epoch) -> None:
        """Make the delayed jobs ready that are due, if there may be any."""
        now_s = self.now()
        config = self.parts.config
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
        if not next_s and not promoted.moved:  # a transaction has locked them, perhaps for long
            self.tried_until_s = self.due_at_s
        self._poll_again()

    # Admit

    def _admit(self, epoch: Epoch, feed: FeedRound, survey: Survey | None) -> Survey | None:
        """Admit waiting jobs. If that needs a survey and the round has none, take one and return it."""
        later_survey = self._survey(epoch) if survey is None and feed.needs_survey else None
        feed.admit(survey or later_survey)
        return later_survey

    # Place

    def _must_put_off_placement(self) -> bool:
        """Return whether the free slots are kept for the next round.

        Keys of jobs that must wait are released by a write of their own. The jobs that get those keys in the next round
        may rank before the ready ones.
        """
        return self._flows.admission.has_only_released and self._put_off_rounds < _PUT_OFF_ROUNDS_MAX

    def _survey_for_admitted(self, epoch: Epoch, write: RoundWrite, later_survey: Survey | None) -> Survey | None:
        """Return a survey for a round that began without one, or None to leave its jobs to the rules."""
        # A survey from after the feed may show slots whose keys are not released yet, so only admitted jobs justify it.
        if not write.admitted:
            return None
        if later_survey is None and self._plan_by_rules(write).empty:
            return self._survey(epoch)
        return later_survey

    def _place(self, survey: Survey | None, write: RoundWrite) -> Plan:
        """Plan the assignments for the time after a write's changes. Without a survey, only the rules can."""
        plan = self._plan_by_rules(write) if survey is None else self._plan_by_survey(survey, write)
        # These come last, since the term may have ended, or a queue closed, during any call to the store.
        if not self._may_assign():
            self.state = self.state.woken()
            return _NO_PLAN
        if plan != _NO_PLAN and self.now() >= self.hours.until_s:
            self.later(POLL_GAP_S, Round())
            return _NO_PLAN
        return plan

    def _plan_by_rules(self, write: RoundWrite) -> Plan:
        """Return the plan for a few jobs that become ready while no other is. It is empty if they need a survey."""
        if not self.state.rests or write.needs_survey or self._outliers.steers():
            return _NO_PLAN
        queues = self.state.rules if write.readies_others else sorted({job.queue for job in write.admitted})
        return self.state.plan_by_rules(queues, self.assigner.most)

    def _plan_by_survey(self, survey: Survey, write: RoundWrite) -> Plan:
        constraints = self._flows.admission.constraints(survey, write.admitted)
        if write.admitted:
            ready = Counter(survey.ready) + Counter(job.queue for job in write.admitted)
            survey = without_closed(survey._replace(ready=ready), self.hours.closed)
        steers = self._outliers.steers()  # a trial or a retry is due
        if steers:
            with_outliers = self._detector.trusted(survey._replace(sessions=self._sessions))
            constraints = self._outliers.with_trials_and_retries(constraints, with_outliers, self._credits.turns.closed)
        plan, self._credits = place(survey, constraints, self._credits, max_batch=self.assigner.most, now_s=self.now())
        if steers:
            self._outliers.planned(constraints, plan)
        if not plan.empty:
            self._assigned_s = self.now()
        return self.state.with_wait(plan, survey.ready, self._conditions())

    def _conditions(self) -> Conditions:
        return Conditions(
            most=self.assigner.most,
            own=self.delivery.session,
            closed=self.hours.closed,
            # A queue may close while the leader waits, and any job of an outlier's queue may be its next trial.
            without_rules=self._outliers.queues.union(self.hours.queues),
            has_just_assigned=self.now() < self._assigned_s + self.parts.config.due_poll_s,
        )

    # Write and deliver

    def _write(self, epoch: Epoch, plan: Plan) -> AssignReceipt:
        if plan.empty and plan.wait is LeaderWait.KEEP and not plan.changes:
            return AssignReceipt({})
        state = self.state
        # Without an answer it stays so, and the next poll runs a round: no notification announces the write's jobs.
        self.state = state.woken()
        if plan.empty and plan.wait is LeaderWait.KEEP:
            receipt = AssignReceipt({}, written=self.parts.store.apply_changes(plan.changes, epoch))
        else:
            receipt = self.assigner.assign(epoch, plan, self.delivery.session)
        self.state = state.after(plan, receipt)
        return receipt

    def _deliver(self, receipt: AssignReceipt, write: RoundWrite) -> None:
        self._flows.admission.placed(receipt.placed)
        self.delivery.deliver(receipt, write.permits if all(receipt.written.done) else ())

    def _follow_up(self, epoch: Epoch, plan: Plan, receipt: AssignReceipt, conditions: Conditions) -> None:
        """Ask for another round if this one has left work of which no notification will tell."""
        if conditions.closed and plan.backlogged == conditions.closed and not receipt.idle:
            receipt = receipt._replace(idle=not self._survey(epoch).ready)  # the store counts closed queues' jobs too
            if self.state.waits:
                self.state = self.state.after(plan, receipt)
        match self.state.next_action(plan, receipt, conditions):
            case NextAction.ROUND:
                self._run_again()
            case NextAction.ROUND_SOON:
                self.later(POLL_GAP_S, Round())
            case NextAction.SURVEY:
                self.tell(DISPATCHER, Freed())
            case NextAction.NOTHING:
                pass

    def _run_again(self) -> None:
        self.state = self.state.woken()
        self.tell(DISPATCHER, Round())

    # The shortcut

    def assign_new_jobs(self, epoch: Epoch) -> None:
        """Answer a notification: assign by the dispatch rules, and run a full round only if they leave jobs."""
        arrivals = self.parts.store.arrivals()
        before = self.state
        self.state = before.woken()  # it stays so after an error, and the next poll runs a round
        if arrivals is None:
            # Unless the leader was idle, this may announce room for older jobs, which share it by their weights.
            is_done = before.rests and self._assign_by_rules(epoch, before.rules)
        else:
            queues = [arrival.queue for arrival in arrivals]
            is_done = before.waits and (not arrivals or self._assign_by_rules(epoch, queues, arrivals))
        if is_done:
            self.state = before
        else:
            self.full_round(epoch)

    def _assign_by_rules(self, epoch: Epoch, queues: Collection[str], arrivals: tuple[Arrival, ...] = ()) -> bool:
        """Return True if the rules have assigned all new jobs of these queues, and the leader waits again."""
        plan = self.state.plan_by_rules(queues, self.assigner.most)
        if plan.empty or self.now() >= self.hours.until_s or self._outliers.steers():
            return False
        wait = LeaderWait.KEEP if arrivals else LeaderWait.BEGIN  # any other notification has ended the wait
        receipt = self.assigner.assign(epoch, plan._replace(arrivals=arrivals, wait=wait), self.delivery.session)
        self._deliver(receipt, RoundWrite())
        self._health.back()
        self._health.report_progress()
        # A notification that neither named nor brought a job was about something else, such as an isolated job.
        return receipt.idle and bool(receipt.assigned or arrivals)

    # Periodic work

    def rests(self) -> bool:
        """Return whether the leader waits for a notification, with no job ready or due."""
        return self.state.rests and self.now() < self.due_at_s

    def next_check_s(self) -> float:
        """Return the seconds until the next check for due jobs, or infinity if that is left to the poll."""
        if (due_s := self.due_at_s - self.now()) > 0:
            return due_s
        return POLL_GAP_S if self.due_at_s > self.tried_until_s else math.inf  # it may have come due during a round

    def due_soon(self) -> None:
        """Bring the next check for due jobs forward, as far as its rate allows."""
        self.due_at_s = min(self.due_at_s, max(self.now(), self._polled_s + POLL_GAP_S))

    def _reroute(self, epoch: Epoch, survey: Survey) -> None:
        """Now and then, assign the jobs that a node did not know to nodes that do. Those nodes fetch them."""
        if not self._rerouter.due(self.now()):
            return
        survey = survey._replace(sessions=self._sessions)
        trusted = self._flows.admission.without_prefetched(self._detector.trusted(survey))
        shared = tuple(view._replace(isolating=False) for view in trusted.sessions)  # `closed` covers isolation
        receipt, again_s = self._rerouter.assign(
            epoch, survey, trusted._replace(sessions=shared), self._credits.turns.closed, self.now(), self.hours.closed
        )
        self._health.report_progress()
        if again_s is not None:
            self.later(again_s, Round())
        if receipt is not None:
            self.delivery.deliver(receipt)

    def polled(self, epoch: Epoch, seen: LeaderPoll, polled_s: float) -> None:
        """Request a round if a poll found jobs, or if the pools have changed since the dispatch rules were made."""
        self._polled_s = polled_s
        self.due_at_s = polled_s + seen.due_s
        self._sessions = seen.sessions
        ready = seen.ready
        if ready and self.hours.closed and self.state.idle:  # they may all be of closed queues
            survey = self._survey(epoch)
            ready = bool(survey.ready or survey.isolated)
        has_work = ready or not seen.due_s or (seen.unroutable and self._rerouter.due(self.now()))
        if has_work and self.state.waits:
            self._run_again()
        elif self.rests():
            self._sessions = seen.sessions  # the survey above may have replaced them
            self.state = self.state.surveyed(self._without_unfit_pools(Survey(seen.sessions, {})))
            if self.state.with_wait(_NO_PLAN, {}, self._conditions()).wait is LeaderWait.BEGIN:
                self._run_again()

    def check_outliers(self, epoch: Epoch) -> float:
        """Judge the pools, renew the rules if the verdict changed, and return the seconds until the next check."""
        before = set(self._outliers.held)
        try:
            return self._outliers.check(epoch, self._sessions)
        finally:
            if set(self._outliers.held) != before:
                self._run_again()

    def check_breakers(self, epoch: Epoch) -> float:
        """Open and close the circuit breakers, and return the seconds until the next check."""
        return self._breakers.check(epoch, self._sessions, self.hours.closed)

    def read_hours(self, epoch: Epoch) -> float:
        """Read the opening hours, drop the rules if they changed, and return the seconds until the next read."""
        self.hours.read(epoch)
        self._health.report_progress()
        if self.hours.changed:
            self._run_again()
            if self.parts.store.characteristics.direct_dispatch:
                self.assigner.assign(epoch, Plan(wait=LeaderWait.BEGIN))  # without rules, so no push assigns
            self.hours.changed = False
        return self.hours.again_s()
