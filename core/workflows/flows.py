"""What becomes of workflows: from a plan and the news of its jobs to the next plan and what the store is to do.

The leader alone decides this, one workflow at a time, and may decide it again: the store carries a move out only where
the workflow is as it was when it was decided. `docs/internals/workflows.md` explains it.

A step begins when all that it waits for is done; an `always` step when that is over, however. What waits for a step
that failed does not begin, and all else goes on. Once nothing can go on, the workflow has ended, too.
"""

from __future__ import annotations

from enum import Enum
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import decode, encode
from callboard.core.errorrecord import encode_error
from callboard.core.errors import CodecError
from callboard.core.lifecycle import LIVE
from callboard.core.records import ErrorRecord, FlowEnd, FlowMove, FlowNews, FlowRow, JobState, News
from callboard.core.storing.ids import flow_of, is_member
from callboard.core.workflows.flowplan import PLAN_MAX_BYTES, At, FlowPlan, Root, StepPlan, decode_plan, encode_plan
from callboard.core.workflows.flowplan import pack_steps as _pack
from callboard.core.workflows.flowplan import unpack_steps as _unpack

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

LOOK_S: Final = 60.0
"""Seconds until a workflow of which nothing is heard is compared with its jobs: pruning is no news, and a
migrated store may hold ends that were never told."""
LOOK_ENDED_S: Final = 600.0
"""The same once it has ended: it is kept for as long as its own job is."""
AGAIN_S: Final = 1.0
"""A move that looks again so soon is not all that there is to do: its leader goes on at once, a new one then."""
_NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})
_STEPS: Final = "w"
"""Key of the steps in the body of a workflow's job; see `core/body.py`."""
_UNDERWAY: Final = (At.WAITS, At.OPEN, At.STOPS, At.AGAIN)
_BEGUN: Final = (At.OPEN, At.DONE, At.FAILED, At.STOPS, At.AGAIN)


class Stage(Enum):
    """How far a step is."""

    WAITS = "waits"  # for steps before it
    BEGINS = "begins"
    OPEN = "open"
    DONE = "done"
    FAILED = "failed"
    BLOCKED = "blocked"  # a step before it failed


_OVER: Final = frozenset({Stage.DONE, Stage.FAILED, Stage.BLOCKED})


def pack_body(steps: Sequence[StepPlan], name: str = "", more: Mapping[str, Any] = _NOTHING) -> bytes:
    """The body of a workflow's own job, which shows its name as an argument; more: as for `core.body.encode_body`."""
    return encode({"a": {"name": name} if name else {}, _STEPS: _pack(steps), **more}, what="a workflow", flat=True)


def pack_addition(steps: Sequence[StepPlan]) -> bytes:
    """The same of steps that are added."""
    return encode(_pack(steps), max_bytes=PLAN_MAX_BYTES, what="the steps that are added", flat=True)


def first_plan(body: bytes) -> FlowPlan:
    """The plan in the body of a workflow's job. Raises CodecError."""
    found: Any = decode(body)
    return FlowPlan(_unpack(found.get(_STEPS) if isinstance(found, dict) else None))  # pyright: ignore[reportUnknownArgumentType, reportUnknownMemberType]


def plan_of(row: FlowRow) -> FlowPlan:
    """What the row says; a workflow whose row can't be read has no steps, and is gone. Raises nothing."""
    try:
        if row.version:
            return decode_plan(row.plan)
        if row.body is not None:
            return first_plan(row.body)
    except CodecError:
        pass
    return FlowPlan([], Root.GONE)


def stages(plan: FlowPlan) -> dict[str, Stage]:
    """How far each step is, in their order."""
    found: dict[str, Stage] = {}
    for step in plan.steps:
        found[step.name] = _stage(step, {found[name] for name in step.after})
    return found


def _stage(step: StepPlan, before: set[Stage]) -> Stage:
    under_way = step.count(*_UNDERWAY)
    if step.jobs and not under_way:
        if step.count(At.DONE) == len(step.jobs):
            return Stage.DONE
        return Stage.FAILED if before <= _OVER else Stage.WAITS  # it was cancelled, and a step before it still runs
    if step.count(*_BEGUN):
        return Stage.OPEN
    if not before <= _OVER:
        return Stage.WAITS
    if step.always or before <= {Stage.DONE}:
        return Stage.BEGINS if step.jobs else Stage.DONE
    return Stage.BLOCKED


