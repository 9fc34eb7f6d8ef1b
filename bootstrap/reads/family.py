"""Read a job's parent and children, and follow a failure from one to the other."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from callboard.core.durable.child_failures import failed_with_child, read_failure
from callboard.core.durable.children import children_of, parents_of
from callboard.core.durable.events import awaited_at
from callboard.core.durable.refusals import refused_among
from callboard.core.durable.sagas import undone_by
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import CodecError
from callboard.core.limits.held_keys import held_key_of
from callboard.core.monitoring.family import ChildView, Remedy, repeats_failure
from callboard.core.monitoring.refused_jobs import ASK_REFUSED
from callboard.core.monitoring.state_names import state_name
from callboard.core.records import JobState
from callboard.core.scheduling.replacements import successors_of
from callboard.core.storage.ids import CHILD, flow_of
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flows
from callboard.reads.histories import read_steps
from callboard.reads.workflows import cause_of, is_flow

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import FlowRow, JobRecord

SHOWN_MAX: Final = 50
"""Children that a page or a command lists."""
_ALL: Final = 1 << 30
_BATCH: Final = 200  # jobs in one read: each may carry a megabyte
_DEPTH_MAX: Final = 50
"""Jobs through which a failure is followed, in each direction."""


def parent_ids(store: JobStore, job_ids: Sequence[str]) -> dict[str, str]:
    """Return the parent of each of these jobs that is a child workflow or belongs to one."""
    flows = list({flow_of(job_id) for job_id in job_ids if job_id.startswith(CHILD)})
    found = {flow: link.parent for part in in_parts(flows) for flow, link in parents_of(store, part).items()}
    for flow in set(flows).difference(found):  # without a stored link, the parent is known while it waits
        for job_id, awaited in awaited_at(store, flow, _BATCH).items():
            if awaited.what is WaitKind.JOB:
                found[flow] = job_id
    return {job_id: found[flow_of(job_id)] for job_id in job_ids if flow_of(job_id) in found}


def parent_id(store: JobStore, job_id: str) -> str | None:
    """Return the id of the job that started this one, or the workflow that this one belongs to."""
    return parent_ids(store, [job_id]).get(job_id)


def read_children(store: JobStore, job_id: str, limit: int = _ALL) -> tuple[list[ChildView], int]:
    """Return a job's children, oldest first, and how many are left out. Completed ones are left out first."""
    known = {link.child: ChildView(link.child, link.name, "gone") for link in children_of(store, job_id, _ALL)}
    with suppress(CodecError):  # without the payload key, the links have to do
        for step in read_steps(store, job_id):
            if child := step.begun.child:
                known.pop(child, None)  # step records have the exact order, and the children without a link
                known[child] = ChildView(child, step.name, "completed" if step.done else "gone")
    for child, state in states_of(store, list(known)).items():
        if state is not JobState.FORGOTTEN:
            known[child] = replace(known[child], state=state.name.lower())
    chosen = set(sorted(known, key=lambda child: known[child].state != "completed")[-limit:])
    shown = [child for child in known if child in chosen]
    views = [view for part in in_parts(shown, _BATCH) for view in with_progress(store, [known[one] for one in part])]
    return views, len(known) - len(views)


def with_progress(store: JobStore, children: Sequence[ChildView]) -> list[ChildView]:
    """Return the children with the counts of their jobs, and the state and progress of a single one."""
    rows = {row.flow: row for row in read_flows(store, [child.id for child in children])} if children else {}
    views = [_counted(child, rows[child.id]) if child.id in rows else child for child in children]
    jobs = _records(store, (view.job_id for view in views if view.job_id))
    return [_with_job(view, jobs.get(view.job_id or "")) for view in views]


def _counted(child: ChildView, row: FlowRow) -> ChildView:
    steps = [step for step in plan_of(row).steps if step.jobs]
    jobs = sum(len(step.jobs) for step in steps)
    return replace(
        child,
        jobs=jobs,
        done=sum(step.count(At.DONE) for step in steps),
        failed=sum(step.count(At.FAILED, At.NEVER) for step in steps),
        job_id=steps[0].job_id(child.id, 0) if jobs == 1 else None,
    )


