"""Reports of pushes that were dropped: a cancelled job has their id, the pushing job, or a caller of the HTTP API."""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.core.body import read_body
from callboard.core.errors import CodecError, Conflict, NotFound
from callboard.core.job import job_here
from callboard.core.records import JobState
from callboard.core.storage.batches import ids_in
from callboard.core.storage.ids import MEMBER, flow_of, is_fresh
from callboard.core.storage.job_states import states_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob, PushReceipt

_PAGE: Final = 250
_LOG: Final = logging.getLogger("callboard")


def possible_repeats(jobs: Sequence[NewJob], receipt: PushReceipt) -> dict[str, str]:
    """Return the jobs' names by id, if the store knew any of these ids. A receipt does not say which."""
    if receipt.new == len(receipt.ids):
        return {}
    own = [job for job, stored_id in zip(jobs, receipt.ids, strict=False) if job.id == stored_id]
    if len(own) <= receipt.new:
        return {}
    chosen = set(chosen_ids(own)) if len(own) > 1 else {own[0].id}  # a single one may be a new job's id, pushed again
    return {job.id: job.name for job in own if MEMBER not in job.id and job.id in chosen}


def chosen_ids(jobs: Sequence[NewJob]) -> list[str]:
    """Return the jobs' ids, except those that were generated for this push, which no other job can have."""
    now_ms = time.time_ns() // 1_000_000
    return [job.id for job in jobs if not is_fresh(job.id, now_ms)]


def check_id_holders(store: JobStore, names: Mapping[str, str]) -> None:
    """Raise Conflict if one of these jobs was no repeat, but lost its id to a token's job. Warn of cancelled ones."""
    ids = list(names)
    cancelled: list[str] = []
    for start in range(0, len(ids), _PAGE):
        with suppress(NotFound):  # a replay has pushed them
            for holder in store.records(ids[start : start + _PAGE]):
                _check_holder(holder, names[holder.id])
                if holder.state is JobState.CANCELLED:
                    cancelled.append(holder.id)
    warn_of_cancelled(cancelled)


def report_cancelled(store: JobStore, job_ids: Sequence[str]) -> None:
    """Warn if any of these ids, which were just pushed, belongs to a cancelled job."""
    warn_of_cancelled([job_id for job_id, state in states_of(store, job_ids).items() if state is JobState.CANCELLED])


def warn_of_cancelled(job_ids: Sequence[str]) -> None:
    """Log that a push made no job for these ids, which belong to cancelled jobs."""
    if job_ids:
        _LOG.warning(
            "a push made no job, because its id %r belongs to a cancelled job%s: use a new id, or `reschedule` to "
            "give a waiting job another time",
            min(job_ids),
            f", like {len(job_ids) - 1:,} more of its ids" if len(job_ids) > 1 else "",
        )


def _check_holder(holder: JobRecord, name: str) -> None:
    if holder.name.partition("@")[0] == name.partition("@")[0]:
        return
    with suppress(CodecError):  # an unreadable job is the application's own
        if (by := read_body(holder.body).options.get("headers", {}).get("pushed_by", "")).startswith("token "):
            raise Conflict(
                f"{name} was not pushed: {by} has given the id {holder.id!r} to a job named {holder.name}; "
                "use another id, and limit that token's ids with `callboard api token --id`",
                holder.id,
            )


def report_duplicates(store: JobStore, jobs: Sequence[NewJob], stored_ids: Sequence[str]) -> None:
    """Warn if a push returned the id of the calling job, or of the workflow or topmost parent that waits for it.

    Raises:
        PermanentError: The job is strict.
    """
    caller = job_here()
    if caller is None or caller.steps_of is None:
        return
    holders = set(stored_ids).difference(ids_in(jobs))
    own_id = _root_of(store, caller.job_id) if holders else flow_of(caller.job_id)
    if own_id not in stored_ids:
        return
    record = store.job(caller.job_id)
    if record is None or record.token != caller.token:  # the push went to another store
        return
    from callboard.backends.durable.job_steps import steps_of_run  # noqa: PLC0415 - only jobs get here

    what = "unique key" if own_id in holders else "id"
    holder = "this job itself" if own_id == caller.job_id else f"job {own_id}, which this job is a part of"
    steps_of_run(caller).warn(
        "push_dropped",
        what,
        f"a push created no job, because its {what} is held by {holder}: "
        f"give the next job its own {what}, such as one with the month in it",
    )


def _root_of(store: JobStore, job_id: str) -> str:
    """Return the topmost ancestor: no other job of a family can have a unique key."""
    from callboard.core.durable.children import parent_of  # noqa: PLC0415 - keeps a producer's import fast

    seen: set[str] = set()
    while job_id not in seen and (link := parent_of(store, job_id)) is not None:
        seen.add(job_id)
        job_id = link.parent
    return flow_of(job_id)
