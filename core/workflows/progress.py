"""Workflow progress: from a plan and its jobs' changes to the next plan and a store update ("move").

Only the leader decides this, one workflow at a time. It may safely decide twice, because the store applies an update
only if the workflow is unchanged since it was read. See `docs/internals/durable.md`.

A step begins when all its dependencies are done; an `always` step begins when they have ended in any way. Dependents of
a failed step don't begin, and other steps continue. The workflow ends when no step can continue.
"""

from __future__ import annotations

from itertools import islice
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import decode, encode
from callboard.core.error_record import encode_error
from callboard.core.errors import CodecError
from callboard.core.lifecycle import LIVE
from callboard.core.records import ErrorRecord, FlowChanges, FlowEnd, FlowMove, FlowRow, JobChange, JobState
from callboard.core.records.workflows import AGAIN_S
from callboard.core.storage.ids import CHILD, flow_of, is_member
from callboard.core.workflows import rerun
from callboard.core.workflows.plan import (
    OVER,
    PLAN_MAX_BYTES,
    At,
    FlowPlan,
    Root,
    Stage,
    StepPlan,
    ahead,
    behind,
    decode_plan,
    encode_plan,
    is_free,
    stage_of,
    stages,
    tolerated,
    turns,
)
from callboard.core.workflows.plan import pack_steps as _pack
from callboard.core.workflows.plan import unpack_steps as _unpack
from callboard.core.workflows.rerun import states_to_reset

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

__all__ = [
    "AGAIN_S",
    "CHECK_ENDED_S",
    "CHECK_S",
    "Stage",
    "all_to_check",
    "first_plan",
    "flows_of",
    "move_of",
    "moves_of",
    "pack_addition",
    "pack_body",
    "plan_of",
    "stages",
    "to_check",
]

_NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})
_STEPS: Final = "w"
"""Key of the steps in the body of a workflow's job; see `core/body.py`."""
CHECK_S: Final = 60.0
"""Seconds after which a workflow without changes is due to be reconciled with its jobs.

Pruning writes nothing to the change feed, and a migrated store may hold outcomes that were never reported.
"""
CHECK_ENDED_S: Final = 600.0
"""The same interval for a finished workflow, whose plan is retained as long as its own job."""


def pack_body(steps: Sequence[StepPlan], name: str = "", more: Mapping[str, Any] = _NOTHING) -> bytes:
    """Encode the body of a workflow's own job, with its name as an argument. For `more`, see `encode_body`."""
    return encode({"a": {"name": name} if name else {}, _STEPS: _pack(steps), **more}, what="a workflow", flat=True)


def pack_addition(steps: Sequence[StepPlan]) -> bytes:
    """Encode steps that a running job adds."""
    return encode(_pack(steps), max_bytes=PLAN_MAX_BYTES, what="the steps that are added", flat=True)


def first_plan(body: bytes) -> FlowPlan:
    """Decode the initial plan from the body of a workflow's own job. Raises CodecError."""
    found: Any = decode(body)
    return FlowPlan(_unpack(found.get(_STEPS) if isinstance(found, dict) else None))  # pyright: ignore[reportUnknownArgumentType, reportUnknownMemberType]


def plan_of(row: FlowRow) -> FlowPlan:
    """Return a row's plan. An unreadable row gives a plan without steps that is marked as gone. Never raises."""
    try:
        if row.version:
            return decode_plan(row.plan)
        if row.body is not None:
            return first_plan(row.body)
    except CodecError:
        pass
    return FlowPlan([], Root.GONE)


