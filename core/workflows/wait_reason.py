"""One-sentence explanations of why a workflow or one of its jobs is waiting."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.storage.ids import flow_of, is_member
from callboard.core.workflows.plan import At, Stage, stages

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.workflows.plan import FlowPlan, StepPlan


def describe_waiting(job_id: str, plan: FlowPlan | None, advice: str = "", *, hints: bool = True) -> tuple[str, str]:
    """Return a reason code for scripts, and a sentence. `advice` replaces the advice to retry a failed workflow."""
    if plan is None:
        return "no_workflow", (
            f"it waits for workflow {flow_of(job_id)}, which is gone; the leader cancels it within some minutes"
        )
    found = stages(plan)
    if not is_member(job_id):
        return _workflow(job_id, plan, found)
    position = plan.locate(job_id)
    if position is None:
        return "no_workflow", f"it waits, and workflow {flow_of(job_id)} has no such step"
    hint = f"`callboard failed retry {flow_of(job_id)}` runs again what failed, and then goes on" if hints else ""
    return _member(job_id, plan, found, position, advice or hint)


def _member(
    job_id: str, plan: FlowPlan, found: Mapping[str, Stage], position: tuple[StepPlan, int], advice: str
) -> tuple[str, str]:
    step, at = position
    before = [plan.step(name) for name in step.after]
    if found[step.name] is Stage.BLOCKED:
        bad = [one.name for one in before if one is not None and found[one.name] in (Stage.FAILED, Stage.BLOCKED)]
        return "step_failed", f"it waits for {_named(bad)}, which did not complete{advice and '; '}{advice}"
    if step.rerun:
        return "steps", "it waits for steps that are to be done once more, and for those of them that still run"
    if step.each and (column := before[0]) is not None and column.jobs[at] != At.DONE:
        return "steps", f"it waits for {column.job_id(flow_of(job_id), at)}, the job before it in its chain"
    left = [_progress(one) for one in before if one is not None and found[one.name] is not Stage.DONE]
    if left:
        return "steps", f"it waits for {'; '.join(left[:5])}"
    return "next_step", "all that it waited for is done: the leader lets it begin within a second"


def describe_step(flow: str, step: StepPlan, plan: FlowPlan) -> tuple[str, str]:
    """Return the reason code and sentence for a step with a list of jobs."""
    stage = stages(plan)[step.name]
    if stage is Stage.DONE and (bad := step.count(At.FAILED, At.NEVER)):
        return "completed", f"it does not wait: it is done, without {bad:,} of its {len(step.jobs):,} jobs, as it may"
    if stage is Stage.DONE:
        return "completed", f"it does not wait: all of its {len(step.jobs):,} jobs are done"
    if stage not in (Stage.OPEN, Stage.FAILED):
        return describe_waiting(step.job_id(flow, 0), plan)
    first = next(
        position
        for at in (At.FAILED, At.NEVER, At.OPEN, At.STOPS, At.AGAIN, At.WAITS)
        for position in step.positions(at)
    )
    bad = step.count(At.FAILED, At.NEVER)
    failed = f", {bad:,} did not complete" if bad else ""
    return "jobs", (
        f"it is a step: {step.count(At.DONE):,} of its {len(step.jobs):,} jobs are done{failed}; "
        f"`callboard why {step.job_id(flow, first)}` says more of the first of the others"
    )


def _workflow(flow: str, plan: FlowPlan, found: Mapping[str, Stage]) -> tuple[str, str]:
    """Explain a waiting workflow by its open steps and their first unfinished job."""
    going = [step for step in plan.steps if found[step.name] is Stage.OPEN]
    if not going:
        return "steps", "it is a workflow, and its next step begins within a second"
    first = next(going[0].positions(At.OPEN, At.STOPS, At.AGAIN, At.WAITS))
    done = sum(stage is Stage.DONE for stage in found.values())
    return "steps", (
        f"it is a workflow, and {done:,} of its {len(found):,} steps are done; it waits for "
        f"{'; '.join(_progress(step) for step in going[:5])}: `callboard why "
        f"{going[0].job_id(flow, first)}` says what that waits for"
    )


def _progress(step: StepPlan) -> str:
    if not step.many:
        return f"step {step.name}"
    return f"step {step.name} ({step.count(At.DONE):,} of {len(step.jobs):,} jobs are done)"


def _named(names: list[str]) -> str:
    return ("step " if len(names) == 1 else "steps ") + ", ".join(names[:5])
