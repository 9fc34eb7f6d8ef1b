"""What a job runs by `JobContext.run`: always a workflow, for only of their ends does the leader hear."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.connections import driver
from callboard.core.defining.definition import BoundJob
from callboard.core.errors import InvalidArgument
from callboard.core.job import Job
from callboard.core.notes.events import CHILD
from callboard.core.records import RESULT_TTL_S
from callboard.pushes.ids import new_job_id
from callboard.pushes.pushing import JobsTogether
from callboard.queue import bound_job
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
        what = Workflow(job.definition.plain_name).add("job", job, **{"result_ttl": RESULT_TTL_S, **options})
        options = {}
    driver(queue=queue).push(what, **options, id=child_id)


def result(record: JobRecord) -> Any:
    """What it returned. Raises as `Queue.result`."""
    return returned_by(driver().store, record)
