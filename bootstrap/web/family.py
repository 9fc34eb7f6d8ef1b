"""Links and buttons that lead from a job to its parent, its children and its compensations."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.monitoring.family import describe_progress
from callboard.reads.family import SHOWN_MAX, parent_id, read_children, remedy_of
from callboard.web.commands import ORDERS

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
    note: str


def remedy_for(look: PageContext, job: JobRecord) -> Remedy:
    """Return the way to recover a job. Pass its record as stored: a redacted error names no child."""
    return look.reads.get(("remedy", job.id, job.state), lambda: remedy_of(look.client.store, job))


def relatives(look: PageContext, job: JobRecord) -> list[tuple[str, str, str]]:
    """Return the label, id and URL of each related job that explains this one."""
    parent = look.reads.get(("parent", job.id), lambda: parent_id(look.client.store, job.id))
    remedy = remedy_for(look, job)
    found = [("Started by job", parent, look.to.job(parent))] if parent else []
    if remedy.cause:
        found.append(("It failed because of job", remedy.cause, look.to.job(remedy.cause)))
    if remedy.compensated:
        href = look.to.flow(remedy.undo) if remedy.undo else look.to.job(remedy.compensated)
        found.append(("No retry helps, as compensations have begun:", remedy.undo or remedy.compensated, href))
    return found


def retry_buttons(look: PageContext, job: JobRecord) -> list[Ask]:
    """Return the retry button for a failed job, if a retry can help."""
    remedy = remedy_for(look, job)
    if remedy.compensated or not look.may(ORDERS["retry"].role):
        return []
    parent = {} if remedy.retry.id == job.id else {"parent": remedy.retry.name}
    return [ORDERS["retry"].ask({"id": remedy.retry.id, "job": remedy.retry.id, **parent})]


def child_rows(look: PageContext, job_id: str) -> tuple[list[ChildRow], int]:
    """Return a job's children, and how many are left out."""
    children, more = look.reads.get(("children", job_id), lambda: read_children(look.client.store, job_id, SHOWN_MAX))
    return [_row(look, child) for child in children], more


def _row(look: PageContext, child: ChildView) -> ChildRow:
    under_way = child.state == "waiting" and child.job_id is None
    words = ("under way" if under_way else child.state, describe_progress(child, with_message=look.person.sees))
    return ChildRow(child.name or child.id, look.to.job(child.job_id) if child.job_id else look.to.flow(child.id),
                    "running" if under_way else child.state, ": ".join(filter(None, words)))
