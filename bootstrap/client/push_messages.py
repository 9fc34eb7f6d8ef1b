"""Sending a `PushJobs` that holds jobs as `push` takes them.

Messages are plain data, so only finished records (`NewJob`) can travel to a node's Dispatcher. They are built
here, within the program's push hooks. A workflow or a debounced job needs more than a write of records, and no node
accepts one from a socket. The client pushes those itself, in their turn.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import groupby
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from callboard.core.checks import whole
from callboard.core.cluster.command_check import PUSH_MAX, check_job
from callboard.core.definitions.definition import BoundJob
from callboard.core.job import Job
from callboard.core.messages import Pushed, PushJobs
from callboard.core.records import NewJob, PushReceipt
from callboard.pushes.batches import reporting_written
from callboard.pushes.duplicates import check_receipt, with_chosen_ids
from callboard.pushes.hooks import within_hooks
from callboard.pushes.job_template import Debounced, JobsTogether, push_debounced
from callboard.queue import bound_job
from callboard.queue.unnamed_store import check_push

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.messages import Message
    from callboard.queue import Queue


class _Prepared(NamedTuple):
    """A job's record, and the call that it was built from, unless the caller has built it."""

    record: NewJob
    call: BoundJob | None


def can_travel(message: PushJobs) -> bool:
    """Return whether a node accepts the message as it is."""
    jobs = cast("object", message.jobs)
    return isinstance(jobs, (list, tuple)) and all(
        isinstance(job, NewJob) and not isinstance(job, Debounced) for job in jobs
    )


def send_jobs(queue: Queue, jobs: object, send: Callable[[PushJobs], Message | None]) -> Pushed:
    """Push one job or several, and return an id for each. Raises as `Queue.push`, and as `send`.

    Args:
        queue: Gives the jobs their defaults, and pushes those that can't travel.
        jobs: What the caller has put into a `PushJobs`.
        send: Delivers a message of records, and returns the reply if it waits for one.
    """
    check_push(queue)
    is_many = isinstance(jobs, Iterable) and not isinstance(jobs, (Job, BoundJob, JobsTogether))
    given = list(cast("Iterable[object]", jobs)) if is_many else [jobs]
    whole(len(given), "the number of jobs", 1, PUSH_MAX)
    parts = [_prepare(queue, job) for job in given]  # first, so that an invalid job leaves nothing written

    ids: list[str] = []
    with reporting_written(ids, "the first {:,} of the message's jobs were pushed, and stay"):
        for are_records, group in groupby(parts, lambda part: isinstance(part, _Prepared)):
            if are_records:  # consecutive records share a message
                ids += _send(queue, cast("list[_Prepared]", list(group)), send)
            else:
                ids.extend(push() for push in cast("Iterable[Callable[[], str]]", group))
    return Pushed(tuple(ids))


def _prepare(queue: Queue, job: object) -> _Prepared | Callable[[], str]:
    """Return a job's record or, if it can't travel, the function that pushes it from here."""
    if isinstance(job, Debounced):
        return partial(push_debounced, queue.store, job)
    if isinstance(job, NewJob):
        check_job(job)
        return _Prepared(job, None)
    if isinstance(job, JobsTogether):
        return partial(queue.push, job)
    call = bound_job(job)
    record = queue.prepare(call, {})
    if isinstance(record, Debounced) or record.on_duplicate == "raise":
        return partial(queue.push, call)
    return _Prepared(record, call)


def _send(queue: Queue, jobs: Sequence[_Prepared], send: Callable[[PushJobs], Message | None]) -> Sequence[str]:
    def write(options: Mapping[str, Any]) -> Sequence[str]:
        # There are options only if a hook has added headers.
        records = tuple(queue.prepare(call, options) if options and call else record for record, call in jobs)
        reply = send(PushJobs(records))
        if not isinstance(reply, Pushed):
            return [record.id for record in records]
        # The reply does not say which jobs were new, so only those with generated ids count as such.
        own = [record for record, found in zip(records, reply.ids, strict=True) if record.id == found]
        check_receipt(
            queue.store, records, PushReceipt(reply.ids, len(own) - len(with_chosen_ids(own)), notified=False)
        )
        return reply.ids

    definitions = [job.call.definition for job in jobs if job.call is not None]
    if not definitions:
        return write({})
    return within_hooks(lambda: definitions, queue.name, {}, write)
