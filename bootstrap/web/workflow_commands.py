"""The buttons that retry a workflow's failed steps or cancel it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.errors import NotFound
from callboard.core.records import JobState
from callboard.core.workflows.plan import At, FlowPlan
from callboard.core.workflows.progress import Stage, plan_of, stages
from callboard.core.workflows.stored_plans import read_flow
from callboard.web.access import Role
from callboard.web.commands import Ask, Command, bring, field, number_in, plain_button
from callboard.web.job_commands import cancel, effects, job_in, job_version, left_out, retry_dry_run, retry_task

if TYPE_CHECKING:
    from callboard.core.records import JobRecord
    from callboard.web.commands import Fields
    from callboard.web.page_context import Links, PageContext


def step_label(name: str) -> str:
    """Return a step's name for a sentence. Generated names are quoted, or they would read as plain words."""
    return f"step “{name}”" if name in {"job", "jobs"} else name


def _root(context: PageContext, fields: Fields) -> JobRecord:
    return job_in(context, {"job": fields["flow"]})


def _retry_button(fields: Fields) -> Ask:
    """Build the button that retries one step or all failed steps."""
    step, steps = fields.get("step", ""), number_in(fields, "steps")
    label = fields.get("label", step)
    what = step_label(label) or f"{steps:,} steps"
    question = f"Retry {what}? What waits for {'it' if steps == 1 else 'them'} goes on when that is done."
    sent = {"flow": field(fields, "flow"), "step": step, "label": label, "steps": str(steps)}
    return Ask("retry-step", f"Retry {what} and go on", question, sent, tone="main")


def _preview_retry(context: PageContext, fields: Fields) -> Ask:
    flow_id, store = fields["flow"], context.client.store
    until_ms = store.store_now_ms()
    row = None if _root(context, fields).state is JobState.CANCELLED else read_flow(store, flow_id)
    plan = FlowPlan() if row is None else plan_of(row)
    found = stages(plan)  # tolerated failures block nothing
    steps = [
        step for step in plan.steps if fields.get("step", "") in {"", step.name} and found[step.name] is not Stage.DONE
    ]
    ids = [step.job_id(flow_id, position) for step in steps for position in step.positions(At.FAILED)]
    if not ids:
        raise NotFound("there are no failed jobs left to retry, or the workflow was cancelled")
    report = retry_dry_run(context, ids, until_ms)
    ask = _retry_button(fields)._replace(effects=[*effects(context, "retry", list(report.done)), *left_out(report)])
    return ask.carrying(id=" ".join(report.done), until=str(until_ms))


_cancel_button = plain_button(
    "cancel-flow",
    "Cancel the rest",
    "flow",
    "Cancel every step that is not done? Steps set to always run will still run.",
    "fail",
)


def _version(context: PageContext, fields: Fields) -> str:
    return job_version(_root(context, fields))


def _back(to: Links, fields: Fields) -> str:
    return to.flow(field(fields, "flow"))


bring(
    {
        "retry-step": Command(Role.OPERATE, _retry_button, retry_task, _back, _preview_retry, _version),
        "cancel-flow": Command(
            Role.OPERATE,
            _cancel_button,
            lambda context, fields: cancel(context, _root(context, fields)),
            _back,
            lambda context, f: _cancel_button(f)._replace(effects=effects(context, "cancel", [f["flow"]])),
            _version,
        ),
    }
)
