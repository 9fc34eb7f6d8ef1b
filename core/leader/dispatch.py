"""The leader's state machine between dispatch rounds. `actors/leader/rounds.py` runs it.

Each plan says whether the leader waits afterwards. While it does, the store notifies it when another round may assign
something (`LeaderStore.assign`). Jobs of closed queues don't count as ready.

| the round leaves | the wait | the phase |
|---|---|---|
| no ready job | begins | IDLE |
| a backlog, after assigning a few jobs or none | begins | BLOCKED |
| a backlog, after assigning many jobs or on the only node | ends | BUSY |
| what the current wait was begun for | is kept | the same |

A notification that the dispatch rules don't settle makes the leader BUSY, as do a poll, due jobs, an ended session, a
new term and a queue's opening.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.leader.dispatch_rules import (
    JOBS_MAX,
    SEARCHED_QUEUES_MAX,
    by_queue,
    dispatch_rules,
    sharing_pools_with,
)
from callboard.core.records import LeaderWait, Plan, Survey

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from callboard.core.records import AssignReceipt, DirectDispatch, SessionId

FEW_JOBS: Final = 32
"""A round of more jobs ends the wait, so that the next one follows at once and the nodes send no notifications."""


class Phase(Enum):
    """The dispatch phase, which determines the notifications that the store sends."""

    BUSY = "jobs may be ready, and the store sends no notification"
    BLOCKED = "no pool can take the ready jobs; the store notifies of free capacity and of other queues' jobs"
    IDLE = "no job is ready; the store notifies of the first one"


class NextAction(Enum):
    """The action that follows a round."""

    ROUND = "another round, at once"
    ROUND_SOON = "another round after a moment, since the store has refused all jobs of this one"
    SURVEY = "a look for slots that became free before the wait began, which has notified nobody"
    NOTHING = "wait for the next message"


class Conditions(NamedTuple):
    """What a round's wait depends on, apart from its survey and plan.

    Attributes:
        most: The most jobs that a survey counts in a queue, and that a plan assigns.
        own: The session of the leader's node.
        closed: The queues outside their opening hours. The store takes their jobs for a backlog.
        without_rules: The queues that need a round for each job.
        has_just_assigned: A round has assigned jobs since the last poll was due.
    """

    most: int
    own: SessionId | None = None
    closed: frozenset[str] = frozenset()
    without_rules: frozenset[str] = frozenset()
    has_just_assigned: bool = False


class Dispatch(NamedTuple):
    """The dispatch state. Transitions return the next state, and must be cheap: each round makes several.

    Attributes:
        seen: The last survey, restricted to sessions that may receive jobs.
        rules: The dispatch rules of the last wait, by queue.
        backlogged: The queues in which the last wait has left jobs.
    """

    phase: Phase = Phase.BUSY
    seen: Survey = Survey((), {})
    rules: Mapping[str, list[DirectDispatch]] = MappingProxyType({})
    backlogged: frozenset[str] = frozenset()

    # Queries

    @property
    def waits(self) -> bool:
        """True if the leader has asked the store for a notification."""
        return self.phase is Phase.IDLE or self.phase is Phase.BLOCKED

    @property
    def idle(self) -> bool:
        """True if the leader waits for a first job, so freed capacity is irrelevant."""
        return self.phase is Phase.IDLE

    @property
    def rests(self) -> bool:
        """True if no round is needed until a notification. An isolated job needs rounds, as a node may empty."""
        return self.phase is Phase.IDLE and not self.seen.isolated

    def hears_of_room(self, own: SessionId | None) -> bool:
        """Return whether all pools are on the leader's node, whose Workers tell it when they have room again."""
        return all(view.session == own for view in self.seen.sessions)

    # Transitions

    def woken(self) -> Dispatch:
        """Stop waiting, because there may be jobs to assign."""
        return Dispatch(Phase.BUSY, self.seen, self.rules, self.backlogged)

    def surveyed(self, seen: Survey) -> Dispatch:
        """Record a new survey of the sessions."""
        return Dispatch(self.phase, seen, self.rules, self.backlogged)

    def after(self, plan: Plan, receipt: AssignReceipt) -> Dispatch:
        """Record what a round's plan has done to the wait."""
        if plan.wait is LeaderWait.KEEP:
            return self
        if plan.wait is LeaderWait.END:
            return self.woken()
        phase = Phase.IDLE if receipt.idle else Phase.BLOCKED
        return Dispatch(phase, self.seen, by_queue(plan.dispatch_rules), plan.backlogged or frozenset())

    # Decisions

    def plan_by_rules(self, queues: Collection[str], most: int) -> Plan:
        """Return the plan that fills free slots from these queues. It is empty if they need a survey."""
        if not 0 < len(queues) <= SEARCHED_QUEUES_MAX or any(queue not in self.rules for queue in queues):
            return Plan(wait=LeaderWait.KEEP)
        rules = tuple(rule for queue in queues for rule in self.rules[queue])
        return Plan(dispatch_rules=rules, by_rules=min(JOBS_MAX, most), wait=LeaderWait.KEEP)

    def with_wait(self, plan: Plan, ready: Mapping[str, int], conditions: Conditions) -> Plan:
        """Add to a plan for these `ready` jobs whether the leader waits afterwards, and with which rules."""
        left = frozenset(Counter(ready) - plan.jobs_by_queue())
        needs_no_notification = bool(left) and self.hears_of_room(conditions.own)
        is_busy = self._may_assign_more(plan, conditions) or (bool(left) and plan.jobs > FEW_JOBS)
        if not plan.empty and (needs_no_notification or is_busy):
            return plan._replace(wait=LeaderWait.END)
        if needs_no_notification and conditions.has_just_assigned and not self.idle:
            # A wait would cost two writes, and end at once. A later poll begins it, if no job ends. Only an idle leader
            # can't stay as it is, since it ignores free slots.
            return plan._replace(wait=LeaderWait.KEEP)

        excluded = conditions.without_rules | sharing_pools_with(self.seen, left)
        rules = dispatch_rules(self.seen, conditions.own, excluded)
        backlogged = left | conditions.closed
        if self.waits and backlogged == self.backlogged and by_queue(rules) == self.rules:
            # If the store has ended this wait, its notification is on the way.
            return plan._replace(wait=LeaderWait.KEEP)
        return plan._replace(wait=LeaderWait.BEGIN, dispatch_rules=rules, backlogged=backlogged)

    def _may_assign_more(self, plan: Plan, conditions: Conditions) -> bool:
        """Return whether another round might find both jobs and room, although nothing has changed."""
        return plan.jobs >= conditions.most or bool(self.seen.isolated)

    def next_action(self, plan: Plan, receipt: AssignReceipt, conditions: Conditions) -> NextAction:
        """Return what follows a round."""
        assigned = sum(receipt.assigned.values())
        if assigned < plan.jobs and not plan.by_rules:
            return NextAction.ROUND if assigned or plan.changes else NextAction.ROUND_SOON
        if plan.wait is LeaderWait.END:
            awaits_workers = self.hears_of_room(conditions.own) and not self._may_assign_more(plan, conditions)
            return NextAction.NOTHING if awaits_workers else NextAction.ROUND
        if plan.wait is LeaderWait.KEEP or receipt.idle:
            return NextAction.NOTHING
        if plan.backlogged == conditions.closed:
            return NextAction.ROUND  # jobs have come since the survey
        # Long after the last assignment, this was a poll's round, and the leader has been waiting all along.
        may_miss_slots = conditions.has_just_assigned and not (
            receipt.still_waits or self.hears_of_room(conditions.own)
        )
        return NextAction.SURVEY if may_miss_slots else NextAction.NOTHING
