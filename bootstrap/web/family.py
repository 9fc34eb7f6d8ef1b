"""Links and buttons that lead from a job to its parent, its children and its compensations."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.durable.restarts import lineage_of
from callboard.core.durable.sagas import saga_of
from callboard.core.monitoring.family import describe_progress
from callboard.core.records import JobState
from callboard.core.storage.ids import flow_of
from callboard.reads.family import SHOWN_MAX, parent_id, read_children, remedy_of
from callboard.reads.jobs import records_by_id
from callboard.web.commands import buttons
from callboard.web.edit_job import PREFIX
from callboard.web.job_commands import job_version

if TYPE_CHECKING:
    from callboard.core.monitoring.family import ChildView, Remedy
    from callboard.core.records import JobRecord
    from callboard.web.commands import Ask
    from callboard.web.page_context import PageContext


class ChildRow(NamedTuple):
    """A child in its parent's list."""

    name: str
    href: str
    state: str
    remark: str


def remedy_for(context: PageContext, job: JobRecord) -> Remedy:
    """Return the way to recover a job. Pass its record as stored: a redacted error names no child."""
    return context.reads.get(("remedy", job.id, job.state), lambda: remedy_of(context.client.store, job))


def relatives(context: PageContext, job: JobRecord) -> list[tuple[str, str, str]]:
    """Return the label, id and URL of each related job that explains this one."""
    parent = context.read(parent_id, job.id)
    remedy = remedy_for(context, job)
    found = [("Started by job", parent, context.to.job(parent))] if parent else []
    lineage = context.read(lineage_of, job.id)
    found += [
        (words, other, context.to.job(other))
        for words, other in (
            ("It compensates job", context.read(saga_of, flow_of(job.id))),
            ("An edited copy of job" if job.id.startswith(PREFIX) else "A fork of job", lineage.original),
            ("It was edited and run as" if lineage.fork.startswith(PREFIX) else "It was forked as", lineage.fork),
            ("It was replaced by job", remedy.successor),
        )
        if other
    ]
    if remedy.cause:
        found.append(("It failed because of job", remedy.cause, context.to.job(remedy.cause)))
    if remedy.compensated:
        href = context.to.flow(remedy.undo) if remedy.undo else context.to.job(remedy.compensated)
        words = "No retry helps, as compensations have begun:"
        if has_failed_compensation(context, remedy):
            words = "A compensation has failed. Retry that, not this job:"
        found.append((words, remedy.undo or remedy.compensated, href))
    return found


def has_failed_compensation(context: PageContext, remedy: Remedy) -> bool:
    """Return True if the compensations that a remedy names have ended with a failure."""
    undo = context.read(records_by_id, (remedy.undo,)).get(remedy.undo) if remedy.undo else None
    return undo is not None and undo.state is JobState.FAILED


def retry_buttons(context: PageContext, job: JobRecord) -> list[Ask]:
    """Return the retry button for a failed job, if a retry can help."""
    remedy = remedy_for(context, job)
    if remedy.compensated or remedy.successor:
        return []
    parent = {} if remedy.retry.id == job.id else {"parent": remedy.retry.name}
    return buttons(context, ["retry"], {"job": remedy.retry.id, "shown": job_version(remedy.retry), **parent})


def child_rows(context: PageContext, job_id: str) -> tuple[list[ChildRow], int]:
    """Return a job's children, and how many are left out."""
    children, more = context.read(read_children, job_id, SHOWN_MAX)
    return [_row(context, child) for child in children], more


def _row(context: PageContext, child: ChildView) -> ChildRow:
    is_workflow_live = child.state == "waiting" and child.job_id is None
    state = "in progress" if is_workflow_live else child.state
    words = (state, describe_progress(context.masks.child(child), with_message=context.person.sees))
    return ChildRow(
        child.name or child.id,
        context.to.job(child.job_id) if child.job_id else context.to.flow(child.id),
        "running" if is_workflow_live else child.state,
        ": ".join(filter(None, words)),
    )
