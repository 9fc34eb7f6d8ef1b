"""The verdict on a push that made no job: it is a harmless duplicate, or it raises."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from callboard.core.errors import Conflict, Duplicate, NotFound
from callboard.core.job import job_here
from callboard.core.records import JobState
from callboard.core.storage.ids import FLOW_NAME, MEMBER, flow_of, is_fresh
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.push_errors import after_push
from callboard.core.storage.unique_keys import bare_key, is_same_job

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob, PushReceipt

    ReadRecords = Callable[[Iterable[str]], dict[str, JobRecord]]


def check_receipt(
    store: JobStore, jobs: Sequence[NewJob], receipt: PushReceipt, read_uncommitted: ReadRecords | None = None
) -> None:
    """Raise unless each job of a push was written, or is a harmless duplicate.

    Args:
        store: The store that has answered.
        jobs: The jobs of the push.
        receipt: The store's answer.
        read_uncommitted: Reads jobs in the caller's transaction, if the push has joined one.

    Raises:
        Duplicate: A job with `on_duplicate="raise"` has a taken id or unique key.
        Conflict: The holder of an id or key will not do the work that was asked for.
    """
    if receipt.new == len(receipt.ids):
        return
    pushed = [(job, found) for job, found in zip(jobs, receipt.ids, strict=False) if MEMBER not in job.id]
    duplicates = [(job, found) for job, found in pushed if found != job.id]
    with after_push(job.id for job, _ in pushed):
        if candidates := _possible_repeats(jobs, receipt):
            holders = _holders_of(store, candidates, read_uncommitted)
            for _, error in _conflicts(store, jobs, candidates, holders):
                raise error
            known = sum(job.id == found for job, found in zip(jobs, receipt.ids, strict=False)) - receipt.new
            duplicates += [(job, job.id) for job in _surest_first(candidates, holders)[:known]]
        for job, holder_id in duplicates:
            if job.on_duplicate == "raise":
                raise Duplicate(
                    f"{_name(job.name)} was not pushed: job {holder_id} has its {_taken(job, holder_id)}", holder_id
                )
        _check_caller(store, jobs, duplicates)


def id_conflicts(store: JobStore, jobs: Sequence[NewJob]) -> dict[str, Conflict]:
    """Return, by id, the errors that a later push would get because of the jobs that have its ids now."""
    chosen = with_chosen_ids(jobs)
    return dict(_conflicts(store, jobs, chosen, records_of(store, [job.id for job in chosen])))


def with_chosen_ids(jobs: Iterable[NewJob]) -> list[NewJob]:
    """Return the jobs whose ids were not generated for this push, so that other jobs may have them."""
    now_ms = time.time_ns() // 1_000_000
    return [job for job in jobs if MEMBER not in job.id and not is_fresh(job.id, now_ms)]


def records_of(store: JobStore, job_ids: Iterable[str]) -> dict[str, JobRecord]:
    """Return those of these jobs that the store has, by id."""
    found: dict[str, JobRecord] = {}
    for part in in_parts(sorted(set(job_ids))):
        with suppress(NotFound):  # a replay has pushed them
            found |= {record.id: record for record in store.records(part)}
    return found


def id_conflict(store: JobStore, job: NewJob, holder: JobRecord) -> Conflict | None:
    """Return the error for a job whose id this one has, unless its push is a harmless repeat."""
    if not is_same_job(job.name, holder.name, job.aliases):
        return Conflict(
            f"{_name(job.name)} was not pushed: its id {job.id!r} belongs to {_name(holder.name)}; use another id, "
            "such as one that begins with the job's name",
            job.id,
        )
    if holder.state is not JobState.CANCELLED or _is_replayed():
        return None
    from callboard.core.scheduling.replacements import successors_of  # noqa: PLC0415 - keeps a producer's import fast

    return None if successors_of(store, [holder.id]) else cancelled_id(job)  # a newer job does a replaced one's work


def _is_replayed() -> bool:
    """Return True if a durable job repeats an earlier run's push, whose job may have been cancelled since."""
    if (caller := job_here()) is None or caller.steps_of is None:
        return False
    from callboard.backends.durable.job_steps import pushes_of_run  # noqa: PLC0415 - only jobs get here

    return pushes_of_run(caller).is_replayed()


def cancelled_id(job: NewJob) -> Conflict:
    """Return the error for a job whose id a cancelled job has."""
    return Conflict(
        f"{_name(job.name)} was not pushed: its id {job.id!r} belongs to a cancelled job; use a new id, or "
        "`reschedule` to give a waiting job another time",
        job.id,
    )


