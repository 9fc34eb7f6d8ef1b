"""A workflow's page: steps, dependencies, results, errors and recovery buttons."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.durable.sagas import undone_by
from callboard.core.durable.sleepers import is_asleep
from callboard.core.error_record import read_error
from callboard.core.errors import InvalidArgument, NotFound
from callboard.core.monitoring.state_names import state_name
from callboard.core.records import JobState
from callboard.core.text.printable import count, first_line, span
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import Stage, plan_of, stages
from callboard.core.workflows.stored_plans import read_flow
from callboard.reads.jobs import records_by_id, shown_result, view_of
from callboard.reads.sleepers import sleepers_in, step_name_of
from callboard.reads.steps import compensation_names
from callboard.reads.workflows import is_flow
from callboard.web import approvals, family, graph, waits
from callboard.web.commands import Ask, buttons
from callboard.web.job_commands import job_version
from callboard.web.job_texts import value_text
from callboard.web.workflow_commands import step_label

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.durable.sleepers import Sleeper
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.core.workflows.plan import FlowPlan, StepPlan
    from callboard.web.job_texts import Line
    from callboard.web.page_context import PageContext

STEPS_MAX: Final = 200
"""The maximum steps shown. Completed steps are omitted first."""
JOBS_MAX: Final = 50
"""The number of a step's jobs per page."""
NAMES_MAX: Final = 3
TEXT_MAX: Final = 300
_STATES: Final = {
    Stage.DONE: "completed",
    Stage.FAILED: "failed",
    Stage.OPEN: "running",
    Stage.BEGINS: "waits",
    Stage.WAITS: "waits",
    Stage.BLOCKED: "never",
}
_PRECEDENCE: Final = (At.FAILED, At.NEVER, At.STOPS, At.AGAIN, At.OPEN, At.WAITS, At.DONE)
"""Job states, starting with the most informative for a step."""
_DESCRIBED_FIRST: Final = (Stage.FAILED, Stage.OPEN, Stage.BEGINS, Stage.BLOCKED, Stage.WAITS, Stage.DONE)


class Details(NamedTuple):
    """The data read for one workflow.

    Attributes:
        root: Its root job.
        held: Blocked steps, each with one step that blocks it.
        shown: The listed steps.
        described: The most informative job of each listed step, unless it was pruned.
        asleep: Jobs that sleep or wait.
        undone: The `described` jobs whose compensations have begun.
        labels: The app's names for the steps that are compensations.
    """

    root: JobRecord
    plan: FlowPlan
    stages: Mapping[str, Stage]
    held: Mapping[str, str]
    shown: Sequence[StepPlan]
    described: Mapping[str, JobRecord]
    asleep: Sequence[Sleeper]
    undone: Mapping[str, str]
    labels: Mapping[str, str]

    def label(self, step: str) -> str:
        """Return a step's name for display."""
        return self.labels.get(step, step)


class StepListRow(NamedTuple):
    """A step in the list."""

    name: str
    href: str
    state: str
    after: str
    jobs: str
    took: str
    summary: str
    actions: list[Ask]


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises NotFound."""
    flow_id = context.query.get("id", "")
    found = context.read(_read, flow_id)
    if found is None:
        raise NotFound(f"no workflow has the id {flow_id[:200]!r}; it may have been purged, forgotten or pruned")
    if name := context.query.get("step"):
        return _step_page(context, found, name)
    drawn = _drawn(context, found)
    return {
        "title": name_of(context, found.root),
        "flow": flow_id,
        "step": "",
        "sentence": _sentence(context, found),
        "under": _subheading(context, found) + _cancelled_hint(found),
        "actions": _actions(context, found),
        **_questions(context, found),
        "relatives": family.relatives(context, found.root),
        "rows": [_row(context, found, step) for step in found.shown],
        "more": len(found.plan.steps) - len(found.shown),
        "graph": graph.graph(drawn) if graph.fits(drawn) else "",
    }


def name_of(context: PageContext, root: JobRecord) -> str:
    """Return the name that the application gave the workflow. As a job's name, every role sees it."""
    return str(view_of(context.masks.masked(root)).arguments.get("name") or "workflow")[:TEXT_MAX]


