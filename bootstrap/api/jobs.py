"""Reads of jobs on behalf of a token or link. These functions block."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.api.bodies import Failure, JobStatus, Progress, Times, Wait
from callboard.api.problems import no_such_job
from callboard.core.durable.events import all_awaited_by, is_spent_timer
from callboard.core.durable.primitives import WORDING
from callboard.core.grants import Link
from callboard.core.kv.values import LIST_NAME_MAX
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import find_job
from callboard.core.scheduling.replacements import with_causes
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.storage.store_clock import instant
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flow
from callboard.reads.inboxes import read_inbox
from callboard.reads.jobs import tenant_of, view_of
from callboard.reads.sleepers import sleeper_of, sleepers_in
from callboard.reads.workflows import with_progress

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.durable.events import Awaited
    from callboard.core.grants import Grant
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_WAITS_MAX: Final = 50


def covered_job(store: JobStore, grant: Grant, job_id: str) -> JobRecord:
    """Return the job if the grant covers it. Raises Refusal."""
    # No store is asked for what can't be an id: MariaDB would ignore trailing spaces, and PostgreSQL refuses NUL.
    is_id = len(job_id) <= LIST_NAME_MAX and job_id.isascii() and job_id.isprintable() and " " not in job_id
    job = find_job(store, job_id) if is_id else None
    if job is None or job.state is JobState.FORGOTTEN:
        raise no_such_job()
    if not (grant.covers(job.pushed_ms) if isinstance(grant, Link) else grant.covers(job.name, tenant_of(job))):
        raise no_such_job()
    return job


def status_of(store: JobStore, job: JobRecord) -> JobStatus:
    """Return the public view of a job or workflow."""
    view = view_of(with_progress(store, with_causes(store, [job]))[0])
    flow = read_flow(store, job.id) if job.name == FLOW_NAME and job.state is JobState.WAITING else None
    sleepers = [sleeper_of(store, job)] if flow is None else sleepers_in(store, job.id, plan_of(flow).steps)
    return JobStatus(
        job.id,
        job.name,
        view.state,
        view.attempts,
        view.progress and Progress(*view.progress),
        _waits(one for sleeper in sleepers if sleeper is not None for one in sleeper.waits),
        Failure(view.error_kind) if view.error_kind else None,
        Times(view.pushed_at, view.due_at, view.started_at, view.finished_at),
        read_inbox(store, job).count,
    )


def read_waits(store: JobStore, job_ids: Sequence[str]) -> dict[str, list[Wait]]:
    """Return the waits of those jobs that are asleep, by batched reads."""
    found = {
        job_id: waits for part in in_parts(job_ids) for job_id, waits in all_awaited_by(store, part, _WAITS_MAX).items()
    }
    states = states_of(store, list(found))
    waiting = [job_id for job_id, state in states.items() if state in (JobState.DELAYED, JobState.WAITING)]
    now_ms = store.store_now_ms() if waiting else 0
    return {job_id: _waits(found[job_id]) for job_id in waiting if not is_spent_timer(found[job_id][0], now_ms)}


def _waits(awaited: Iterable[Awaited]) -> list[Wait]:
    waits = (
        Wait(WORDING[one.what].api_kind, one.name, None if one.until_ms is None else instant(one.until_ms))
        for one in awaited
    )
    return list(dict.fromkeys(waits))[:_WAITS_MAX]
