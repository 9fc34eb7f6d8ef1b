"""Which steps are done once more: by an operator's word, or because they have told of a failure that is being mended.

They are marked (`StepPlan.anew`). None of their jobs begins then, and once none runs, the leader takes those that are
over back to where they waited.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.workflows.flowplan import At, Root
from callboard.core.workflows.stages import BEGUN, behind, tolerated

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.workflows.flowplan import FlowPlan, StepPlan

ENDED: Final = (At.DONE, At.FAILED, At.NEVER, At.AGAIN)
"""Jobs that are taken back."""


def following(plan: FlowPlan, name: str) -> list[StepPlan]:
    """What a name stands for, and all that follows from it: a step with what was added to it, or an inner workflow."""
    named = [step.name for step in plan.steps if step.family == name]
    return behind(plan, named or (step.name for step in plan.steps if step.name.startswith(f"{name}/")))


def order(plan: FlowPlan, name: str) -> None:
    """An operator has a step done once more; the same act has opened the workflow's own job."""
    if plan.root in (Root.DONE, Root.FAILED):
        plan.root = Root.OPEN
    _mark(plan, following(plan, name))


def reported(plan: FlowPlan) -> list[tuple[StepPlan, list[int]]]:
    """The failed jobs of which an `always` step may have told, by their steps."""
    if not any(step.always and step.count(*BEGUN) for step in plan.steps):
        return []
    lenient = tolerated(plan)
    return [(step, list(step.places(At.FAILED))) for step in plan.steps
            if At.FAILED in step.jobs and step.name not in lenient]


def after_retries(plan: FlowPlan, failed: Sequence[tuple[StepPlan, list[int]]]) -> None:
    """Where such a job was retried since, the `always` steps behind it that have begun are done once more."""
    retried = {step.name for step, places in failed
               if any(step.jobs[place] in (At.OPEN, At.AGAIN, At.DONE) for place in places)}
    if retried:
        later = behind(plan, (step.name for step in plan.steps if not retried.isdisjoint(step.after)))
        _mark(plan, behind(plan, (step.name for step in later if step.always and step.count(*BEGUN))))


def _mark(plan: FlowPlan, steps: Iterable[StepPlan]) -> None:
    for step in steps if plan.root in (Root.OPEN, Root.FAILED) else ():
        step.anew = True