def _read(store: JobStore, flow_id: str) -> Details | None:
    root = store.job(flow_id)
    row = None if root is None or not is_flow(root) else read_flow(store, flow_id)
    if root is None or row is None:
        return None
    plan = plan_of(row)
    found = stages(plan)
    first = {
        step.name for step in sorted(plan.steps, key=lambda step: _DESCRIBED_FIRST.index(found[step.name]))[:STEPS_MAX]
    }
    shown = [step for step in plan.steps if step.name in first]
    ids = {step.name: step.job_id(flow_id, _most_informative(step)) for step in shown if step.jobs}
    records = records_by_id(store, list(ids.values()))
    described = {name: records[job_id] for name, job_id in ids.items() if job_id in records}
    failed = [record.id for record in described.values() if record.state is JobState.FAILED]
    return Details(
        root,
        plan,
        found,
        _held(plan, found),
        shown,
        described,
        sleepers_in(store, flow_id, plan.steps),
        undone_by(store, failed) if failed else {},
        compensation_names(store, flow_id),
    )


def _held(plan: FlowPlan, found: Mapping[str, Stage]) -> dict[str, str]:
    """Return the steps blocked by a failure, including those that also wait for running steps."""
    held: dict[str, str] = {}
    for step in plan.steps:
        by = next((one for one in step.after if found[one] is Stage.FAILED or one in held), None)
        if by is not None and found[step.name] in (Stage.BLOCKED, Stage.WAITS) and not step.always:
            held[step.name] = by
    return held


def _asked(context: PageContext, found: Details) -> list[tuple[Sleeper, str]]:
    """Return the awaited events, each with the first job of a step that waits for it. Each job gets its own answer."""
    return [(one, name) for one in found.asleep for name in one.asks(context.now.now_ms)]


def _sleeper(context: PageContext, found: Details, step: StepPlan) -> Sleeper | None:
    """Return a sleeping job of the step, preferring one that waits for an event."""
    return min(
        (one for one in found.asleep if step_name_of(one.job.id) == step.name),
        key=lambda one: not one.asks(context.now.now_ms),
        default=None,
    )


def _most_informative(step: StepPlan) -> int:
    return next(position for at in _PRECEDENCE for position in step.positions(at))


# Sentences


def _listed(names: Sequence[str]) -> str:
    """Join names for a sentence, abbreviating a long list."""
    more = len(names) - NAMES_MAX
    shown = [*names[:NAMES_MAX], *([f"{more:,} more"] if more > 0 else [])]
    return " and ".join([", ".join(shown[:-1]), shown[-1]] if len(shown) > 1 else shown)


def _steps(found: Details, names: Sequence[str]) -> str:
    return _listed([step_label(found.label(name)) for name in names])


def _steps_in(found: Details, *which: Stage) -> list[str]:
    return [name for name, stage in found.stages.items() if stage in which]


def _sentence(context: PageContext, found: Details) -> str:
    name, state = name_of(context, found.root), found.root.state
    if state in {JobState.COMPLETED, JobState.CANCELLED}:
        return f"{name}: {state.name.lower()}."
    failed, held, running = _steps_in(found, Stage.FAILED), list(found.held), _steps_in(found, Stage.OPEN)
    if failed:
        waits = f", and {_listed(held)} wait{'s' if len(held) == 1 else ''} for {'it' if len(failed) == 1 else 'them'}"
        return f"{name}: {_steps(found, failed)} failed{waits if held else ''}."
    if events := list(dict.fromkeys(event for _, event in _asked(context, found))):
        return f"{name} waits for the event{'' if len(events) == 1 else 's'} {_listed(events)}."
    if running:
        return f"{name}: {_steps(found, running)} {'is' if len(running) == 1 else 'are'} in progress."
    return f"{name}: the next step begins within a second."


def _subheading(context: PageContext, found: Details) -> str:
    done, running, steps = len(_steps_in(found, Stage.DONE)), len(_steps_in(found, Stage.OPEN)), len(found.stages)
    end_ms = found.root.finished_ms or context.now.now_ms
    active = f", {running:,} {'is' if running == 1 else 'are'} in progress" if running else ""
    return (
        f"{done:,} of {count(steps, 'step')} {'is' if done == 1 else 'are'} done{active}; pushed "
        f"{context.when(found.root.pushed_ms)}, "
        f"{span(max(0, end_ms - found.root.pushed_ms))} {'in all' if found.root.finished_ms else 'ago'}."
    )


