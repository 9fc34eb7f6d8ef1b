"""The push of a single job as one statement, in a transaction of its own or in a caller's.

In any unusual case the statement writes nothing, and the general push of `sql/producer.py` takes over: an existing id
or key; a new, limited or full queue; another database.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, cast

from callboard.backends.store.sql.columns import new_version
from callboard.backends.store.sql.new_jobs import SingleRow, single_row, unique_period_ms
from callboard.backends.store.sql.versions import SCHEMA_VERSION
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.records import JobState
from callboard.core.storage.batches import options_of, pack_options, shared_of
from callboard.core.storage.ids import split_id
from callboard.core.storage.placement import has_eta, pushed_due_ms, pushed_expiry_ms, pushed_spot, waits_for_others
from callboard.core.storage.wait_lists import state_in

if TYPE_CHECKING:
    from callboard.core.records import NewJob


class PushedRow(NamedTuple):
    """The row of `producer.push_single`."""

    live_jobs: int | None
    has_rule: bool


class PushedWithinRow(NamedTuple):
    """The row of the SQL part `push_within`. Without a `transaction_id`, nothing was written."""

    live_jobs: int | None
    transaction_id: int | None
    is_serializable: bool
    position: int


class PushTarget(NamedTuple):
    """What a single job's push must know of its store.

    Attributes:
        store_id: The id of the opened store.
        aging_s: The store's default aging.
        jobs_max: The queue's job limit, or None while the queue is far below it.
        now_ms: The time, or None for the server's.
    """

    store_id: str
    aging_s: float
    jobs_max: int | None
    now_ms: int | None


def is_standalone(job: NewJob) -> bool:
    """Return whether a job belongs to no batch and waits for no other job, as `push_within` requires."""
    return not waits_for_others(job) and split_id(job.id) is None


def is_plain(job: NewJob) -> bool:
    """Return whether `push_single` writes all that the job needs: it knows no unique keys, expiry or eta."""
    return job.unique is None and job.expires_s is None and job.eta_ms is None and is_standalone(job)


def is_refused(job: NewJob, aging_ms: int | None, max_depth: int | None) -> bool:
    """Return whether the statement would write nothing to a queue with these settings."""
    return max_depth is not None or (aging_ms is not None and job.priority != 0)


def topic_of(job: NewJob) -> str:
    """Return the topic by which the leader learns of the job."""
    if job.key_spec is not None:
        return "flows"
    return DUE_TOPIC if job.delay_s > 0 else "leader"


def push_values(job: NewJob, target: PushTarget) -> tuple[object, ...]:
    """Return the parameters of `producer.push_single` for a job for which `is_plain` is true."""
    return _values_of(job, cast("SingleRow", single_row(shared_of(job), target.aging_s)), target)


def push_within_call(job: NewJob, target: PushTarget, *, must_count: bool) -> tuple[str, tuple[object, ...]]:
    """Return the name and parameters of a push in a caller's transaction. `must_count` counts even at SERIALIZABLE."""
    wait_list, position = pushed_spot(job, 0, target.aging_s)
    row = SingleRow(wait_list, position, pushed_due_ms(job, 0), state_in(wait_list), pack_options(options_of(job)))
    name = "producer.push_within" if job.unique is None else "producer.push_unique_within"
    return name, (
        *_values_of(job, row, target),
        int(must_count),
        int(bool(job.eta_ms) and has_eta(job)),
        pushed_expiry_ms(job, 0),
        None if job.expires_s is None else new_version(),
        job.unique,
        unique_period_ms(job),
    )


def _values_of(job: NewJob, row: SingleRow, target: PushTarget) -> tuple[object, ...]:
    """Return the parameters of the SQL part `queue_for_single`."""
    is_ready = row.state is JobState.READY
    return (
        job.queue,
        job.name,
        job.priority,
        row.due_ms or 0,
        row.options,
        job.id,
        job.body,
        int(not is_ready),
        int(is_ready),
        target.store_id,
        SCHEMA_VERSION,
        row.list_name,
        row.position,
        target.jobs_max,
        job.key_spec,
        target.now_ms,
    )


def group_row(job: NewJob, aging_s: float) -> tuple[object, ...]:
    """Return the row of `producer.push_group` for a job for which `is_plain` is true."""
    row = cast("SingleRow", single_row(shared_of(job), aging_s))
    return (
        job.id,
        job.queue,
        job.name,
        job.priority,
        job.body,
        job.gate,
        row.options,
        row.list_name,
        row.position,
        row.due_ms,
        int(row.state is JobState.READY),
    )
