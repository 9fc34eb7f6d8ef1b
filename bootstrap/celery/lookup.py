"""Finding a task by its id, and waiting for it: alone, in a chain, group or chord, or before it is pushed."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.celery import states
from callboard.celery.remote import Meta, job_id_of, meta_of
from callboard.celery.result_meta import TASK, load
from callboard.core.durable.events import awaited_by
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import NotFound, ResultTimeout
from callboard.core.storage.ids import FLOW_NAME, flow_of, is_member
from callboard.core.workflows.plan import At, ahead
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flow
from callboard.reads.results import POLL_S, deadline_of, wait_end, with_retries
from callboard.reads.results import current_record as record_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.core.records import JobRecord
    from callboard.core.workflows.plan import FlowPlan
    from callboard.queue import Queue

REPLACED: Final = "it is replaced by another task"
"""The error text of a replaced task's job while it waits."""
_UNKNOWN_S: Final = 0.1
"""The poll interval for a task that has not been pushed yet, for which there is no notification."""


def job_of(queue: Queue, task_id: str) -> str:
    """Return a task's job id. It is the task's id, unless that was set on a signature in a chain, group or chord."""
    found = load(queue.store, TASK, task_id)
    return found if isinstance(found, str) else job_id_of(task_id)


def state_of_task(queue: Queue, task_id: str, *, tracks_start: bool) -> Meta:
    """Return a task's state. A task that can no longer start has the state of the dependency that failed."""
    meta = meta_of(queue, task_id, tracks_start=tracks_start)
    if meta.view is None and (job_id := job_of(queue, task_id)) != job_id_of(task_id):
        meta = meta_of(queue, job_id, tracks_start=tracks_start)
    view = meta.view
    if view is None or meta.state in states.READY_STATES:
        return meta
    if view.name == FLOW_NAME:  # it has the id of its last task
        plan = plan_in(queue, view.id)
        last = None if plan is None else plan.last
        if last is not None and not last.many:
            found = state_of_task(queue, last.job_id(view.id, 0), tracks_start=tracks_start)
            return meta if found.state == states.SUCCESS else found  # `get` waits for the workflow's end
    elif view.state == "waiting" and (cause := _held_up_by(queue, view.id)) is not None:
        return meta_of(queue, cause, tracks_start=False)._replace(view=view)
    elif REPLACED in view.error:
        return _of_replacement(queue, view.id, tracks_start=tracks_start)._replace(view=view)
    return meta


def _of_replacement(queue: Queue, job_id: str, *, tracks_start: bool) -> Meta:
    """Return the replacement's state while it runs, else PENDING."""
    awaited = awaited_by(queue.store, [job_id]).get(job_id)
    if awaited is not None and awaited.what is WaitKind.JOB:
        found = state_of_task(queue, awaited.mailbox_id, tracks_start=tracks_start)
        if found.state not in states.READY_STATES:
            return found
    return Meta(states.PENDING)


def plan_in(queue: Queue, flow_id: str) -> FlowPlan | None:
    """Return a workflow's current plan, or None if it is gone."""
    row = read_flow(queue.store, flow_id)
    return None if row is None else plan_of(row)


def first_failed(plan: FlowPlan, flow_id: str, steps: Collection[str]) -> str | None:
    """Return the id of the first job of these steps that ended without a result."""
    return next(
        (
            step.job_id(flow_id, position)
            for at in (At.FAILED, At.NEVER)
            for step in plan.steps
            if step.family in steps
            for position in step.positions(at)
        ),
        None,
    )


def _held_up_by(queue: Queue, job_id: str) -> str | None:
    """Return the id of the failed job that blocks this one, if any."""
    plan = plan_in(queue, flow_of(job_id)) if is_member(job_id) else None
    found = None if plan is None else plan.locate(job_id)
    if plan is None or found is None:
        return None
    return first_failed(plan, flow_of(job_id), ahead(plan, found[0].after))


def await_end(queue: Queue, task_id: str, timeout: float | None, *, promised: bool) -> JobRecord:
    """Wait for a task, and return the job that has its outcome: its own, or the failed one that blocks it.

    Raises:
        ResultTimeout: The task did not end in time.
        NotFound: It was not pushed in time. Without a timeout this is raised at once, unless it is `promised`.
    """
    deadline_s, job_id = deadline_of(None if timeout is None else max(timeout, 0)), job_id_of(task_id)
    while True:
        until_s = min(deadline_s, time.monotonic() + POLL_S) if is_member(job_id) else deadline_s
        try:
            return wait_end(queue.store, job_id, deadline_s, timeout, until_s)
        except ResultTimeout:
            if (cause := with_retries(partial(_held_up_by, queue, job_id), deadline_s)) is not None:
                return with_retries(partial(record_of, queue.store, cause), deadline_s)
            if until_s >= deadline_s:
                raise
        except NotFound:
            if (found := with_retries(partial(job_of, queue, task_id), deadline_s)) != job_id:
                job_id = found
            elif time.monotonic() >= deadline_s or (timeout is None and not promised):
                raise
            else:
                time.sleep(_UNKNOWN_S)
