"""The choice of steps to rerun: on an operator's command, or because they reported a failure that is being retried.

Such steps are marked (`StepPlan.rerun`). None of their jobs starts, and once none is running, the leader resets the
finished ones to waiting.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.durable.history import load_history
from callboard.core.durable.steps import ADDED
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import ByIds
from callboard.core.lifecycle import FINISHED
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.workflows.plan import BEGUN, At, Root, Stage, behind, stages, tolerated

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.workflows.plan import FlowPlan, StepPlan

ENDED: Final = (At.DONE, At.FAILED, At.NEVER, At.AGAIN)
"""The states of jobs that a rerun resets."""
_PART: Final = 200  # each may have a page of steps


def following(plan: FlowPlan, name: str) -> list[StepPlan]:
    """Return the named step with its additions, or the named nested workflow, and all their dependents."""
    named = [step.name for step in plan.steps if step.family == name]
    return behind(plan, named or (step.name for step in plan.steps if step.name.startswith(f"{name}/")))


def order(plan: FlowPlan, name: str) -> None:
    """Mark a step for rerun on an operator's command, whose transaction has already reopened the workflow's job."""
    if plan.root in (Root.DONE, Root.FAILED):
        plan.root = Root.OPEN
    _mark(plan, following(plan, name))


def reported(plan: FlowPlan) -> list[tuple[StepPlan, list[int]]]:
    """Return, by step, the failed jobs that an `always` step may have reported."""
    if not any(step.always and step.count(*BEGUN) for step in plan.steps):
        return []
    lenient = tolerated(plan)
    return [
        (step, list(step.positions(At.FAILED)))
        for step in plan.steps
        if At.FAILED in step.jobs and step.name not in lenient
    ]


def after_retries(plan: FlowPlan, failed: Sequence[tuple[StepPlan, list[int]]]) -> None:
    """Mark for rerun the started `always` steps that depend on a failed job which has since been retried."""
    retried = {
        step.name
        for step, positions in failed
        if any(step.jobs[position] in (At.OPEN, At.AGAIN, At.DONE) for position in positions)
    }
    _mark_reports(plan, retried)


def mark_cancelled(plan: FlowPlan) -> None:
    """Mark for rerun the cancelled jobs that would fail a retried workflow again."""
    found = stages(plan)
    steps = [
        step for step in plan.steps if At.NEVER in step.jobs and found[step.name] is not Stage.DONE and not step.rerun
    ]
    for step in steps:
        step.rerun = step.cancelled_only = True
    _mark_reports(plan, {step.name for step in steps})


def states_to_reset(step: StepPlan) -> tuple[At, ...]:
    """Return the states of the jobs that the rerun of a marked step resets."""
    return (At.NEVER,) if step.cancelled_only else ENDED


def _mark_reports(plan: FlowPlan, retried: set[str]) -> None:
    if retried:
        later = behind(plan, (step.name for step in plan.steps if not retried.isdisjoint(step.after)))
        _mark(plan, behind(plan, (step.name for step in later if step.always and step.count(*BEGUN))))


def _mark(plan: FlowPlan, steps: Iterable[StepPlan]) -> None:
    for step in steps if plan.root in (Root.OPEN, Root.FAILED) else ():
        step.rerun, step.cancelled_only = True, False


# Checks of the stored state that decides whether a workflow's jobs can be rerun.


def ended(store: JobStore, job_ids: Sequence[str]) -> set[str]:
    """Return the jobs that have finished and are not pruned."""
    return {job_id for job_id, state in states_of(store, job_ids).items() if state in FINISHED}


def remembering(store: JobStore, job_ids: Sequence[str]) -> list[str]:
    """Return the jobs that have recorded durable steps."""
    return [
        entry.id for part in in_parts(job_ids, _PART) for entry in store.read_entries([ByIds(STEP, part)]).entries[0]
    ]


def has_added(names: Iterable[str]) -> bool:
    """Return True if these step names show that the job added to its workflow. A rerun would add the same again."""
    return any(name.startswith(ADDED) for name in names)


def fit_for_rerun(store: JobStore, job_ids: Sequence[str]) -> dict[str, bool]:
    """Return whether each job can be rerun. One with unreadable steps can't, as it may have added jobs."""
    fit = ended(store, job_ids)
    for job_id in remembering(store, sorted(fit)):
        try:
            if has_added(load_history(store, job_id)):
                fit.remove(job_id)
        except CodecError:
            fit.remove(job_id)
    return {job_id: job_id in fit for job_id in job_ids}
