"""An event that a person sends, by command or button."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from callboard.control.orders import this_user
from callboard.core.codec import SEALED
from callboard.core.errors import UsageError
from callboard.core.storing.ids import flow_of
from callboard.core.workflows.flowplan import At
from callboard.core.workflows.flows import plan_of
from callboard.flowviews import is_flow

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.queue import Queue

_LOG: Final = logging.getLogger("callboard.orders")


def send_event(queue: Queue, job_id: str, name: str, value: object, by: str = "") -> bool:
    """As `Queue.send`. Raises as that, and UsageError where the job could not read what this process writes."""
    job = _one_of(queue.store, flow_of(job_id))
    if job is not None and job.body.startswith(SEALED):  # the first answer holds: no later one would mend it
        raise UsageError(f"the event {name!r} was not sent, as job {flow_of(job_id)} could not read it: this process "
                         "has not the payload key that the job was pushed with, or has one and the job has none "
                         "(CALLBOARD_PAYLOAD_KEY)")
    sent = queue.send(job_id, name, value)
    if sent:
        _LOG.info("event sent: %r to job %s, by %s", name, flow_of(job_id), by or this_user())
    return sent


def _one_of(store: JobStore, box: str) -> JobRecord | None:
    """The job; of a workflow, whose own job is never sealed, one that has not ended."""
    job = store.job(box)
    row = store.flow(box) if job is not None and is_flow(job) else None
    if row is None:
        return job
    ids = (step.job_id(box, place) for step in plan_of(row).steps for place in step.places(At.OPEN, At.AGAIN, At.WAITS))
    first = next(ids, None)
    return None if first is None else store.job(first)
