"""Reruns of workflow steps. The leader's part is in `core/workflows/rerun.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.checks import did_you_mean, text
from callboard.core.durable import approvals
from callboard.core.durable.events import event_id
from callboard.core.durable.history import History, load_history
from callboard.core.durable.published import drop_values
from callboard.core.errors import Conflict, NotFound
from callboard.core.kv.kinds import AWAITS, EVENT
from callboard.core.kv.values import Change, Drop, Move
from callboard.core.lifecycle import Event
from callboard.core.records import JobState
from callboard.core.scheduling.replacements import check_not_replaced
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.workflows import rerun as stored
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.rerun import ENDED, following
from callboard.core.workflows.stored_plans import read_flow

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.workflows.plan import StepPlan


def is_plain_job(store: JobStore, job_id: str) -> bool:
    """Return True if the id is a job's, and not a workflow's."""
    return (job := store.job(job_id)) is not None and job.name != FLOW_NAME


def rerun(store: JobStore, flow_id: str, step: str) -> None:
    """Run a step again, and then all steps that depend on it. The request is durable when this returns.

    Their jobs lose their stored progress, and wait again for events that they had received or awaited.

    Raises:
        NotFound: The workflow or step does not exist, or a job of these steps is no longer retained.
        Conflict: The workflow was cancelled or replaced, or a job of these steps is in progress or has added jobs.
        CodecError: The jobs' stored progress can't be read, for example without the payload key.
    """
    state = store.job_states([text(flow_id, "a workflow's id", 400)]).get(flow_id, JobState.FORGOTTEN)
    row = None if state is JobState.FORGOTTEN else read_flow(store, flow_id)
    plan = None if row is None else plan_of(row)
    if plan is None or not plan.steps:
        raise _unknown(flow_id)
    if state is JobState.CANCELLED:
        raise Conflict(f"workflow {flow_id} was cancelled, and stays so: push it again", job=flow_id)
    check_not_replaced(store, flow_id)
    steps = following(plan, text(step, "a step's name"))
    if not steps:
        names = [one.family for one in plan.steps]
        raise NotFound(f"workflow {flow_id} has no step {step!r}{did_you_mean(step, names)}", flow_id)
    drops = list(_drops(store, flow_id, _ended_jobs(store, flow_id, steps)))
    change = Change(
        drops,
        moves=[Move(flow_id, Event.RESUME)],
        feed_items=[(flow_id, JobState.RUNNING, step.encode())],
        owner=flow_id,
    )
    if not store.apply_changes([change], durable=True).done[0]:
        raise _unknown(flow_id)


def _unknown(flow_id: str) -> NotFound:
    return NotFound(
        f"no job and no workflow with steps has the id {flow_id!r}: it was never pushed here, or was "
        "pruned, purged or forgotten",
        flow_id,
    )


def _ended_jobs(store: JobStore, flow_id: str, steps: Sequence[StepPlan]) -> list[str]:
    """Return the ids of the jobs to rerun. Their own states decide, since the leader's plan may lag behind."""
    ids = [step.job_id(flow_id, position) for step in steps for position in step.positions(*ENDED, At.OPEN, At.STOPS)]
    over = stored.ended(store, ids)
    other = next((job_id for job_id in ids if job_id not in over), None)
    if other is None:
        return ids
    if store.job_states([other]).get(other, JobState.FORGOTTEN) is JobState.FORGOTTEN:
        raise NotFound(f"job {other} is not kept any more, and can't be rerun: push the workflow again", other)
    raise Conflict(
        f"job {other} would be rerun, and is under way: wait for it, or `callboard cancel {other}` first", job=other
    )


def _drops(store: JobStore, flow_id: str, job_ids: Sequence[str]) -> Iterator[Drop]:
    """Yield deletions of the jobs' events and values. They go now, so that an event sent right after counts as new."""
    for job_id in stored.remembering(store, job_ids):
        entries = load_history(store, job_id)
        if stored.has_added(entries):
            raise Conflict(
                f"job {job_id} has added jobs to the workflow, and would add them again: rerun what it has "
                "added, or push the workflow again",
                job=job_id,
            )
        yield from (Drop(AWAITS, job_id), *approvals.drops(job_id), *drop_values(job_id, entries))
        history = History(entries)
        events = {*history.waits("event").names(), *history.asked.names()}
        yield from (
            Drop(EVENT, event_id(mailbox_id, name)) for name in sorted(events) for mailbox_id in (flow_id, job_id)
        )