def _possible_repeats(jobs: Sequence[NewJob], receipt: PushReceipt) -> list[NewJob]:
    """Return the jobs whose ids the store may have known. A receipt says only how many it knew."""
    own = [job for job, found in zip(jobs, receipt.ids, strict=False) if job.id == found]
    if len(own) <= receipt.new:
        return []
    tops = [job for job in own if MEMBER not in job.id]
    return tops if len(tops) == 1 else with_chosen_ids(tops)  # a single one may be a new job's id, pushed again


def _holders_of(store: JobStore, jobs: Sequence[NewJob], read_uncommitted: ReadRecords | None) -> dict[str, JobRecord]:
    holders = records_of(store, [job.id for job in jobs])
    if read_uncommitted is not None and (unseen := {job.id for job in jobs} - holders.keys()):
        holders |= read_uncommitted(unseen)
    return holders


def _surest_first(jobs: Sequence[NewJob], holders: Mapping[str, JobRecord]) -> list[NewJob]:
    """Sort possible repeats: those whose ids came earlier in this push, and then the others by their holders' age."""
    firsts: dict[str, NewJob] = {}
    again: list[NewJob] = []
    for job in jobs:
        if job.id in firsts:
            again.append(job)
        else:
            firsts[job.id] = job
    # A job that has only left its id behind has no record. Of the others, this push has written the newest.
    return again + sorted(firsts.values(), key=lambda job: holders[job.id].ref if job.id in holders else -1)


def _conflicts(
    store: JobStore, pushed: Sequence[NewJob], jobs: Sequence[NewJob], holders: Mapping[str, JobRecord]
) -> Iterator[tuple[str, Conflict]]:
    """Yield the id and the error of each of `jobs` that is no harmless repeat. They are a part of `pushed`."""
    for job in jobs:
        if (holder := holders.get(job.id)) is not None:
            error = id_conflict(store, job, holder) or _workflow_conflict(store, pushed, holder)
            if error is not None:
                yield job.id, error


def _workflow_conflict(store: JobStore, pushed: Sequence[NewJob], holder: JobRecord) -> Conflict | None:
    if holder.name != FLOW_NAME:
        return None
    from callboard.core.workflows.kinds import is_same_kind  # noqa: PLC0415 - keeps a producer's import fast

    if is_same_kind(store, pushed, holder):
        return None
    return Conflict(
        f"a workflow was not pushed: its id {holder.id!r} belongs to another kind of workflow; use another id, such as "
        "one that begins with the workflow's name",
        holder.id,
    )


def _check_caller(store: JobStore, jobs: Sequence[NewJob], duplicates: Sequence[tuple[NewJob, str]]) -> None:
    """Raise Conflict if the calling job, or the workflow or parent that waits for it, has dropped later work.

    The same job without a delay stays a duplicate, since a job that saves a row may trigger its own push.
    """
    if not duplicates or (caller := job_here()) is None:
        return
    own_id = _root_of(store, caller.job_id)
    dropped = [job for job, holder_id in duplicates if holder_id == own_id]
    records = records_of(store, [caller.job_id, own_id]) if dropped else {}
    if own_id not in records or caller.job_id not in records or records[caller.job_id].token != caller.token:
        return  # the push went to another store
    delayed = {flow_of(job.id) for job in jobs if job.delay_s}
    for job in dropped:
        if job.id in delayed or not is_same_job(job.name, records[own_id].name, job.aliases):
            holder = "this job itself" if own_id == caller.job_id else f"job {own_id}, which this job is a part of"
            remedy = "its own id" if job.id == own_id else 'its own key, or hold the key with until="started"'
            raise Conflict(
                f"{_name(job.name)} was not pushed: its {_taken(job, own_id)} is held by {holder}; give the "
                f"next job {remedy}. To run this job again later, raise Snooze",
                own_id,
            )


def _name(job_name: str) -> str:
    return "a workflow" if job_name == FLOW_NAME else f"job {job_name!r}"


def _taken(job: NewJob, holder_id: str) -> str:
    return "id" if job.id == holder_id else f"unique key {bare_key(job.unique or '')!r}"


def _root_of(store: JobStore, job_id: str) -> str:
    """Return the topmost ancestor: no other job of a family can have a unique key."""
    from callboard.core.durable.children import parent_of  # noqa: PLC0415 - keeps a producer's import fast

    seen: set[str] = set()
    while job_id not in seen and (link := parent_of(store, job_id)) is not None:
        seen.add(job_id)
        job_id = link.parent
    return flow_of(job_id)