def _with_job(child: ChildView, job: JobRecord | None) -> ChildView:
    if job is None or job.state is JobState.FORGOTTEN:
        return replace(child, job_id=None)
    # The workflow around a job fails if that job is cancelled.
    shows_job = child.state == "waiting" or (child.state == "failed" and job.state is JobState.CANCELLED)
    return replace(
        child,
        state=state_name(job) if shows_job else child.state,
        progress=None if job.progress is None else (job.progress.fraction, job.progress.message),
    )


def _records(store: JobStore, job_ids: Iterable[str]) -> dict[str, JobRecord]:
    return {job.id: job for part in in_parts(list(set(job_ids)), _BATCH) for job in store.records(part)}


def remedies(store: JobStore, jobs: Sequence[JobRecord]) -> dict[str, Remedy]:
    """Return the way to recover each failed job, based on the job and its parents."""
    found = {job.id: Remedy(job) for job in jobs}
    reached = {job.id: job.id for job in jobs}
    for _ in range(_DEPTH_MAX):
        ids = list(set(reached.values()))
        undone = {job_id: undo for part in in_parts(ids) for job_id, undo in undone_by(store, part).items()}
        parents = parent_ids(store, ids)
        failed = {job.id: job for job in _records(store, parents.values()).values() if failed_with_child(job)}
        found |= {
            job_id: found[job_id]._replace(compensated=top, undo=undone[top])
            for job_id, top in reached.items()
            if top in undone
        }
        reached = {
            job_id: parents[top] for job_id, top in reached.items() if top not in undone and parents.get(top) in failed
        }
        if not reached:
            break
        found |= {job_id: Remedy(failed[top]) for job_id, top in reached.items()}
    return found


def remedy_of(store: JobStore, job: JobRecord) -> Remedy:
    """Return the way to recover a job, considering its children too. A cancelled job may have compensations."""
    if job.state not in (JobState.FAILED, JobState.CANCELLED):
        return Remedy(job)
    successor = successors_of(store, [job.id]).get(job.id, "")
    if job.state is JobState.CANCELLED:
        undone = undone_by(store, [job.id])
        return Remedy(job, job.id if undone else "", undone.get(job.id, ""), successor=successor)
    below = _failed_below(store, job)
    remedy = remedies(store, [job])[job.id]._replace(
        cause=_cause_among(below),
        successor=successor,
        is_refused=bool(refused_among(store, [job.id])),
        held_key=held_key_of(store, job),
    )
    if below and not remedy.compensated and (undone := undone_by(store, [one.id for one in below])):
        return remedy._replace(compensated=min(undone), undo=undone[min(undone)])
    return remedy


def refused_below(store: JobStore, job_ids: Collection[str]) -> str | None:
    """Return a refused job that is one of these jobs or workflows, belongs to one, or descends from one."""
    ids = [entry.id for entry in store.read_entries([ASK_REFUSED]).entries[0]]
    reached = {job_id: job_id for job_id, state in states_of(store, ids).items() if state is JobState.FAILED}
    for _ in range(_DEPTH_MAX):
        for top, refused in reached.items():
            if top in job_ids or flow_of(top) in job_ids:
                return refused
        links = parents_of(store, reached)
        reached = {links[flow_of(top)].parent: refused for top, refused in reached.items() if flow_of(top) in links}
    return None


def has_listed_cause(store: JobStore, job: JobRecord) -> bool:
    """Return True if a job only repeats the failure of a child or step that is on the failed list itself."""
    return repeats_failure(job) and bool(_cause_among(_failed_below(store, job)))


def _cause_among(jobs: Sequence[JobRecord]) -> str:
    return next((job.id for job in jobs if not repeats_failure(job)), "")


def _failed_below(store: JobStore, job: JobRecord) -> list[JobRecord]:
    """Return the failed children and steps that a job's failure comes from."""
    found, left = {job.id: job}, [job]
    while left and len(found) < _DEPTH_MAX:
        one = left.pop()
        below = [cause_of(store, one)[0]] if is_flow(one) else [*_records(store, read_failure(one).children).values()]
        new = {each.id: each for each in below if each and each.state is JobState.FAILED and each.id not in found}
        found |= new
        left += new.values()
    return list(found.values())[1:]
