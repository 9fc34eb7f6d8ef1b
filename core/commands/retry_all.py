"""The admin commands that retry many failed jobs, and the jobs that they skip. Stores don't know those."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.durable.child_failures import failed_with_child, read_failure
from callboard.core.durable.children import DEPTH_MAX, children_among, parents_of
from callboard.core.durable.restarts import forked_among
from callboard.core.durable.sagas import undone_by
from callboard.core.messages import Done
from callboard.core.records import JobState
from callboard.core.scheduling.replacements import successors_of
from callboard.core.storage.ids import FLOW_NAME, flow_of
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.wrappers import is_wrapper
from callboard.core.workflows.plan import At, Stage, stages
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flows

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import JobRecord, Token

COMPENSATED: Final = "their compensations have begun"
PARENT_COMPENSATED: Final = "a parent's compensations have begun"
CHILD_COMPENSATED: Final = "the compensations of a child or step have begun"
REPLACED: Final = "newer jobs have replaced them"
FORKED: Final = "a fork or an edited copy does their work, so only a retry by id runs one"
KEY_HELD: Final = "another job holds their unique key"
_PAGE: Final = 200
"""Jobs per store call. Each may have a megabyte."""


def skip_reasons(store: JobStore, jobs: Sequence[JobRecord]) -> dict[str, str]:
    """Return why a bulk retry skips each of these failed jobs that it does skip. The store checks unique keys."""
    ids = [job.id for job in jobs]
    return {
        **dict.fromkeys(forked_among(store, ids), FORKED),
        **dict.fromkeys(successors_of(store, ids), REPLACED),
        **dict.fromkeys(_above_compensated(store, jobs), CHILD_COMPENSATED),
        **dict.fromkeys(_below_compensated(store, ids), PARENT_COMPENSATED),
        **dict.fromkeys(_compensated(store, ids), COMPENSATED),
    }


def _compensated(store: JobStore, job_ids: Iterable[str]) -> set[str]:
    return {job_id for part in in_parts(list(job_ids)) for job_id in undone_by(store, part)}


def _below_compensated(store: JobStore, job_ids: Sequence[str]) -> set[str]:
    """Return the jobs whose failure has ended an ancestor that was then undone. Their work would stay."""
    found = set[str]()
    reached = {job_id: job_id for job_id in job_ids}
    for _ in range(DEPTH_MAX):
        links = parents_of(store, set(reached.values()))
        parents = {job_id: links[flow_of(top)].parent for job_id, top in reached.items() if flow_of(top) in links}
        failed = {job.id for job in _failed_among(store, set(parents.values())) if failed_with_child(job)}
        if not failed:
            break
        undone = _compensated(store, failed)
        found.update(job_id for job_id, parent in parents.items() if parent in undone)
        reached = {job_id: parent for job_id, parent in parents.items() if parent in failed and parent not in undone}
    return found


def _above_compensated(store: JobStore, jobs: Sequence[JobRecord]) -> set[str]:
    """Return the jobs and workflows whose retry would also retry a child or step that was undone."""
    found = set[str]()
    tops = {job.id: {job.id} for job in jobs}
    for _ in range(2 * DEPTH_MAX):  # each child has a wrapper
        below: dict[str, set[str]] = {}
        for owner, job_id in _retried_with(store, jobs):
            below.setdefault(job_id, set()).update(tops[owner])
        if not below:
            break
        undone = _compensated(store, below)
        found.update(top for job_id in undone for top in below[job_id])
        jobs, tops = list(_failed_among(store, below.keys() - undone)), below
    return found


def _retried_with(store: JobStore, jobs: Sequence[JobRecord]) -> Iterator[tuple[str, str]]:
    """Yield the id of each of these jobs with that of each child or step that its retry would retry too."""
    failures = {job.id: read_failure(job) for job in jobs if job.name != FLOW_NAME}
    yield from ((job_id, child) for job_id, failure in failures.items() for child in failure.children)
    # Without the payload key, any failed child may be the cause.
    for part in in_parts([job_id for job_id, failure in failures.items() if failure.is_encrypted], _PAGE):
        yield from ((link.parent, link.child) for link in children_among(store, part))
    for part in in_parts([job.id for job in jobs if job.name == FLOW_NAME], _PAGE):
        for row in read_flows(store, part):
            plan = plan_of(row)
            stage_of = stages(plan)
            for step in plan.steps:
                if stage_of[step.name] is not Stage.DONE:  # else its failures are tolerated
                    yield from ((row.flow, step.job_id(row.flow, position)) for position in step.positions(At.FAILED))


def _failed_among(store: JobStore, job_ids: Collection[str]) -> Iterator[JobRecord]:
    for part in in_parts(list(job_ids), _PAGE):
        yield from (job._replace(body=b"") for job in store.records(part) if job.state is JobState.FAILED)


def retry_jobs(store: JobStore, tokens: Mapping[str, Token | None]) -> Done:
    """Do as `JobStore.retry_these`, except for the jobs that have `skip_reasons`."""
    skipped = skip_reasons(store, list(_failed_among(store, tokens)))
    done = store.retry_these({job_id: token for job_id, token in tokens.items() if job_id not in skipped})
    reasons = [f"run again since, or {KEY_HELD}"] if done.kept else []
    return Done(done.jobs, ", or ".join([*reasons, *dict.fromkeys(skipped.values())]))


def retry_all_failed(
    store: JobStore, queue: str | None, until_ms: int | None, on_progress: ProgressCallback | None
) -> Done:
    """Do as `JobStore.retry_all_failed`, except for the jobs that have `skip_reasons`. Wrappers are not counted."""
    until_ms = store.store_now_ms() if until_ms is None else until_ms
    job_ids, wrappers, skipped = list[str](), set[str](), dict[str, str]()
    for jobs in _failed_pages(store, queue, until_ms):
        job_ids += [job.id for job in jobs]
        wrappers.update(job.id for job in jobs if is_wrapper(job.id, job.name))
        skipped |= skip_reasons(store, jobs)
    if skipped:
        retried = kept = 0
        for part in in_parts([job_id for job_id in reversed(job_ids) if job_id not in skipped]):
            done = store.retry_these(dict.fromkeys(part))
            retried, kept = retried + done.jobs, kept + done.kept
            if on_progress is not None:
                on_progress(len(part))
    else:
        retried, kept = store.retry_all_failed(queue, until_ms=until_ms, told=on_progress)
    reasons = Counter(reason for job_id, reason in skipped.items() if job_id not in wrappers)
    return Done(
        max(0, retried - len(wrappers - skipped.keys())),
        "; ".join(f"{jobs:,} remain failed: {reason}" for reason, jobs in [(KEY_HELD, kept), *reasons.items()] if jobs),
    )


def _failed_pages(store: JobStore, queue: str | None, until_ms: int) -> Iterator[list[JobRecord]]:
    page = store.in_order(JobState.FAILED, queue, _PAGE)
    while True:
        yield [job for job in page.jobs if job.state is JobState.FAILED and (job.finished_ms or 0) <= until_ms]
        if page.next is None:
            return
        page = store.in_order(JobState.FAILED, queue, _PAGE, page.next)
