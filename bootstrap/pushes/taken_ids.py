"""Reports of pushes that were dropped: the pushing job holds their id or key, or a caller of the HTTP API does."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.core.body import read_body
from callboard.core.errors import CodecError, Conflict, NotFound
from callboard.core.job import job_here
from callboard.core.storage.batches import ids_in
from callboard.core.storage.ids import MEMBER, flow_of, is_fresh

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob, PushReceipt

_PAGE: Final = 250


def possible_repeats(jobs: Sequence[NewJob], receipt: PushReceipt) -> dict[str, str]:
    """Return the jobs' names by id, if the store knew any of these ids. A receipt does not say which."""
    if receipt.new == len(receipt.ids):
        return {}
    own = [job for job, stored_id in zip(jobs, receipt.ids, strict=False) if job.id == stored_id]
    if len(own) <= receipt.new:
        return {}
    now_ms = time.time_ns() // 1_000_000  # no token can have taken an id that was generated for this push
    return {job.id: job.name for job in own if MEMBER not in job.id and not is_fresh(job.id, now_ms)}


def check_id_holders(store: JobStore, names: Mapping[str, str]) -> None:
    """Raise Conflict if one of these jobs was no repeat, but lost its id to a token's job."""
    ids = list(names)
    for start in range(0, len(ids), _PAGE):
        with suppress(NotFound):  # a replay has pushed them
            for holder in store.records(ids[start : start + _PAGE]):
                _check_holder(holder, names[holder.id])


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
