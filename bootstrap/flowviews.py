"""Workflows as programs see them: their steps, how far each is, and what they returned."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import CodecError, NotFound
from callboard.core.notes.flowresults import results_of
from callboard.core.records import JobState
from callboard.core.storing.ids import FLOW_NAME, MEMBER
from callboard.core.workflows.additions import more_of
from callboard.core.workflows.flowplan import MORE, At
from callboard.core.workflows.flows import Stage, first_plan, plan_of, stages
from callboard.core.workflows.inputs import Source, value_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.core.workflows.flowplan import FlowPlan, StepPlan


_TELLING: Final = (Stage.OPEN, Stage.BEGINS, Stage.WAITS, Stage.FAILED, Stage.BLOCKED)
"""Of parts that are not alike, the first of these says how far the whole is."""


@dataclass(frozen=True, slots=True)
class StepView:
    """A step of a workflow as it was when it was asked for.

    Attributes:
        state: waits (for steps before it), begins, open, done, failed, or blocked (a step before it failed).
        after: the steps that it waits for.
        always: it begins however they ended.
        jobs, done, failed: how many it has, how many completed, and how many never will unless they are retried.
    """

    name: str
    state: str
    after: tuple[str, ...]
    always: bool
    jobs: int
    done: int
    failed: int
    _read: Callable[[], Any] = field(repr=False, compare=False)

    def result(self) -> Any:
        """What its job returned, or a list of what each of them did; None for one that did not complete.

        Raises:
            ResultLost: Raised when a result could not be kept.
        """
        return self._read()


def steps_of(store: JobStore, flow_id: str) -> dict[str, StepView]:
    """See `Queue.steps`."""
    row = store.flow(flow_id)
    if row is None:
        raise NotFound(f"no workflow has the id {flow_id!r}: it was never pushed here, or was pruned, purged or "
                       "forgotten", flow_id)
    plan = plan_of(row)
    found = stages(plan)
    views: dict[str, StepView] = {}
    for step in plan.steps:
        if (name := step.name.partition(MORE)[0]) not in views or name == step.name:
            parts = [one for one in (plan.step(name), *more_of(plan, name)) if one is not None]
            views[name] = _view(store, flow_id, plan, name, parts, {found[one.name] for one in parts})
    return views


def _view(store: JobStore, flow_id: str, plan: FlowPlan, name: str, parts: Sequence[StepPlan],
          stages_of_parts: set[Stage]) -> StepView:
    """A step with what running jobs added to it."""
    stage = next((one for one in _TELLING if one in stages_of_parts), Stage.DONE)
    after = dict.fromkeys(one.partition(MORE)[0] for one in parts[0].after)
    return StepView(name, stage.value, tuple(one for one in after if one != name), parts[0].always,
                    sum(len(one.jobs) for one in parts), sum(one.count(At.DONE) for one in parts),
                    sum(one.count(At.FAILED, At.NEVER) for one in parts),
                    lambda: step_result(store, flow_id, plan, name))


def flow_result(store: JobStore, record: JobRecord, read: Callable[[bytes], Any] | None = None) -> Any:
    """What a completed workflow returned: its last step that is no `always` one; `read`: of each result's bytes."""
    try:
        last = first_plan(record.body).last
    except CodecError:
        last = None
    row = None if last is None else store.flow(record.id)
    return None if last is None or row is None else step_result(store, record.id, plan_of(row), last.name, read)


def step_result(store: JobStore, flow_id: str, plan: FlowPlan, name: str,
                read: Callable[[bytes], Any] | None = None) -> Any:
    """Return what the jobs of a step returned. `read` decodes each result."""
    from callboard.core.running.taken import returned_in  # noqa: PLC0415 - who only pushes needs none of it

    step, step_id = plan.step(name), f"{flow_id}{MEMBER}{name}"
    source = Source(step_id, step is None or step.many, 0 if step is None else len(step.jobs))
    return value_of(source, results_of(store, step_id), read or partial(returned_in, store))


def cause_of(store: JobStore, record: JobRecord) -> JobRecord | None:
    """The first job that did not complete of a workflow that has failed, where that is still known.

    The leader does not copy what it said into the workflow's own error: that is not sealed.
    """
    row = store.flow(record.id) if is_flow(record) and record.state is JobState.FAILED else None
    if row is None:
        return None
    plan = plan_of(row)
    found = stages(plan)
    ids = (step.job_id(record.id, place) for step in plan.steps if found[step.name] is Stage.FAILED
           for at in (At.FAILED, At.NEVER) for place in step.places(at))
    first = next(ids, None)
    return None if first is None else store.job(first)


def is_flow(record: JobRecord) -> bool:
    """Whether the job is a workflow."""
    return record.name == FLOW_NAME