def move_of(
    row: FlowRow,
    feed: Sequence[JobChange],
    limit: int,
    *,
    more: bool = False,
    states: Mapping[str, JobState] | None = None,
    fit: Mapping[str, bool] = _NOTHING,
) -> FlowMove:
    """Compute the next update of one workflow.

    Args:
        row: The workflow.
        feed: Its change-feed entries, oldest first.
        limit: The maximum number of jobs to begin, retry or cancel. The rest follow in the next update, at once.
        more: The feed has unread entries, so no decision may be based on a failure.
        states: The states of the jobs from `to_check`, if the plan is to be reconciled with them.
        fit: True for each job that can be rerun. The update lists missing ones in `asks`.
    """
    plan = plan_of(row)
    failed = rerun.reported(plan)
    for one in feed:
        _apply_change(plan, one)
    found = () if states is None else _reconcile(plan, row, states)
    rerun.after_retries(plan, failed)
    move = Mover(row, plan, limit, more=more, checked=states is not None, fit=fit).move()
    return move._replace(
        acks=tuple(one.n for one in feed), keep=_with_results(feed), found=found, rests=move.rests or states is not None
    )


def moves_of(
    found: FlowChanges, states: Mapping[str, JobState], limit: int, least: int = 1, fit: Mapping[str, bool] = _NOTHING
) -> list[FlowMove]:
    """Compute the next update of each workflow that was read.

    Args:
        found: The change-feed entries and the workflows.
        states: The states of the jobs from `all_to_check`, without those that are gone.
        limit: The maximum number of jobs to begin, retry or cancel, over all workflows.
        least: The number of jobs that a workflow may begin even if others used up the limit.
        fit: As for `move_of`.
    """
    feed, left = flows_of(found.feed), limit
    moves: list[FlowMove] = []
    decided: dict[object, FlowMove] = {}  # a backlog has many workflows at the same point of the same plan
    for row in found.flows:
        own, is_due = feed.get(row.flow, ()), row.flow in found.due_checks and row.flow not in feed
        case = is_due, row.plan, row.body, *[(one.job_id[len(row.flow) :], one.state, one.data) for one in own]
        if (alike := decided.get(case)) is not None and len(alike.begin) < max(least, left):
            move = _repeated(alike, row, own)
        else:
            move = move_of(row, own, max(least, left), more=found.more, states=states if is_due else None, fit=fit)
            if not is_due and _is_reusable(move):
                decided[case] = move
        left -= len(move.begin) + len(move.retry) + len(move.cancel) + len(move.rerun)
        moves.append(move)
    return moves


def _is_reusable(move: FlowMove) -> bool:
    """Return True if an update depends neither on its workflow's id nor on the limit: it begins jobs, or concludes."""
    return not (
        move.plan is None
        or move.check_s == AGAIN_S
        or move.stop
        or move.error
        or move.retry
        or move.cancel
        or move.rerun
        or move.asks
        or move.etas_ms
    )


def _repeated(move: FlowMove, row: FlowRow, feed: Sequence[JobChange]) -> FlowMove:
    """Return the same update for another workflow with the same plan and changes."""
    begin = tuple([(row.flow + job_id[len(move.flow) :], delay_s) for job_id, delay_s in move.begin])
    return FlowMove(
        row.flow,
        row.version,
        move.plan,
        move.check_s,
        tuple([one.n for one in feed]),
        _with_results(feed),
        rests=move.rests,
        begin=begin,
        end=move.end,
    )


def _with_results(feed: Sequence[JobChange]) -> tuple[tuple[int, str], ...]:
    """Return the changes that carry a result. A job that returned nothing needs no entry."""
    return tuple(
        [(one.n, one.job_id) for one in feed if one.data and one.state is JobState.COMPLETED and is_member(one.job_id)]
    )


def all_to_check(found: FlowChanges) -> list[str]:
    """Apply `to_check` to the workflows due for a check, except those with new changes, as more may follow."""
    due = found.due_checks and found.due_checks - flows_of(found.feed).keys()
    return [job_id for row in found.flows if row.flow in due for job_id in to_check(row)]


def to_check(row: FlowRow) -> list[str]:
    """Return the jobs whose states reveal a missed change: the workflow's own, and those that have begun."""
    return [row.flow, *plan_of(row).job_ids(row.flow, At.OPEN, At.STOPS, At.FAILED)]