def move_of(row: FlowRow, news: Sequence[News], limit: int, *, more: bool = False,
            states: Mapping[str, JobState] | None = None) -> FlowMove:
    """What is to happen to one workflow.

    Args:
        row: the workflow.
        news: of it, oldest first.
        limit: jobs to begin, retry or cancel at most; the rest follows at once.
        more: there are more news than were read: nothing may rest on a failure.
        states: of the jobs that `to_look_at` named, if it is to be compared with them.
    """
    plan = plan_of(row)
    for one in news:
        _hear(plan, one)
    found = () if states is None else _compare(plan, row, states)
    heard = tuple(one.n for one in news)
    keep = tuple((one.n, one.job_id) for one in news if one.state is JobState.COMPLETED and is_member(one.job_id))
    move = _Mover(row, plan, limit, more=more, looked=states is not None).move()
    return move._replace(heard=heard, keep=keep, found=found, rests=move.rests or states is not None)


def moves_of(found: FlowNews, states: Mapping[str, JobState], limit: int, least: int = 1) -> list[FlowMove]:
    """What is to happen to each workflow that was read.

    Args:
        found: the news, and the workflows.
        states: of the jobs that `all_to_look_at` names; those that are gone are left out.
        limit: jobs to begin, retry or cancel at most, in all of them.
        least: jobs that a workflow may begin though others began many.
    """
    news, left = flows_of(found.news), limit
    moves: list[FlowMove] = []
    for row in found.flows:
        looks = row.flow in found.looks and row.flow not in news
        move = move_of(row, news.get(row.flow, ()), max(least, left), more=found.more, states=states if looks else None)
        left -= len(move.begin) + len(move.retry) + len(move.cancel)
        moves.append(move)
    return moves


def all_to_look_at(found: FlowNews) -> list[str]:
    """The same of all workflows that are to be looked at. One of which there is news is not: more may be to come."""
    looks = found.looks - flows_of(found.news).keys()
    return [job_id for row in found.flows if row.flow in looks for job_id in to_look_at(row)]


def to_look_at(row: FlowRow) -> list[str]:
    """The jobs whose states decide whether something was missed: the workflow's own, and those that have begun."""
    plan = plan_of(row)
    return [row.flow, *(step.job_id(row.flow, place) for step in plan.steps
                        for place in step.places(At.OPEN, At.STOPS, At.FAILED))]


def _hear(plan: FlowPlan, news: News) -> None:
    if not is_member(news.job_id):
        plan.root = _root(plan, news.state)
        return
    found = plan.place(news.job_id)
    if found is None:
        return
    step, place = found
    if news.state is JobState.RUNNING:
        _add(plan, step, news.data or b"")
    else:
        step.jobs[place] = _at(At(step.jobs[place]), news.state)


def _root(plan: FlowPlan, state: JobState | None) -> Root:
    """What the workflow's own job is now."""
    if state is JobState.WAITING and plan.root is Root.FAILED:  # an operator retries all that failed
        for step in plan.steps:
            step.jobs = step.jobs.replace(bytes([At.FAILED]), bytes([At.AGAIN]))
        return Root.OPEN
    if state is None or state is JobState.FORGOTTEN:
        return Root.GONE
    return {JobState.CANCELLED: Root.CANCELLED, JobState.COMPLETED: Root.DONE, JobState.FAILED: Root.FAILED}.get(
        state, plan.root)


def _at(before: At, state: JobState) -> At:
    """How far a job is of which this is heard. What is done, or never will be, stays so."""
    if before in (At.DONE, At.NEVER):
        return before
    if state in LIVE:
        return At.OPEN if before in (At.FAILED, At.AGAIN) else before
    return {JobState.COMPLETED: At.DONE, JobState.FAILED: At.FAILED}.get(state, At.NEVER)


def _add(plan: FlowPlan, by: StepPlan, data: bytes) -> None:
    """Steps that a running job adds: who waits for its step waits for them, too. Those that exist stay as they are."""
    try:
        steps = _unpack(decode(data, max_bytes=PLAN_MAX_BYTES))
    except CodecError:
        return
    new = [step for step in steps if plan.step(step.name) is None]
    names = tuple(step.name for step in new)
    for step in plan.steps:
        if by.name in step.after:
            step.after += names
    at = plan.steps.index(by) + 1
    plan.steps[at:at] = new


def _compare(plan: FlowPlan, row: FlowRow, states: Mapping[str, JobState]) -> tuple[str, ...]:
    """Hear what nobody told: what was pruned, and ends and retries from before a migration. Which jobs completed."""
    plan.root = _root(plan, states.get(row.flow))
    found: list[str] = []
    for step in plan.steps:
        for place in list(step.places(At.OPEN, At.STOPS, At.FAILED)):
            job_id = step.job_id(row.flow, place)
            step.jobs[place] = at = _at(At(step.jobs[place]), states.get(job_id, JobState.FORGOTTEN))
            if at is At.DONE:
                found.append(job_id)
    return tuple(found)


