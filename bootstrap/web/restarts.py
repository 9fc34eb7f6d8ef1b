"""The page that previews and confirms a fork or rerun of a job, or an action on the results of a search."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, unquote

from callboard.control.bulk import PAST, Bulk, BulkReport, cautions, describe_skipped, new_fork_id, restart_job
from callboard.core.commands.reschedule import can_run_now
from callboard.core.durable.restarts import refusal
from callboard.core.durable.sagas import undone_by
from callboard.core.errors import InvalidArgument
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.text.printable import count
from callboard.web.access import RefusedError, Role
from callboard.web.commands import Ask, Command, bring, field
from callboard.web.job_commands import bulk_of, effects, task_of, version_in
from callboard.web.search import SCAN_MAX, SHOWN_MAX, Query, find

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.control.bulk import BulkAction
    from callboard.core.durable.restarts import Action
    from callboard.core.records import JobRecord
    from callboard.web.bulk import Task
    from callboard.web.page_context import Links, PageContext
    from callboard.web.search import Found

PAGE: Final = "restart"
ROLE: Final = Role.OPERATE
_ACTIONS: Final[tuple[Action, ...]] = ("fork", "rerun")
_BULK_ACTIONS: Final[tuple[BulkAction, ...]] = ("rerun", "fork", "cancel", "reschedule")
_PREVIEWED_MAX: Final = 1_000
"""The jobs of one preview. Each fork or rerun takes several reads to plan."""
_FIELDS: Final = ("action", "job", "fork", "step", "id", "q", "until", "shown")


def restart_links(context: PageContext, job: JobRecord, step: str) -> list[tuple[str, str]]:
    """Return the label and URL of each button of a step."""
    return [
        (f"{action.capitalize()} from here…", context.to.page(PAGE, action=action, job=job.id, step=step))
        for action in _ACTIONS
        if context.may(ROLE) and not refusal(action, job) and not context.read(undone_by, (job.id,))
    ]


def search_links(context: PageContext, query: Query, found: Found) -> list[tuple[str, str]]:
    """Return the buttons that preview an action on a search's results. A list of one state has its own to cancel."""
    if not (found.targets and context.may(ROLE)):
        return []
    where = {"q": query.text, "after": context.query.get("after", "")}
    actions = ["rerun", "fork"] if query.step else []
    has_live = len(found.targets) > SHOWN_MAX or any(job.state in LIVE for job in found.shown)
    if query.step and not query.state and has_live:
        actions.append("cancel")
    links = [(f"{action.capitalize()} all…", context.to.page(PAGE, action=action, **where)) for action in actions]
    if any(can_run_now(job, context.now.now_ms) for job in found.shown):
        links.append(("Run all now…", context.to.page(PAGE, action="reschedule", **where)))
    return links


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises what the action would raise for a single job."""
    if not context.may(ROLE):
        raise RefusedError(f"{context.person.name} may not do this: it needs the role {ROLE.name.lower()}")
    action, job_id, is_partial = _action(context.query), context.query.get("job"), False
    step = context.query.get("step", "") if job_id else Query.of(field(context.query, "q")).step
    fields = {"action": action, "step": quote(step)}  # a browser would change its line breaks
    if job_id and action in ("fork", "rerun"):
        fields["shown"] = version_in(context, {"job": job_id})
        report = restart_job(context.client.store, action, job_id, step or None, dry_run=True)
        fields |= {"job": job_id, "fork": new_fork_id(job_id) if action == "fork" else ""}
    else:
        fields["until"] = str(context.client.store.store_now_ms())
        report, is_partial = _preview(context, bulk_of(context, action, _step(fields)))
        fields |= {"q": context.query["q"], "id": " ".join(report.done)}
    return {
        "title": action.capitalize(),
        "tab": "jobs",
        "ask": _ask(fields) if report.done else None,
        "report": report,
        "action": action,
        "past": PAST[action],
        "cautions": effects(context, action, list(report.done)) if action == "cancel" else cautions(action, report),
        "is_partial": is_partial,
        "skipped": describe_skipped(action, report),
        "back": _back(context.to, {**fields, "fork": ""}),
    }


def _preview(context: PageContext, bulk: Bulk) -> tuple[BulkReport, bool]:
    """Return the dry run for the first matches that it applies to, and whether there may be more."""
    found = find(context, field(context.query, "q"), SCAN_MAX, context.query.get("after", ""), math.inf)
    report, job_ids = BulkReport(), [target.id for target in reversed(found.checked_targets())]
    while job_ids:
        if not (room := _PREVIEWED_MAX - len(report.done)):
            return report, True
        bulk.run(JobFilter(ids=tuple(job_ids[:room])), dry_run=True, report=report)
        del job_ids[:room]
    return report, not found.whole


def _action(fields: Mapping[str, str]) -> BulkAction:
    for action in _BULK_ACTIONS:
        if action == fields.get("action"):
            return action
    raise InvalidArgument(f"the action is one of {', '.join(_BULK_ACTIONS)}")


def _step(fields: Mapping[str, str]) -> str | None:
    return unquote(fields.get("step", "")) or None


def _ask(fields: Mapping[str, str]) -> Ask:
    action, step = _action(fields), _step(fields)
    jobs = 0 if fields.get("job") else len(field(fields, "id").split())
    label = action.capitalize() + (f" {count(jobs, 'job')}" if jobs else "")
    if action == "reschedule":
        label = f"Run {count(jobs, 'job')} now"
    start = f" from “{step}”" if step and action in _ACTIONS else ""
    return Ask(
        PAGE,
        label,
        f"{label}{'' if jobs else ' job ' + field(fields, 'job')}{start}?",
        {name: fields[name] for name in _FIELDS if fields.get(name)},
        str(jobs) if jobs > 1 else "",
        "fail" if action == "cancel" else "main",
    )


def _execute(context: PageContext, fields: Mapping[str, str]) -> Task | str:
    action = _action(fields)
    if fields.get("job") and action in ("fork", "rerun"):
        restart_job(
            context.client.store,
            action,
            fields["job"],
            _step(fields),
            by=context.person.name,
            fork_id=field(fields, "fork") if action == "fork" else None,
        )
        return f"Job {fields['job']} was {PAST[action]}."
    title = "Run now" if action == "reschedule" else action.capitalize()
    return task_of(context, title, bulk_of(context, action, _step(fields)), fields)


def _back(to: Links, fields: Mapping[str, str]) -> str:
    job_id = fields.get("fork") or fields.get("job")
    return to.job(job_id) if job_id else to.page("jobs", q=fields.get("q", ""))


bring({PAGE: Command(ROLE, _ask, _execute, _back, version=version_in)})
