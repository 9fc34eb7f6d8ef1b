"""The push of a single job as one statement, in a transaction of its own or in a caller's.

The statement writes nothing where anything is out of the ordinary, and the general push decides: an id that is known,
a queue that is new, limited or full, a standing order, another database, a snapshot that may be old.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store.sql.duplicate_ids import heads_of
from callboard.backends.store.sql.new_jobs import lone_row
from callboard.backends.store.sql.versions import SCHEMA_VERSION
from callboard.core.leader.direct_dispatch import may_be_given
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.records import JobState
from callboard.core.storage.placement import waits_for_others

if TYPE_CHECKING:
    from callboard.core.records import NewJob


def is_plain(job: NewJob) -> bool:
    """Return whether the statement writes all that the job needs: it has no rows for unique keys, expiry or batches."""
    return job.unique is None and job.expires_s is None and not waits_for_others(job) and not heads_of((job.id,))


def is_refused(job: NewJob, aging_ms: int | None, max_depth: int | None, order: str | None) -> bool:
    """Return whether the statement would write nothing to a queue with these settings."""
    return (max_depth is not None or (aging_ms is not None and job.priority != 0)
            or (order is not None and may_be_given((job,))))


def topic_of(job: NewJob) -> str:
    """Return the topic by which the leader learns of the job."""
    if job.gate is not None:
        return "flows"
    return DUE_TOPIC if job.delay_s > 0 else "leader"


def values_of(job: NewJob, store_id: str, aging_s: float, most: int | None, now_ms: int | None,
              channel: str | None) -> tuple[object, ...]:
    """Return the values of `producer.push_lone`.

    Args:
        job: one that `is_plain`.
        store_id: of the store that was opened.
        aging_s: the store's own setting.
        most: the queue's bound; None while it is far.
        now_ms: None: the server's time.
        channel: what a caller's commit notifies; None in a transaction of our own.
    """
    row = lone_row(job, 0, aging_s)
    ready = row.state is JobState.READY
    by_order = channel is None and may_be_given((job,))
    return (job.queue, job.name, job.priority, row.common.due_ms, row.common.options, job.id, job.body, int(not ready),
            int(ready), store_id, SCHEMA_VERSION, *row.spot, most, job.gate, now_ms, int(by_order), channel,
            None if channel is None else f":{topic_of(job)}")