def _cancelled_hint(found: Details) -> str:
    """Name the remedy for a step that has failed only by a cancel. No retry helps there."""
    steps = [step for step in found.plan.steps if found.stages[step.name] is Stage.FAILED and not step.count(At.FAILED)]
    if not steps or found.root.state is JobState.CANCELLED:
        return ""
    command = shlex.join(["callboard", "rerun", found.root.id, steps[0].name])
    return f" {steps[0].name} was cancelled or has expired. To run it again, use: {command}"


# Buttons


def _actions(context: PageContext, found: Details) -> list[Ask]:
    """Return the buttons that retry failed steps and cancel the rest."""
    if _failed_with_parent(context, found):
        return family.retry_buttons(context, found.root)
    failed = [step.name for step in found.plan.steps if _to_retry(found, step)]
    fields = {"flow": found.root.id, "step": failed[0] if len(failed) == 1 else "", "steps": str(len(failed))}
    fields |= {"shown": job_version(found.root), "label": found.label(fields["step"])}
    names = [*(["retry-step"] if failed else []), *(["cancel-flow"] if found.root.state is JobState.WAITING else [])]
    return buttons(context, names, fields)


def _failed_with_parent(context: PageContext, found: Details) -> bool:
    return family.remedy_for(context, found.root).retry.id != found.root.id


def _to_retry(found: Details, step: StepPlan) -> bool:
    """Return True if the step needs a retry. One that finished with tolerated failures blocks nothing."""
    if found.root.state is JobState.CANCELLED:
        return False
    compensated = step.name in found.described and found.described[step.name].id in found.undone
    return step.count(At.FAILED) > compensated and found.stages[step.name] is not Stage.DONE


def _questions(context: PageContext, found: Details) -> dict[str, Any]:
    forms = approvals.forms_under(context, found.root.id, "workflow") if found.asleep else []
    return {
        "approvals": forms,
        "questions": [
            waits.question(context, one, name, f"Step {step_name_of(one.job.id)}", found.root.id)
            for one, name in _asked(context, found)
            if all(form.event != name for form in forms)
        ],
    }


def _row(context: PageContext, found: Details, step: StepPlan) -> StepListRow:
    record = found.described.get(step.name)
    several = sum(_to_retry(found, one) for one in found.plan.steps) > 1 and not _failed_with_parent(context, found)
    retries = several and _to_retry(found, step)
    fields = {"flow": found.root.id, "step": step.name, "steps": "1", "shown": job_version(found.root)}
    fields["label"] = found.label(step.name)
    asleep = None if step.count(At.FAILED) else _sleeper(context, found, step)
    text = waits.brief(context, asleep) if asleep else "" if record is None else _summary(context, step, record)
    return StepListRow(
        found.label(step.name),
        _href(context, found, step),
        "delayed" if asleep else _state(found, step),
        _listed([found.label(name) for name in step.after]),
        f"{step.count(At.DONE):,} of {len(step.jobs):,}" if step.many else "",
        "" if step.many or record is None else _took(context, record),
        text,
        buttons(context, ["retry-step"], fields) if retries else [],
    )


def _state(found: Details, step: StepPlan) -> str:
    return "never" if step.name in found.held else _STATES[found.stages[step.name]]


def _href(context: PageContext, found: Details, step: StepPlan) -> str:
    return (
        context.to.flow(found.root.id, step=step.name) if step.many else context.to.job(step.job_id(found.root.id, 0))
    )


def _took(context: PageContext, record: JobRecord) -> str:
    if record.started_ms is None or record.state not in {JobState.RUNNING, JobState.COMPLETED, JobState.FAILED}:
        return ""
    return span(max(0, (record.finished_ms or context.now.now_ms) - record.started_ms))


def _summary(context: PageContext, step: StepPlan, record: JobRecord) -> str:
    """Describe the result, error or state of a step's job."""
    shown = context.shown(record)
    error = read_error(shown.error)
    if record.state is JobState.FAILED:
        return first_line(f"{error.kind}: {error.message}", TEXT_MAX).rstrip(": ")
    if record.state is JobState.COMPLETED:
        result = None if step.many else shown_result(view_of(shown))
        return "completed" if result is None else f"returned {value_text(result, TEXT_MAX)}"
    if is_asleep(record):
        return "sleeps, or awaits an event or a job"
    return state_name(record) if step.count(At.OPEN, At.STOPS, At.AGAIN, At.NEVER) else ""


