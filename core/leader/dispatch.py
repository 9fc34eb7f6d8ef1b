"""The leader's state machine between dispatch rounds. `actors/leader/rounds.py` runs it.

A round reads the ready counts and assigns jobs. If nothing was assigned, the leader waits, and the store notifies it
when that may have changed (`LeaderStore.assign`). Jobs of closed queues don't count as ready.

| event | from | to |
|---|---|---|
| a full round assigned jobs | any | BUSY |
| a full round assigned a few jobs, and the store reports that the wait goes on | any | IDLE or BLOCKED |
| a plan with changes assigned all jobs that they made ready | IDLE | IDLE |
| dispatch rules assigned all new jobs | IDLE or BLOCKED | the same |
| none were assigned, and jobs are ready | any | BLOCKED |
| none were assigned, and none is ready | any | IDLE |
| woken by any other notification, a poll, due jobs, an ended session, a new term or a queue opening | any | BUSY |
"""

from __future__ import annotations

from collections import Counter
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import Survey

if TYPE_CHECKING:
    from callboard.core.records import AssignReceipt, Plan, SessionId

FEW_JOBS: Final = 32
"""A round of more jobs ends the wait, so that the next one follows at once and the nodes send no notifications."""


class Phase(Enum):
    """The dispatch phase, which determines the notifications that the store sends."""

    BUSY = "jobs may be ready, and the store sends no notification"
    BLOCKED = "no pool can take the ready jobs; the store notifies of free capacity and of other queues' jobs"
    IDLE = "no job is ready; the store notifies of the first one"


class NextAction(Enum):
    """The action that follows a round."""

    WAIT = "ask the store for a notification"
    ROUND = "another round, at once"
    NOTHING = "wait for the next message"


class Dispatch(NamedTuple):
    """The dispatch state. Transitions return the next state, and must be cheap: each round makes several.

    Attributes:
        seen: The last survey, restricted to sessions that may receive jobs.
    """

    phase: Phase = Phase.BUSY
    seen: Survey = Survey((), {})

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
        return Dispatch(Phase.BUSY, self.seen)

    def surveyed(self, seen: Survey) -> Dispatch:
        """Record a new survey of the sessions."""
        return Dispatch(self.phase, seen)

    def assigned(self, receipt: AssignReceipt) -> Dispatch:
        """Record the store's receipt for a full round's plan, which may have been empty."""
        if any(receipt.assigned.values()):
            return self.woken()
        return Dispatch(Phase.IDLE if receipt.idle else Phase.BLOCKED, self.seen)

    def still_waiting(self, backlogged: frozenset[str]) -> Dispatch:
        """Record that the wait has outlasted a round, which has left jobs in these queues."""
        return Dispatch(Phase.BLOCKED if backlogged else Phase.IDLE, self.seen)

    # Decisions

    def left_by(self, plan: Plan, *, most: int, own: SessionId | None) -> frozenset[str] | None:
        """Return the queues in which a plan leaves jobs, or None if the wait should not outlast its round."""
        if plan.jobs > FEW_JOBS or plan.jobs >= most or self.seen.isolated:
            return None
        left = Counter(self.seen.ready)
        for assignment in plan.assignments:
            left[assignment.queue] -= assignment.jobs
        backlogged = frozenset(+left)
        return None if backlogged and self.hears_of_room(own) else backlogged

    def after_plan(self, *, planned: int, given: int, ready: int, most: int, own: SessionId | None) -> NextAction:
        """Return the next action after `given` jobs were assigned; `most` caps both survey and plan."""
        if given == ready < most:
            return NextAction.WAIT  # all surveyed jobs are assigned, and the store detects newer ones
        if not given:
            return NextAction.NOTHING
        pools_are_full = planned <= given < most and not self.seen.isolated
        if pools_are_full and self.hears_of_room(own):
            return NextAction.NOTHING
        return NextAction.ROUND

    def after_changes(self, *, given: int, ready: int) -> NextAction:
        """Return the next action after a plan with changes. A wait goes on if no job was left ready."""
        return NextAction.NOTHING if self.rests and given == ready else NextAction.ROUND
