"""The order of a job's end: its children stop, they are undone, its compensations run, and its turn and id are free.

`decide` returns the next action from stored facts alone, so any leader can continue at any point.
"""

from __future__ import annotations

from enum import Enum, IntEnum, auto
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence


class Role(IntEnum):
    """A workflow's relation to the job whose end waits for it. The numbers are stored, so they never change."""

    BOUND = 0  # a child that ends with a job that does not complete
    DISCARDED = 1  # a child that ends now, such as the loser of a race
    FAILED = 2  # any other child, whose failure the job has seen
    COMPENSATIONS = 3  # the job's own


class Mark(Enum):
    """A stored fact about a saga."""

    SAVED = "saved"  # it has saved its key's state, and so counts as completed
    KEPT = "kept"  # it has completed, and its compensations are kept for its parent's end
    REVOKED = "revoked"  # it has completed, and is undone all the same
    DISCARDS = "discards"  # it has discarded children
    KEEPS_TURN = "turn"  # its serial key's turn passes only when it is undone
    REFUSED = "refused"  # it has failed without a deliberate error, so its end waits for an operator
    COMPENSATE_ON = "named"  # only deliberate errors undo it, and its last run has raised none


class Dependent(NamedTuple):
    """A workflow that a job's end waits for.

    Attributes:
        owner: That job's id.
        number: Its rank among the owner's children, by their start.
        undoes: Its completed jobs are undone, too.
        is_cancelled_always: It does not outlive an owner that completes either.
    """

    flow: str
    owner: str
    role: Role
    number: int = 0
    undoes: bool = False
    is_cancelled_always: bool = False

    @property
    def is_cancelled_by_owner(self) -> bool:
        """True if it does not outlive an owner that fails."""
        return self.role in (Role.BOUND, Role.DISCARDED)


class DependentState(NamedTuple):
    """The progress of such a workflow's end.

    Attributes:
        live: What has to be cancelled to stop it: the workflow or, if that is gone, its remaining jobs.
        started: Its jobs that have begun and not ended.
        is_open: The leader has yet to process its end.
        ending: Its jobs whose own end is not over.
        kept: Its completed jobs that can be undone, by step, in the workflow's order.
    """

    dependent: Dependent
    live: Sequence[str] = ()
    started: Sequence[str] = ()
    is_open: bool = False
    ending: Sequence[str] = ()
    kept: Sequence[Sequence[str]] = ()

    @property
    def is_busy(self) -> bool:
        """True if its owner has to wait."""
        if self.dependent.role is Role.FAILED and self.live:  # an operator has retried it
            return False
        return bool(self.live or self.started or self.is_open or self.ending)


class SagaFacts(NamedTuple):
    """The stored facts about a job that has compensations or dependents.

    Attributes:
        state: FORGOTTEN if its record is gone, or its id is another job's.
        returned: Its function has returned, and no other end was seen since.
        undo_begun: Something was undone, so a retry changes nothing.
        has_parent: A parent's end may still undo it.
        is_called_off: It is refused, and its workflow has cancelled it or restarted it.
        has_expired: It has failed because its `expires` has passed.
    """

    state: JobState
    returned: bool = False
    undo_begun: bool = False
    marks: Collection[Mark] = ()
    has_compensations: bool = False
    has_parent: bool = False
    dependents: Sequence[DependentState] = ()
    is_called_off: bool = False
    has_expired: bool = False

    @property
    def needs_refusal(self) -> bool:
        """True if it has failed without a deliberate error, and is not yet refused."""
        is_marked = Mark.COMPENSATE_ON in self.marks and Mark.REFUSED not in self.marks
        return is_marked and self.state is JobState.FAILED and not (self.has_expired or self.undo_begun)

    @property
    def is_live(self) -> bool:
        """True if the job may still complete. A refused one does after a retry."""
        if self.state is JobState.FAILED and Mark.REFUSED in self.marks:
            return not (self.undo_begun or self.is_called_off)
        return self.needs_refusal or (self.state in LIVE and not self.undo_begun)


class Phase(Enum):
    """The next thing to do with a saga."""

    WATCH = auto()  # its job is live
    WAIT = auto()  # for its dependents
    KEEP = auto()  # until its parent's end
    REFUSE = auto()  # it has failed without a deliberate error
    END_REFUSAL = auto()  # a refused job was cancelled, or has completed
    FORGET = auto()  # a refused job was deleted, so its work stays
    COMPENSATE = auto()
    CLOSE = auto()


class Decision(NamedTuple):
    """The next action.

    Attributes:
        cancel: Workflows and jobs to cancel.
        revoke: Completed jobs to undo.
        release: Dependents that are no longer waited for.
    """

    phase: Phase
    cancel: Sequence[str] = ()
    revoke: Sequence[str] = ()
    release: Sequence[DependentState] = ()


def needs_undo(saga: SagaFacts) -> bool:
    """Return True if a job has ended, and its work must not stay."""
    if saga.undo_begun or Mark.REVOKED in saga.marks:
        return True
    if saga.is_live or Mark.SAVED in saga.marks:
        return False
    return not saga.returned if saga.state is JobState.FORGOTTEN else saga.state is not JobState.COMPLETED


def decide(saga: SagaFacts) -> Decision:
    """Return the next action for a saga."""
    if saga.needs_refusal:
        return Decision(Phase.REFUSE)
    if Mark.REFUSED in saga.marks and not saga.is_live:
        is_deleted = saga.state is JobState.FORGOTTEN and not (saga.is_called_off or saga.returned)
        return Decision(Phase.FORGET if is_deleted else Phase.END_REFUSAL)
    if needs_undo(saga):
        decision = wind_down(saga.dependents)
        is_next = decision.phase is Phase.CLOSE and saga.has_compensations
        return decision._replace(phase=Phase.COMPENSATE) if is_next else decision
    return _decide_without_undo(saga)


def _decide_without_undo(saga: SagaFacts) -> Decision:
    left = [job_id for one in saga.dependents if one.dependent.is_cancelled_always for job_id in one.live]
    if left and not saga.is_live:
        return Decision(Phase.WAIT, cancel=left)
    decision = wind_down([one for one in saga.dependents if one.dependent.role is Role.DISCARDED])
    if decision.phase is Phase.WAIT:
        return decision
    if saga.is_live:
        return decision._replace(phase=Phase.WATCH)
    bound = [one for one in saga.dependents if one.dependent.role is Role.BOUND]
    if saga.has_parent and any(one.is_busy and not one.live for one in saga.dependents):
        return Decision(Phase.WAIT)
    if saga.has_parent and (saga.has_compensations or any(one.live or one.kept for one in bound)):
        return decision._replace(phase=Phase.KEEP)
    return decision._replace(release=saga.dependents)


def wind_down(dependents: Sequence[DependentState]) -> Decision:
    """Stop all dependents at once, and then undo their completed jobs, the last first. CLOSE means that is over."""
    if any(one.is_busy for one in dependents):
        return Decision(
            Phase.WAIT,
            cancel=[job_id for one in dependents if one.dependent.is_cancelled_by_owner for job_id in one.live],
        )
    if undoable := [one for one in dependents if one.kept and one.dependent.undoes]:
        return Decision(Phase.WAIT, revoke=max(undoable, key=lambda one: one.dependent.number).kept[-1])
    return Decision(Phase.CLOSE, release=dependents)