# The graph


def _drawn(context: PageContext, found: Details) -> dict[str, graph.Step]:
    after = graph.direct({found.label(step.name): tuple(map(found.label, step.after)) for step in found.plan.steps})
    return {
        found.label(step.name): graph.Step(
            after[found.label(step.name)],
            _state(found, step),
            _caption(context, found, step),
            _href(context, found, step),
            _fraction(found, step),
            _mark(context, found, step),
        )
        for step in found.plan.steps
    }


def _mark(context: PageContext, found: Details, step: StepPlan) -> str:
    one = _sleeper(context, found, step)
    return "" if one is None else "asks" if one.asks(context.now.now_ms) else "asleep"


def _caption(context: PageContext, found: Details, step: StepPlan) -> str:
    """Return the caption for a step's box."""
    stage = found.stages[step.name]
    if step.name in found.held:
        return f"held by {found.held[step.name]}"
    if stage in (Stage.WAITS, Stage.BEGINS):
        left = [one for one in step.after if found.stages[one] is not Stage.DONE]
        return f"waits for {found.label(left[0]) if len(left) == 1 else f'{len(left):,} steps'}" if left else "begins"
    if step.many:
        bad = step.count(At.FAILED, At.NEVER)
        return f"{bad:,} of {len(step.jobs):,} failed" if bad else f"{step.count(At.DONE):,} of {len(step.jobs):,} done"
    record, asleep = found.described.get(step.name), _sleeper(context, found, step)
    if record is None or asleep is not None:
        return str(stage.value) if asleep is None else waits.brief(context, asleep)
    if record.state is JobState.FAILED:
        return read_error(record.error).kind
    part = _fraction(found, step)
    text = f"{f'{part:.0%}, ' if part else ''}{_took(context, record)}"
    return text or ("done" if record.state is JobState.COMPLETED else state_name(record))


def _fraction(found: Details, step: StepPlan) -> float:
    """Return a step's progress, from 0.0 to 1.0."""
    if step.many:
        return step.count(At.DONE) / max(1, len(step.jobs))
    record = found.described.get(step.name)
    if record is None or record.state is not JobState.RUNNING or record.progress is None:
        return 0.0
    return record.progress.fraction or 0.0


# The jobs of one step


def _step_page(context: PageContext, found: Details, name: str) -> dict[str, Any]:
    """Return the template's variables for one step. Jobs that need attention come first."""
    step = found.plan.step(name)
    if step is None:
        raise NotFound(f"{name_of(context, found.root)} has no step {name[:200]!r}")
    start = context.query.get("from", "0")
    if not start.isascii() or not start.isdecimal() or len(start) > len(str(len(step.jobs))):
        raise InvalidArgument(f"no page of jobs begins at {start[:60]!r}")
    first = int(start)
    positions = [position for at in _PRECEDENCE for position in step.positions(at)][first : first + JOBS_MAX]
    ids = [step.job_id(found.root.id, position) for position in positions]
    records = context.read(records_by_id, tuple(ids))
    left = len(step.jobs) - first - len(positions)
    failed = step.count(At.FAILED, At.NEVER)
    return {
        "title": name,
        "flow": found.root.id,
        "step": name,
        "name": name_of(context, found.root),
        "sentence": f"{name}: {step.count(At.DONE):,} of {len(step.jobs):,} jobs are done"
        f"{f', {failed:,} did not complete' if failed else ''}.",
        "under": f"It waits for {_listed(step.after)}." if step.after else "It waits for no other step.",
        "jobs": [
            (context.to.job(job_id), _line(context, step, records[job_id])) for job_id in ids if job_id in records
        ],
        "gone": sum(job_id not in records for job_id in ids),
        "left": left,
        "older": context.to.flow(found.root.id, step=name, **{"from": first + JOBS_MAX}) if left > 0 else "",
    }


def _line(context: PageContext, step: StepPlan, record: JobRecord) -> Line:
    result = shown_result(view_of(context.shown(record))) if record.state is JobState.COMPLETED else None
    remark = _summary(context, step, record) if result is None else f"returned {value_text(result, TEXT_MAX)}"
    return context.line(record, remark)
