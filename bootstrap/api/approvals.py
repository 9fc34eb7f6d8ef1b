"""The approvals that a token or link may see and answer. These functions block."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.api.bodies import ApprovalPage, OpenApproval
from callboard.api.jobs import covered_job
from callboard.api.problems import LOG
from callboard.core.durable.approvals import question_id
from callboard.core.durable.events import read_question
from callboard.core.grants import Link, matches
from callboard.core.kv.kinds import DATA
from callboard.core.kv.store import entries_by_id
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.changes import API_SEND
from callboard.reads.approvals import approvals_under, masked

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.api.service import ApiCall
    from callboard.core.grants import Grant
    from callboard.core.records import JobRecord
    from callboard.reads.approvals import Approval


def visible(grant: Grant, found: Iterable[Approval]) -> list[Approval]:
    """Keep those within the grant. A link sees only what it may answer: its reader may be the job's end user."""
    if isinstance(grant, Link):
        return [one for one in found if matches(one.name, grant.send)]
    return [
        one for one in found if grant.covers(one.job_name, one.tenant) and (grant.read or matches(one.name, grant.send))
    ]


def of_job(call: ApiCall) -> list[Approval]:
    """Return those of the request's job and its descendants. Raises Refusal."""
    store = call.service.client.store
    return visible(call.grant, approvals_under(store, covered_job(store, call.grant, call.job_id).id))


def is_closed(call: ApiCall, job: JobRecord) -> bool:
    """Return True if a live job no longer asks the link's question. An answer would count for its next one, unseen."""
    store = call.service.client.store
    return (
        job.state in LIVE
        and bool(entries_by_id(store, DATA, [question_id(job.id, call.event)]))
        and not read_question(store, job.id, call.event).waiters
        and not of_job(call)
    )


def as_page(found: Iterable[Approval], masks: tuple[str, ...], after: int | None = None) -> ApprovalPage:
    """Return the body of a list."""
    return ApprovalPage(
        [
            OpenApproval(
                one.job_id,
                one.job_name,
                one.tenant,
                one.name,
                one.question or one.summary,
                masked(one.details, masks),
                one.asked_at,
                one.expires_at,
            )
            for one in found
        ],
        after,
    )


def answer(call: ApiCall, approval: Approval, *, approved: bool, reason: str, user: str = "") -> bool:
    """Answer in the grant's name. `user` is only the caller's claim, so it does not replace that name."""
    queue, by = call.service.client.queue, call.grant.by
    accepted = queue.answer(approval, approved, by=f"{by} for {user}" if user else by, reason=reason)
    LOG.info("%s sent the event %r to job %s%s", by, approval.name, approval.job_id, "" if accepted else " too late")
    if accepted:
        call.service.changes.count(queue.store, API_SEND, approval.queue, by)
    return accepted