def _apply_change(plan: FlowPlan, change: JobChange) -> None:
    if not is_member(change.job_id):
        if change.state is JobState.RUNNING:
            rerun.order(plan, (change.data or b"").decode(errors="replace"))
        is_retry = plan.root is Root.FAILED and change.state is JobState.WAITING
        plan.root = _root_state(plan, change.state)
        if is_retry and change.job_id.startswith(CHILD):
            rerun.mark_cancelled(plan)
        return
    found = plan.locate(change.job_id)
    if found is None:
        return
    step, position = found
    if change.state is JobState.RUNNING:
        _add(plan, step, change.data or b"")
    else:
        step.jobs[position] = _job_state(At(step.jobs[position]), change.state)


def _root_state(plan: FlowPlan, state: JobState | None) -> Root:
    """Return the plan's new root state, given the state of the workflow's own job."""
    if state is JobState.WAITING and plan.root is Root.FAILED:  # an operator retries all that failed
        found = stages(plan)
        for step in plan.steps:
            if found[step.name] is not Stage.DONE:  # else its failures are tolerated, and others have gone on
                step.jobs = step.jobs.replace(bytes([At.FAILED]), bytes([At.AGAIN]))
        return Root.OPEN
    if state is JobState.WAITING and plan.root is Root.DONE:  # its end was processed after it was reopened
        return Root.OPEN
    if state is None or state is JobState.FORGOTTEN:
        return Root.GONE
    return {JobState.CANCELLED: Root.CANCELLED, JobState.COMPLETED: Root.DONE, JobState.FAILED: Root.FAILED}.get(
        state, plan.root
    )


def _job_state(before: At, state: JobState) -> At:
    """Return a job's plan state after a change. DONE and NEVER are final."""
    if before in (At.DONE, At.NEVER):
        return before
    if state in LIVE:
        return At.OPEN if before in (At.FAILED, At.AGAIN) else before
    return {JobState.COMPLETED: At.DONE, JobState.FAILED: At.FAILED}.get(state, At.NEVER)


def _add(plan: FlowPlan, by: StepPlan, data: bytes) -> None:
    """Insert steps that a running job adds, and make its step's dependents depend on them. Skip existing ones."""
    try:
        steps = _unpack(decode(data, max_bytes=PLAN_MAX_BYTES), plan.steps)
    except CodecError:
        return
    new = [step for step in steps if plan.step(step.name) is None]
    names = tuple(step.name for step in new)
    for step in new:  # new steps also depend on additions to their dependencies
        step.after += tuple(one.name for one in plan.steps if one.family in step.after and one.name not in step.after)
    before = ahead(plan, (name for step in new for name in step.after))
    for step in plan.steps:
        if by.name in step.after and step.name not in before:
            step.after += names
    later = {step.name for step in behind(plan, names)}
    at = 1 + max(at for at, step in enumerate(plan.steps) if step is by or step.name in before)
    head = plan.steps[:at]
    plan.steps[:at] = [
        *(step for step in head if step.name not in later),
        *new,
        *(step for step in head if step.name in later),
    ]


def _reconcile(plan: FlowPlan, row: FlowRow, states: Mapping[str, JobState]) -> tuple[str, ...]:
    """Reconcile a plan with its jobs' states, and return the jobs found completed.

    This catches what the change feed lacks: pruning, and outcomes and retries from before a migration.
    """
    plan.root = _root_state(plan, states.get(row.flow))
    found: list[str] = []
    for step in plan.steps:
        for position in list(step.positions(At.OPEN, At.STOPS, At.FAILED)):
            job_id = step.job_id(row.flow, position)
            step.jobs[position] = at = _job_state(At(step.jobs[position]), states.get(job_id, JobState.FORGOTTEN))
            if at is At.DONE:
                found.append(job_id)
    return tuple(found)


