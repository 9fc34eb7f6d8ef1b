"""What a leader is about between two rounds: a state machine. `actors/dispatcher.py` carries it out.

A round reads what is ready and gives it away. After an assign that gave nothing, the store rings the leader when that
may have changed (`LeaderStore.assign`): the leader waits. Jobs of closed queues don't count as ready.

| event | from | to |
|---|---|---|
| an assign gave jobs | any | BUSY |
| an assign gave none, and jobs are ready | any | BLOCKED |
| an assign gave none, and none is ready | any | IDLE |
| woken: a ring, a poll, jobs that came due, a session that ended, a new term, a queue that opens | BLOCKED | BUSY |
| the same | IDLE | WOKEN |
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.leader.eager_assign import head_start
from callboard.core.records import Plan, Survey

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.core.records import AssignReceipt, SessionId

_NOTHING: Final = Plan()


class Phase(Enum):
    """Whether the store will ring, and what for."""

    BUSY = "jobs may be ready, and the store rings for none"
    BLOCKED = "jobs are ready that nobody can take; the store rings for room, and for jobs of other queues"
    IDLE = "no job is ready; the store rings for the first one"
    WOKEN = "it was idle, and jobs may have come: the head start may be given before any look"


class NextAction(Enum):
    """What follows a round."""

    WAIT = "have the store ring"
    ROUND = "another round, at once"
    NOTHING = "the next message tells"


class Dispatch(NamedTuple):
    """The state. A transition returns the next one, and is cheap: each round makes several.

    Attributes:
        seen: the last survey, of the sessions that may get something.
        lone: no other node lives. Its own Workers tell the leader of room, so it needs no ring for that.
        ahead: the head start (`core/leader/eager_assign.py`), for the next ring.
    """

    phase: Phase = Phase.BUSY
    seen: Survey = Survey((), {})
    lone: bool = False
    ahead: Plan = _NOTHING

    # What it means

    @property
    def waits(self) -> bool:
        """The store was told to ring."""
        return self.phase is Phase.IDLE or self.phase is Phase.BLOCKED

    @property
    def idle(self) -> bool:
        """It waits for the first job: room that comes free is nothing to it."""
        return self.phase is Phase.IDLE

    @property
    def rests(self) -> bool:
        """It needs no rounds until it is rung. For a job that must run alone it does: a node may be empty by then."""
        return self.phase is Phase.IDLE and not self.seen.isolated

    # Transitions

    def begun(self) -> Dispatch:
        """A new term, or other opening hours: the store rings for nothing, and the head start is void."""
        return self.woken().with_ahead(_NOTHING)

    def woken(self) -> Dispatch:
        """There may be something to give."""
        if not self.waits:
            return self
        return Dispatch(Phase.WOKEN if self.idle else Phase.BUSY, self.seen, self.lone, self.ahead)

    def surveyed(self, seen: Survey, *, lone: bool) -> Dispatch:
        """The sessions were read."""
        return Dispatch(self.phase, seen, lone, self.ahead)

    def assigned(self, receipt: AssignReceipt) -> Dispatch:
        """The store has carried out a plan, which may have been empty."""
        phase = Phase.BUSY if any(receipt.assigned.values()) else Phase.IDLE if receipt.idle else Phase.BLOCKED
        return self if phase is self.phase else Dispatch(phase, self.seen, self.lone, self.ahead)

    def prepared(self, own: SessionId | None, but: Collection[str] = ()) -> Dispatch:
        """An idle leader decides now what it gives at the next ring, of all queues but these."""
        return self.with_ahead(head_start(self.seen, own, but=but)) if self.idle else self

    def with_ahead(self, plan: Plan) -> Dispatch:
        """This is the head start."""
        return self if plan is self.ahead else Dispatch(self.phase, self.seen, self.lone, plan)

    def take_ahead(self) -> tuple[Dispatch, Plan]:
        """Use up the head start. The plan is empty unless the leader was idle: older jobs would have to come first."""
        was_idle = self.phase is Phase.WOKEN or self.phase is Phase.IDLE
        return self.with_ahead(_NOTHING), self.ahead if was_idle else _NOTHING

    # Decisions

    def after_no_plan(self, ready: int) -> NextAction:
        """So many jobs are ready, and none can be given."""
        return NextAction.NOTHING if self.waits or (self.lone and ready) else NextAction.WAIT

    def after_plan(self, *, planned: int, given: int, ready: int, most: int) -> NextAction:
        """So many jobs were given, of those that were planned and ready; `most` is the limit of survey and plan."""
        if given == ready < most:
            return NextAction.WAIT  # nothing is left that the survey saw: what came since is seen by the store
        if given and (not self.lone or given >= most or given < planned or self.seen.isolated):
            return NextAction.ROUND
        return NextAction.NOTHING

    def after_ahead(self, *, planned: int, given: int) -> NextAction:
        """The head start gave so many. If a lone leader had room for more, these were all."""
        return NextAction.WAIT if self.lone and 0 < given < planned else NextAction.ROUND
