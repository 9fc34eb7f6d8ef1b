"""Read-only views of a workflow's steps, with their progress and results."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.core.error_record import read_error
from callboard.core.errors import CodecError, NotFound
from callboard.core.monitoring.step_views import StepError
from callboard.core.monitoring.step_views import StepView as StepView  # noqa: PLC0414 - its public name
from callboard.core.records import JobState, ProgressView
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.additions import more_of
from callboard.core.workflows.plan import MORE, At
from callboard.core.workflows.progress import Stage, first_plan, plan_of, stages
from callboard.core.workflows.stored_plans import read_flow, read_flows
from callboard.core.workflows.workflow_results import step_value

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.core.workflows.plan import FlowPlan, StepPlan


_PRECEDENCE: Final = (Stage.OPEN, Stage.BEGINS, Stage.WAITS, Stage.FAILED, Stage.BLOCKED)
"""Stages by precedence: if a step's parts differ, the first match is the stage of the whole."""
_RECORDS_MAX: Final = 200  # in one read: each may carry a megabyte


def steps_of(store: JobStore, flow_id: str) -> dict[str, StepView]:
    """Return the steps of a workflow. Raises NotFound."""
    row = read_flow(store, flow_id)
    if row is None:
        raise NotFound(
            f"no workflow has the id {flow_id!r}: it was never pushed here, or was pruned, purged or forgotten", flow_id
        )
    plan = plan_of(row)
    found = stages(plan)
    views: dict[str, StepView] = {}
    for step in plan.steps:
        if (name := step.name.partition(MORE)[0]) not in views or name == step.name:
            parts = [one for one in (plan.step(name), *more_of(plan, name)) if one is not None]
            views[name] = _view(store, flow_id, plan, name, parts, {found[one.name] for one in parts})
    return views


def _view(
    store: JobStore, flow_id: str, plan: FlowPlan, name: str, parts: Sequence[StepPlan], stages_of_parts: set[Stage]
) -> StepView:
    """Build the view of a step, including the jobs that running jobs added to it."""
    stage = next((one for one in _PRECEDENCE if one in stages_of_parts), Stage.DONE)
    after = dict.fromkeys(one.partition(MORE)[0] for one in parts[0].after)
    return StepView(
        name,
        stage.value,
        tuple(one for one in after if one != name),
        parts[0].always,
        sum(len(one.jobs) for one in parts),
        sum(one.count(At.DONE) for one in parts),
        sum(one.count(At.FAILED) for one in parts),
        lambda: step_result(store, flow_id, plan, name),
        cancelled=sum(one.count(At.NEVER) for one in parts),
        _read_failures=partial(_failures, store, flow_id, parts),
    )


def _failures(store: JobStore, flow_id: str, parts: Sequence[StepPlan]) -> dict[int, StepError]:
    """Return the errors of a step's failed jobs, by their indexes among its results."""
    jobs = [(part, position) for part in parts for position in range(len(part.jobs))]
    indexes = {
        part.job_id(flow_id, position): index
        for index, (part, position) in enumerate(jobs)
        if part.jobs[position] == At.FAILED
    }
    found = {
        indexes[job.id]: StepError(job.attempts, *read_error(job.error), job.started_ms, job.finished_ms)
        for ids in in_parts(list(indexes), _RECORDS_MAX)
        for job in store.records(ids)
        if job.state is JobState.FAILED
    }
    return dict(sorted(found.items()))


def with_progress(store: JobStore, records: Sequence[JobRecord]) -> Sequence[JobRecord]:
    """Give each workflow among these the share of its jobs that have completed, as its progress."""
    flow_ids = [record.id for record in records if is_flow(record)]
    if not flow_ids:
        return records
    plans = {row.flow: plan_of(row) for row in read_flows(store, flow_ids)}
    return [one._replace(progress=_progress(one, plans[one.id])) if one.id in plans else one for one in records]


def _progress(flow: JobRecord, plan: FlowPlan) -> ProgressView:
    jobs = sum(len(step.jobs) for step in plan.steps)
    done = sum(step.count(At.DONE) for step in plan.steps)
    fraction = 1.0 if flow.state is JobState.COMPLETED else done / max(jobs, 1)  # a step may tolerate failures
    return ProgressView(fraction, f"{done:,} of {jobs:,} jobs completed", 0)


def flow_result(store: JobStore, record: JobRecord, read: Callable[[bytes], Any] | None = None) -> Any:
    """Return a completed workflow's result: that of its last step without `always`. `read` decodes each result."""
    try:
        last = first_plan(record.body).last
    except CodecError:
        last = None
    row = None if last is None else read_flow(store, record.id)
    return None if last is None or row is None else step_result(store, record.id, plan_of(row), last.name, read)


def step_result(
    store: JobStore, flow_id: str, plan: FlowPlan, name: str, read: Callable[[bytes], Any] | None = None
) -> Any:
    """Return what the jobs of a step returned. `read` decodes each result."""
    from callboard.core.results.result_types import returned_in  # noqa: PLC0415 - keeps a producer's import fast

    return step_value(store, flow_id, plan, name, read or partial(returned_in, store))


def cause_of(store: JobStore, record: JobRecord) -> tuple[JobRecord | None, int]:
    """Return a failed workflow's first job that did not complete, if still stored, and the number of failed steps.

    The leader does not copy that job's message into the workflow's error, which is not encrypted.
    """
    row = read_flow(store, record.id) if is_flow(record) and record.state is JobState.FAILED else None
    if row is None:
        return None, 0
    plan = plan_of(row)
    found = stages(plan)
    failed = [step for step in plan.steps if found[step.name] is Stage.FAILED]
    ids = (
        step.job_id(record.id, position)
        for step in failed
        for at in (At.FAILED, At.NEVER)
        for position in step.positions(at)
    )
    return next(map(store.job, ids), None), len(failed)


def is_flow(record: JobRecord) -> bool:
    """Return True if the job is a workflow's root job."""
    return record.name == FLOW_NAME
