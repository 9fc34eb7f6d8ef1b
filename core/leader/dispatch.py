"""The leader's state machine between dispatch rounds. `actors/leader/rounds.py` runs it.

A round reads the ready counts and assigns jobs. If nothing was assigned, the leader waits, and the store notifies it
when that may have changed (`LeaderStore.assign`). Jobs of closed queues don't count as ready.

| event | from | to |
|---|---|---|
| jobs were assigned | any | BUSY |
| a plan with changes assigned all jobs that they made ready | IDLE | IDLE |
| none were assigned, and jobs are ready | any | BLOCKED |
| none were assigned, and none is ready | any | IDLE |
| woken by a notification, a poll, due jobs, an ended session, a new term or a queue opening | BLOCKED | BUSY |
| the same | IDLE | WOKEN |
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.leader.direct_dispatch import eager_plan
from callboard.core.records import Plan, Survey

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.core.records import AssignReceipt, SessionId

_NOTHING: Final = Plan()


class Phase(Enum):
    """The dispatch phase, which determines the notifications that the store sends."""

    BUSY = "jobs may be ready, and the store sends no notification"
    BLOCKED = "no pool can take the ready jobs; the store notifies of free capacity and of other queues' jobs"
    IDLE = "no job is ready; the store notifies of the first one"
    WOKEN = "it was idle, and jobs may have come: the eager plan may be applied before a survey"


class NextAction(Enum):
    """The action that follows a round."""

    WAIT = "ask the store for a notification"
    ROUND = "another round, at once"
    NOTHING = "wait for the next message"


class Dispatch(NamedTuple):
    """The dispatch state. Transitions return the next state, and must be cheap: each round makes several.

    Attributes:
        seen: The last survey, restricted to sessions that may receive jobs.
        single_node: This is the only live node. Its Workers report free capacity directly, so the store need not.
        ahead: The eager plan (`core/leader/direct_dispatch.py`) for the next notification.
    """

    phase: Phase = Phase.BUSY
    seen: Survey = Survey((), {})
    single_node: bool = False
    ahead: Plan = _NOTHING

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

    def presumed(self) -> Survey | None:
        """Return a survey that needs no read, if this is an idle, single node. The store checks its capacity."""
        if not (self.rests and self.single_node):
            return None
        return Survey(
            tuple(
                view._replace(pools=tuple(pool._replace(held=0) for pool in view.pools)) for view in self.seen.sessions
            ),
            {},
        )

    # Transitions

    def begun(self) -> Dispatch:
        """Reset for a new term or changed opening hours: expect no notification, and drop the eager plan."""
        return self.woken().with_ahead(_NOTHING)

    def woken(self) -> Dispatch:
        """Stop waiting, because there may be jobs to assign."""
        if not self.waits:
            return self
        return Dispatch(Phase.WOKEN if self.idle else Phase.BUSY, self.seen, self.single_node, self.ahead)

    def surveyed(self, seen: Survey, *, single_node: bool) -> Dispatch:
        """Record a new survey of the sessions."""
        return Dispatch(self.phase, seen, single_node, self.ahead)

    def assigned(self, receipt: AssignReceipt) -> Dispatch:
        """Record the store's receipt for a plan, which may have been empty."""
        phase = Phase.BUSY if any(receipt.assigned.values()) else Phase.IDLE if receipt.idle else Phase.BLOCKED
        return self if phase is self.phase else Dispatch(phase, self.seen, self.single_node, self.ahead)

    def prepared(self, own: SessionId | None, but: Collection[str] = ()) -> Dispatch:
        """Prepare an idle leader's eager plan, for all queues except those in `but`."""
        return self.with_ahead(eager_plan(self.seen, own, but=but)) if self.idle else self

    def with_ahead(self, plan: Plan) -> Dispatch:
        """Set the eager plan."""
        return self if plan is self.ahead else Dispatch(self.phase, self.seen, self.single_node, plan)

    def take_ahead(self) -> tuple[Dispatch, Plan]:
        """Consume the eager plan. It is empty unless the leader was idle, since older jobs must go first."""
        was_idle = self.phase is Phase.WOKEN or self.phase is Phase.IDLE
        return self.with_ahead(_NOTHING), self.ahead if was_idle else _NOTHING

    # Decisions

    def after_no_plan(self, ready: int) -> NextAction:
        """Return the next action when none of the `ready` jobs can be assigned."""
        return NextAction.NOTHING if self.waits or (self.single_node and ready) else NextAction.WAIT

    def after_plan(self, *, planned: int, given: int, ready: int, most: int) -> NextAction:
        """Return the next action after `given` jobs were assigned; `most` caps both survey and plan."""
        if given == ready < most:
            return NextAction.WAIT  # all surveyed jobs are assigned, and the store detects newer ones
        if given and (not self.single_node or given >= most or given < planned or self.seen.isolated):
            return NextAction.ROUND
        return NextAction.NOTHING

    def after_changes(self, *, given: int, ready: int) -> NextAction:
        """Return the next action after a plan with changes. A wait goes on if no job was left ready."""
        return NextAction.NOTHING if self.rests and given == ready else NextAction.ROUND

    def after_ahead(self, *, planned: int, given: int) -> NextAction:
        """Return the next action after the eager plan. If a lone leader had capacity left, no jobs remain."""
        return NextAction.WAIT if self.single_node and 0 < given < planned else NextAction.ROUND
