"""What a job runs by `JobContext.run`: always a workflow, for only of their ends does the leader hear."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.backends.executors.stepmemory import store_of_jobs
from callboard.core.defining.definition import BoundJob
from callboard.core.errors import InvalidArgument
from callboard.core.job import Job
from callboard.core.notes.events import CHILD
from callboard.core.records import RESULT_TTL_S, JobState
from callboard.core.running.result import packed_in
from callboard.core.running.taken import as_returned
from callboard.flowviews import flow_result
from callboard.pushes.ids import new_job_id
from callboard.pushes.pushing import JobsTogether
from callboard.queue import Queue, bound_job
from callboard.reads.results import returned_by
from callboard.workflows import Workflow

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import JobRecord


def new_id() -> str:
    """An id for it, by which the leader knows that a job waits."""
    return CHILD + new_job_id()


def push(child_id: str, what: object, queue: str, options: Mapping[str, Any]) -> None:
    """Push it, unless it is there; what names no queue waits in this one. Raises as `Queue.push`."""
    for name in ("id", "unique", "connection"):
        if options.get(name) is not None:
            raise InvalidArgument(f"job.run takes no {name}=: it is pushed once for this job, under an id of its own")
    if isinstance(what, (Job, BoundJob)) or not isinstance(what, JobsTogether):
        job = bound_job(what)
        own: dict[str, Any] = {"result_ttl": RESULT_TTL_S, **options}
        what, options = Workflow(job.definition.plain_name).add("job", job, **own), {}
    Queue(store_of_jobs(), "", queue).push(what, **options, id=child_id)


def result(record: JobRecord) -> Any:
    """What it returned as a step can remember it: each result's bytes, which say its type. Raises as `Queue.result`."""
    store = store_of_jobs()
    return flow_result(store, record, bytes) if record.state is JobState.COMPLETED else returned_by(store, record)


def value(remembered: bytes | list[Any] | None) -> Any:
    """What it returned, of what `result` gave. Raises as `Queue.result`."""
    if isinstance(remembered, list):
        return [value(one) for one in remembered]
    return None if remembered is None else as_returned(packed_in(remembered))
