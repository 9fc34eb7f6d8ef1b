"""One move of one workflow: from its plan, with all news in it, to what the store is to do."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.core.errorrecord import encode_error
from callboard.core.records import ErrorRecord, FlowEnd, FlowMove
from callboard.core.workflows.anew import ENDED
from callboard.core.workflows.flowplan import At, Root, encode_plan
from callboard.core.workflows.stages import OVER, Stage, is_free, stage_of, stages, tolerated, turns

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import FlowRow
    from callboard.core.workflows.flowplan import FlowPlan, StepPlan

LOOK_S: Final = 60.0
"""Seconds until a workflow of which nothing is heard is compared with its jobs: pruning is no news, and a
migrated store may hold ends that were never told."""
LOOK_ENDED_S: Final = 600.0
"""The same once it has ended: it is kept for as long as its own job is."""
AGAIN_S: Final = 1.0
"""A move that looks again so soon is not all that there is to do: its leader goes on at once, a new one then."""


class Mover:
    """Decides one move."""

    def __init__(self, row: FlowRow, plan: FlowPlan, limit: int, *, more: bool, looked: bool,
                 fit: Mapping[str, bool]) -> None:
        """As for `core.workflows.flows.move_of`; looked: the plan was compared with its jobs."""
        self._row = row
        self._plan = plan
        self._left = limit
        self._more = more
        self._looked = looked
        self._fit = fit
        self._put_off = False
        self._rests = False
        self._begin: list[tuple[str, float]] = []
        self._retry: list[str] = []
        self._cancel: list[str] = []
        self._anew: list[str] = []
        self._asks: list[str] = []

    def move(self) -> FlowMove:
        """What is to happen; the plan is changed to what it is then."""
        row, plan = self._row, self._plan
        gone = plan.root is Root.GONE
        if gone or plan.root is Root.CANCELLED:
            self._call_off(always=gone)
        if not gone:
            self._take_back()
            self._go_on()
        end, error = self._end()
        over = gone and not self._left_over()
        look_s = AGAIN_S if self._put_off or self._left <= 0 else LOOK_ENDED_S if self._ended() else LOOK_S
        return FlowMove(
            row.flow, row.version, None if over else encode_plan(plan), look_s, rests=self._rests,
            begin=tuple(self._begin), retry=tuple(self._retry), cancel=tuple(self._cancel),
            stop=plan.root is Root.CANCELLED, end=end, error=error, anew=tuple(self._anew), asks=tuple(self._asks))

    def _take(self, step: StepPlan, places: Iterable[int], after: At) -> list[str]:
        """Have so many of these jobs be so far as there is room for; their ids."""
        taken = list(islice(places, max(0, self._left)))
        for place in taken:
            step.jobs[place] = after
        self._left -= len(taken)
        return [step.job_id(self._row.flow, place) for place in taken]

    def _call_off(self, *, always: bool) -> None:
        """Cancel what has not ended, but for the steps that run however it went."""
        for step in self._plan.steps:
            step.anew = False
            if always or not step.always:
                self._cancel += self._take(step, step.places(At.WAITS), At.NEVER)
                self._take(step, step.places(At.AGAIN), At.NEVER)
                self._cancel += self._take(step, step.places(At.OPEN), At.STOPS)

    def _left_over(self) -> bool:
        return any(step.count(At.WAITS, At.OPEN, At.AGAIN) for step in self._plan.steps)

    def _take_back(self) -> None:
        """Once none of the steps runs that are done anew, their jobs wait again: those that can."""
        steps, flow = [step for step in self._plan.steps if step.anew], self._row.flow
        if not steps or any(step.count(At.OPEN, At.STOPS) for step in steps) or not self._may_rest():
            return
        self._asks = [job_id for step in steps for place in step.places(*ENDED)
                      if (job_id := step.job_id(flow, place)) not in self._fit]
        if self._asks:
            self._put_off = True
            return
        for step in steps:
            places = [place for place in step.places(*ENDED) if self._fit[step.job_id(flow, place)]]
            taken = self._take(step, places, At.WAITS)
            self._anew += taken
            step.anew, step.start_s = len(taken) < len(places), 0.0 if places else step.start_s

    def _go_on(self) -> None:
        """Retry what is to begin anew, and begin the steps whose turn it is."""
        if self._anew:  # an act moves a job once
            self._put_off = True
            return
        found: dict[str, Stage] = {}
        lenient = tolerated(self._plan)
        for step in self._plan.steps:
            if not step.anew:
                self._retry += self._take(step, step.places(At.AGAIN), At.OPEN)
                if At.WAITS in step.jobs and self._let_begin(step, found):
                    lenient = tolerated(self._plan)
            found[step.name] = stage_of(self._plan, step, found, lenient)

    def _let_begin(self, step: StepPlan, found: Mapping[str, Stage]) -> bool:
        """Begin the jobs whose turn it is; whether others were cancelled, whose turn will never come."""
        free, ids, cancelled = is_free(step, found), list[str](), list[str]()
        if step.each:
            ids = self._take(step, turns(self._plan, step, found), At.OPEN)
            if free:  # those that still wait are behind failures that are tolerated
                cancelled = self._take(step, step.places(At.WAITS), At.NEVER)
        elif free and (all(found[name] is Stage.DONE for name in step.after) or self._may_rest()):
            ids = self._take(step, step.places(At.WAITS), At.OPEN)
        self._begin += [(job_id, step.delay_s + step.start_s) for job_id in ids]
        self._cancel += cancelled
        return bool(cancelled)

    def _may_rest(self) -> bool:
        """Whether the move may rest on what a retry changes: only if all news are known."""
        if self._more:
            self._put_off = True
        else:
            self._rests = True
        return not self._more

    def _ended(self) -> bool:
        """Whether nothing more is expected. What has failed is looked at once more: unheard, it may be cancelled."""
        plan = self._plan
        over = plan.root is not Root.OPEN and OVER.issuperset(stages(plan).values())
        return over and (self._looked or plan.root is Root.DONE)

    def _end(self) -> tuple[FlowEnd | None, bytes | None]:
        """What becomes of the workflow's own job."""
        plan, found = self._plan, stages(self._plan)
        over = OVER.issuperset(found.values())
        if plan.root in (Root.FAILED, Root.DONE) and not over:
            end = FlowEnd.REOPEN if plan.root is Root.FAILED else FlowEnd.RESUME
            plan.root = Root.OPEN
            return end, None
        if plan.root is not Root.OPEN or not over:
            return None, None
        if all(stage is Stage.DONE for stage in found.values()):
            plan.root = Root.DONE
            return FlowEnd.CONCLUDE, None
        if not self._may_rest():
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