def flows_of(feed: Iterable[JobChange]) -> dict[str, list[JobChange]]:
    """Group change-feed entries by workflow, keeping their order."""
    found: dict[str, list[JobChange]] = {}
    for one in feed:
        if flow := flow_of(one.job_id):
            found.setdefault(flow, []).append(one)
    return found


# The computation of one workflow update ("move") from a plan that has all known changes applied.
class Mover:
    """The builder of one workflow update."""

    def __init__(
        self, row: FlowRow, plan: FlowPlan, limit: int, *, more: bool, checked: bool, fit: Mapping[str, bool]
    ) -> None:
        """Take the arguments of `move_of`. `checked` means that the plan was reconciled with its jobs."""
        self._row = row
        self._plan = plan
        self._left = limit
        self._more = more
        self._checked = checked
        self._fit = fit
        self._is_deferred = False
        self._needs_whole_feed = False
        self._begin: list[tuple[str, float]] = []
        self._etas_ms: list[tuple[str, int]] = []
        self._retry: list[str] = []
        self._cancel: list[str] = []
        self._reruns: list[str] = []
        self._asks: list[str] = []

    def move(self) -> FlowMove:
        """Return the update, and change the plan in place to match."""
        row, plan = self._row, self._plan
        gone = plan.root is Root.GONE
        if gone or plan.root is Root.CANCELLED:
            self._cancel_unfinished(always=gone)
        if not gone:
            self._reset_for_rerun()
            self._advance()
        end, error = self._end()
        over = gone and not self._has_unfinished()
        check_s = AGAIN_S if self._is_deferred or self._left <= 0 else CHECK_ENDED_S if self._ended() else CHECK_S
        return FlowMove(
            row.flow,
            row.version,
            None if over else encode_plan(plan),
            check_s,
            rests=self._needs_whole_feed,
            begin=tuple(self._begin),
            retry=tuple(self._retry),
            cancel=tuple(self._cancel),
            stop=plan.root is Root.CANCELLED,
            end=end,
            error=error,
            rerun=tuple(self._reruns),
            asks=tuple(self._asks),
            etas_ms=tuple(self._etas_ms),
        )

    def _take(self, step: StepPlan, positions: Iterable[int], after: At) -> list[str]:
        """Set as many of these jobs to `after` as the limit allows, and return their ids."""
        taken = list(islice(positions, max(0, self._left)))
        for position in taken:
            step.jobs[position] = after
        self._left -= len(taken)
        return [step.job_id(self._row.flow, position) for position in taken]

    def _cancel_unfinished(self, *, always: bool) -> None:
        """Cancel unfinished jobs. Those of `always` steps are included only if `always` is set."""
        for step in self._plan.steps:
            step.rerun = False
            if always or not step.always:
                self._cancel += self._take(step, step.positions(At.WAITS), At.NEVER)
                self._take(step, step.positions(At.AGAIN), At.NEVER)
                self._cancel += self._take(step, step.positions(At.OPEN), At.STOPS)

    def _has_unfinished(self) -> bool:
        return any(step.count(At.WAITS, At.OPEN, At.AGAIN) for step in self._plan.steps)

    def _reset_for_rerun(self) -> None:
        """Reset the eligible jobs of the steps marked for rerun, once none of those steps is running."""
        steps, flow = [step for step in self._plan.steps if step.rerun], self._row.flow
        if not steps or any(step.count(At.OPEN, At.STOPS) for step in steps) or not self._require_whole_feed():
            return
        self._asks = [
            job_id
            for step in steps
            for position in step.positions(*states_to_reset(step))
            if (job_id := step.job_id(flow, position)) not in self._fit
        ]
        if self._asks:
            self._is_deferred = True
            return
        for step in steps:
            positions = [
                position
                for position in step.positions(*states_to_reset(step))
                if self._fit[step.job_id(flow, position)]
            ]
            taken = self._take(step, positions, At.WAITS)
            self._reruns += taken
            step.rerun, step.start_s = len(taken) < len(positions), 0.0 if positions else step.start_s

    def _advance(self) -> None:
        """Retry the jobs marked for it, and begin the steps that are ready."""
        if self._reruns:  # a transaction can move a job only once
            self._is_deferred = True
            return
        found: dict[str, Stage] = {}
        lenient = tolerated(self._plan)
        for step in self._plan.steps:
            if not step.rerun:
                self._retry += self._take(step, step.positions(At.AGAIN), At.OPEN)
                if At.WAITS in step.jobs and self._begin_ready(step, found):
                    lenient = tolerated(self._plan)
            found[step.name] = stage_of(self._plan, step, found, lenient)

    def _begin_ready(self, step: StepPlan, found: Mapping[str, Stage]) -> bool:
        """Begin a step's jobs that are ready. Return True if others were cancelled because they never will be."""
        free, ids, cancelled = is_free(step, found), list[str](), list[str]()
        if step.each:
            ids = self._take(step, turns(self._plan, step, found), At.OPEN)
            if free:  # the jobs that still wait depend on tolerated failures
                cancelled = self._take(step, step.positions(At.WAITS), At.NEVER)
        elif free and (all(found[name] is Stage.DONE for name in step.after) or self._require_whole_feed()):
            ids = self._take(step, step.positions(At.WAITS), At.OPEN)
        self._begin += [(job_id, step.delay_s + step.start_s) for job_id in ids]
        if step.start_s and step.eta_ms is not None:
            self._etas_ms += [(job_id, step.eta_ms) for job_id in ids]
        self._cancel += cancelled
        return bool(cancelled)

    def _require_whole_feed(self) -> bool:
        """Return True if the update may rely on state that a retry could change, which needs the whole feed read."""
        if self._more:
            self._is_deferred = True
        else:
            self._needs_whole_feed = True
        return not self._more

    def _ended(self) -> bool:
        """Return True if no more changes are expected. A failed workflow needs one more check, for a missed cancel."""
        plan = self._plan
        over = plan.root is not Root.OPEN and OVER.issuperset(stages(plan).values())
        return over and (self._checked or plan.root is Root.DONE)

    def _end(self) -> tuple[FlowEnd | None, bytes | None]:
        """Return the state change of the workflow's own job, and its error."""
        plan, found = self._plan, stages(self._plan)
        over = OVER.issuperset(found.values())
        is_done = all(stage is Stage.DONE for stage in found.values())
        if plan.root is Root.FAILED and (is_done or not over):
            # A retried job may end before its retry is read. The next update then concludes the workflow.
            self._is_deferred |= is_done
            plan.root = Root.OPEN
            return FlowEnd.REOPEN, None
        if plan.root is Root.DONE and not over:
            plan.root = Root.OPEN
            return FlowEnd.RESUME, None
        if plan.root is not Root.OPEN or not over:
            return None, None
        if is_done:
            plan.root = Root.DONE
            return FlowEnd.CONCLUDE, None
        if not self._require_whole_feed():
            return None, None
        plan.root = Root.FAILED
        return FlowEnd.GIVE_UP, encode_error(ErrorRecord("StepFailed", _describe_failures(self._row.flow, plan, found)))


def _describe_failures(flow: str, plan: FlowPlan, found: Mapping[str, Stage]) -> str:
    """Describe the failed steps for an error message."""
    failed = [step for step in plan.steps if found[step.name] is Stage.FAILED]
    return "; ".join(_describe(flow, step) for step in failed[:5]) + (
        f"; and {len(failed) - 5:,} more steps" if len(failed) > 5 else ""  # noqa: PLR2004 - as above
    )


def _describe(flow: str, step: StepPlan) -> str:
    first = next(step.positions(At.FAILED, At.NEVER))
    what = "failed" if step.jobs[first] == At.FAILED else "was cancelled"
    if not step.many:
        return f"step {step.name} {what}"
    bad = step.count(At.FAILED, At.NEVER)
    return f"step {step.name}: {bad:,} of {len(step.jobs):,} jobs did not complete, first {step.job_id(flow, first)}"