class _Mover:
    """Decides one move."""

    def __init__(self, row: FlowRow, plan: FlowPlan, limit: int, *, more: bool, looked: bool) -> None:
        self._row = row
        self._plan = plan
        self._left = limit
        self._more = more
        self._looked = looked
        self._put_off = False
        self._rests = False
        self._begin: list[tuple[str, float]] = []
        self._retry: list[str] = []
        self._cancel: list[str] = []

    def move(self) -> FlowMove:
        row, plan = self._row, self._plan
        gone = plan.root is Root.GONE
        if gone or plan.root is Root.CANCELLED:
            self._call_off(always=gone)
        if not gone:
            self._go_on()
        end, error = self._end()
        over = gone and not self._left_over()
        look_s = AGAIN_S if self._put_off or self._left <= 0 else LOOK_ENDED_S if self._ended() else LOOK_S
        return FlowMove(
            row.flow, row.version, None if over else encode_plan(plan), look_s, rests=self._rests,
            begin=tuple(self._begin), retry=tuple(self._retry), cancel=tuple(self._cancel),
            stop=plan.root is Root.CANCELLED, end=end, error=error)

    def _take(self, step: StepPlan, before: At, after: At, into: list[str]) -> None:
        """Have so many jobs of the step go from one place to the next as there is room for."""
        for place in list(step.places(before))[: max(0, self._left)]:
            step.jobs[place] = after
            into.append(step.job_id(self._row.flow, place))
            self._left -= 1

    def _call_off(self, *, always: bool) -> None:
        """Cancel what has not ended, but for the steps that run however it went."""
        for step in self._plan.steps:
            if always or not step.always:
                self._take(step, At.WAITS, At.NEVER, self._cancel)
                self._take(step, At.AGAIN, At.NEVER, [])
                self._take(step, At.OPEN, At.STOPS, self._cancel)

    def _left_over(self) -> bool:
        return any(step.count(At.WAITS, At.OPEN, At.AGAIN) for step in self._plan.steps)

    def _go_on(self) -> None:
        """Retry what is to begin anew, and begin the steps whose turn it is."""
        found: dict[str, Stage] = {}
        for step in self._plan.steps:
            self._take(step, At.AGAIN, At.OPEN, self._retry)
            before = {found[name] for name in step.after}
            stage = _stage(step, before)
            started = stage is Stage.OPEN and At.WAITS in step.jobs  # a part of it, for want of room
            if started or (stage is Stage.BEGINS and self._may_rest(before)):
                ids: list[str] = []
                self._take(step, At.WAITS, At.OPEN, ids)
                self._begin += [(job_id, step.delay_s) for job_id in ids]
                stage = Stage.OPEN
            found[step.name] = stage

    def _may_rest(self, before: set[Stage]) -> bool:
        """Whether a step may begin after these: where one failed, only if all news are known."""
        if before <= {Stage.DONE}:
            return True
        if self._more:
            self._put_off = True
        else:
            self._rests = True
        return not self._more

    def _ended(self) -> bool:
        """Whether nothing more is expected. What has failed is looked at once more: unheard, it may be cancelled."""
        plan = self._plan
        over = plan.root is not Root.OPEN and _OVER.issuperset(stages(plan).values())
        return over and (self._looked or plan.root is Root.DONE)

    def _end(self) -> tuple[FlowEnd | None, bytes | None]:
        """What becomes of the workflow's own job."""
        plan, found = self._plan, stages(self._plan)
        over = _OVER.issuperset(found.values())
        if plan.root is Root.FAILED and not over:
            plan.root = Root.OPEN
            return FlowEnd.REOPEN, None
        if plan.root is not Root.OPEN or not over:
            return None, None
        if all(stage is Stage.DONE for stage in found.values()):
            plan.root = Root.DONE
            return FlowEnd.CONCLUDE, None
        if not self._may_rest(set(found.values())):
            return None, None
        plan.root = Root.FAILED
        return FlowEnd.GIVE_UP, encode_error(ErrorRecord("StepFailed", _why(self._row.flow, plan, found)))


def _why(flow: str, plan: FlowPlan, found: Mapping[str, Stage]) -> str:
    """Which steps failed, for people."""
    failed = [step for step in plan.steps if found[step.name] is Stage.FAILED]
    return "; ".join(_told(flow, step) for step in failed[:5]) + (f"; and {len(failed) - 5:,} more steps"
                                                                 if len(failed) > 5 else "")  # noqa: PLR2004 - as above


def _told(flow: str, step: StepPlan) -> str:
    first = next(step.places(At.FAILED, At.NEVER))
    what = "failed" if step.jobs[first] == At.FAILED else "was cancelled"
    if not step.many:
        return f"step {step.name} {what}"
    bad = step.count(At.FAILED, At.NEVER)
    return f"step {step.name}: {bad:,} of {len(step.jobs):,} jobs did not complete, first {step.job_id(flow, first)}"


def flows_of(news: Iterable[News]) -> dict[str, list[News]]:
    """News by workflow, each in its order."""
    found: dict[str, list[News]] = {}
    for one in news:
        if flow := flow_of(one.job_id):
            found.setdefault(flow, []).append(one)
    return found
