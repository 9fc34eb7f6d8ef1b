"""The further jobs of a task: its retries, and messages that a node has sent again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core import tags
from callboard.core.celery_broker.messages import message_of
from callboard.core.celery_broker.names import job_id_of
from callboard.core.records import JobState

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_NEWEST_MAX: Final = 10


def latest_job(store: JobStore, job: JobRecord) -> JobRecord | None:
    """Return the newest job of a completed job's task, or None if that is the job itself or it has no task."""
    if job.state is not JobState.COMPLETED or (message := message_of(job)) is None:
        return None
    first = job_id_of(message.task_id)
    ids, _ = tags.read(store, first, tags.Mark(), _NEWEST_MAX)
    latest = next((job_id for job_id in ids if job_id.startswith(f"{first}+")), job.id)
    return None if latest == job.id else store.job(latest)
