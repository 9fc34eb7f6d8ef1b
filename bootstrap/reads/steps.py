"""Read the steps of a workflow or of a durable function."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.durable.children import parent_of
from callboard.core.durable.sagas import saga_of, undone_by
from callboard.core.error_record import read_error
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.step_views import HistoryStep, StepError, history_steps, with_state
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.workflows.plan import Root
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flow, read_flows
from callboard.reads.histories import read_history
from callboard.reads.results import returned_by
from callboard.reads.step_results import stored_result
from callboard.reads.workflows import cause_of, is_flow, steps_of

if TYPE_CHECKING:
    from callboard.core.monitoring.history import Entry, History
    from callboard.core.monitoring.step_views import StepView
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_CHILDREN_MAX: Final = 50
"""The children without a stored outcome whose records are read, failed ones first."""


class RunView(NamedTuple):
    """A durable function's history, and the steps that it amounts to."""

    history: History
    steps: list[HistoryStep]

    @property
    def views(self) -> dict[str, StepView]:
        """The steps that have begun, by name."""
        return {view.name: view for view, _ in self.steps if view.state != "waits"}

    @property
    def tokens(self) -> tuple[int, int]:
        """The input and output tokens of all steps."""
        return sum(view.input_tokens for view, _ in self.steps), sum(view.output_tokens for view, _ in self.steps)


def step_views(store: JobStore, job_id: str) -> dict[str, StepView]:
    """See `Queue.steps`."""
    job = find_job(store, job_id)
    if job is None or is_flow(job):
        return steps_of(store, job_id)
    run = read_run(store, job)
    if run.history.error is not None:
        raise run.history.error
    return run.views


def read_run(store: JobStore, job: JobRecord) -> RunView:
    """Read a job's steps. Encrypted or damaged parts are left out, and the history says so."""
    history = read_history(store, job)
    if not history.entries:
        return RunView(history, [])

    def result(entry: Entry) -> Any:
        is_stored = entry.what != "event" and history.stored.get(entry.name)
        return stored_result(store, history.stored, entry.name) if is_stored else entry.value

    steps = history_steps(job, history.stored, history.entries, store.store_now_ms(), result)
    _follow_children(store, steps)
    return RunView(history, steps if job.state in LIVE else _with_compensations(store, job, steps))


def _follow_children(store: JobStore, steps: list[HistoryStep]) -> None:
    """Add to the children whose results the job has not taken what their own records say."""
    positions = {view.child: at for at, (view, _) in enumerate(steps) if view.child and not view.done}
    states = states_of(store, list(positions))
    pruned = [child for child in positions if states.get(child) in (None, JobState.FORGOTTEN)]
    completed = [child for child, state in states.items() if state is JobState.COMPLETED]
    completed += [
        row.flow for part in in_parts(pruned) for row in read_flows(store, part) if plan_of(row).root is Root.DONE
    ]
    for child in completed:
        view, entry = steps[positions[child]]
        if entry.error is None:
            view = replace(with_state(view, "done"), _read=partial(_child_result, store, child))
            steps[positions[child]] = HistoryStep(view, entry._replace(state="done"))
    chosen = sorted(states, key=lambda child: states[child] is not JobState.FAILED)[:_CHILDREN_MAX]
    for record in store.records(chosen) if chosen else ():
        steps[positions[record.id]] = _with_outcome(store, steps[positions[record.id]], record)


def _child_result(store: JobStore, child: str) -> Any:
    """Read a completed child's result without its record, which may be pruned. Raises NotFound."""
    link, steps = parent_of(store, child), steps_of(store, child)
    return steps[link.last_step].result() if link is not None and link.last_step else None


def _with_compensations(store: JobStore, job: JobRecord, steps: list[HistoryStep]) -> list[HistoryStep]:
    """Move the compensations that have begun to the end, in the order in which they run."""
    undos = [step for step in reversed(steps) if step.entry.what == "undo"]
    flow_id = undone_by(store, [job.id]).get(job.id) if undos else None
    if not flow_id or (row := read_flow(store, flow_id)) is None:
        return steps
    ids = [step.job_id(flow_id, 0) for step in plan_of(row).steps]
    jobs = {one.id: one for one in store.records(ids)}
    begun: dict[str, HistoryStep] = {}
    for step, job_id in zip(undos, ids, strict=False):
        if (undo := jobs.get(job_id)) is not None:
            view = replace(step.view, child=job_id, started_ms=undo.started_ms or undo.taken_ms or undo.pushed_ms)
            begun[view.name] = _with_outcome(store, step._replace(view=view), undo)
    return [*(step for step in steps if step.entry.what != "undo" or step.view.name not in begun), *begun.values()]


def compensation_names(store: JobStore, flow_id: str) -> dict[str, str]:
    """Return the names that a saga gave its compensations, by step of their workflow. Other workflows have none."""
    saga = saga_of(store, flow_id)
    if not saga or (job := store.job(saga)) is None or (row := read_flow(store, flow_id)) is None:
        return {}
    names = [entry.name for entry in reversed(read_history(store, job).entries) if entry.what == "undo"]
    steps = [step.name for step in plan_of(row).steps]
    return dict(zip(steps, names, strict=True)) if len(steps) == len(names) else {}


def _with_outcome(store: JobStore, step: HistoryStep, job: JobRecord) -> HistoryStep:
    """Return a child or a compensation with the state, end, result and error of its job."""
    view, entry = replace(step.view, finished_ms=job.finished_ms), step.entry
    if job.state is JobState.FAILED:
        error = read_error((cause_of(store, job)[0] or job).error)
        view = replace(view, errors=(StepError(1, *error, view.started_ms, job.finished_ms),))
        entry = entry if entry.error else entry._replace(state="failed", error=(error.kind, error.message))
    elif entry.error is not None or job.state is JobState.FORGOTTEN:
        return step
    elif job.state is JobState.COMPLETED:
        view, entry = replace(view, _read=partial(returned_by, store, job)), entry._replace(state="done")
    else:
        entry = entry._replace(state="begun" if job.state in LIVE else "cancelled")
    return step._replace(
        view=with_state(view, {"done": "done", "begun": "open"}.get(entry.state, "failed")), entry=entry
    )
