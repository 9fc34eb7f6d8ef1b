"""The one view of an entity, for `queue.entity`, `callboard entity` and the dashboard."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import text
from callboard.core.durable import state as states
from callboard.core.errors import CodecError
from callboard.core.lifecycle import LIVE
from callboard.core.limits.stored_admission import jobs_with_tickets
from callboard.core.records import JobState, ListHead
from callboard.core.storage.key_lists import SERIAL, serial_key
from callboard.reads.jobs import records_by_id, views_of

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.reads.jobs import JobView

WAITING_MAX: Final = 100
RECENT_MAX: Final = 10
SCAN_MAX: Final = 500
"""The newest jobs of each final state that are searched for an entity's. No index has them."""


@dataclass(frozen=True, slots=True)
class EntityView:
    """A snapshot of a serial key, as returned by `Queue.entity`.

    Attributes:
        key: The key.
        state: Its saved state; empty if it has none.
        turn: The job that has the turn, if any.
        waiting: The first 100 jobs that wait for the turn, in their order. A delayed job joins them when it is due.
        more_waiting: True if more wait.
        recent: Up to 10 jobs that have ended, newest first: the one that last changed the state, and those among the
            store's newest 500 completed, 500 failed and 500 cancelled jobs.
        unreadable: Why the state can't be read, such as a missing payload key; otherwise empty.
    """

    key: str
    state: dict[str, Any] = field(repr=False)
    turn: JobView | None
    waiting: list[JobView]
    more_waiting: bool
    recent: list[JobView]
    unreadable: str = ""


class StoredEntity(NamedTuple):
    """The fields of `EntityView` with the jobs' records, which the dashboard redacts. `turn` has one at most."""

    state: dict[str, Any]
    turn: list[JobRecord]
    waiting: list[JobRecord]
    more_waiting: bool
    recent: list[JobRecord]
    unreadable: str


def read_entity(store: JobStore, key: str) -> StoredEntity:
    """Read a serial key's state and jobs. Raises InvalidArgument and StoreUnavailable."""
    try:
        state, unreadable = states.read(store, text(key, "a serial key")), ""
    except CodecError as error:
        state, unreadable = {}, error.message
    # The wait list first: a job that gets a ticket meanwhile is then seen twice instead of never.
    (head,) = store.read_wait_lists([ListHead(SERIAL + key, WAITING_MAX + 1)]).heads
    tickets, saver = jobs_with_tickets(store, key), states.saved_by(store, key)
    waiting = [job_id for job_id in dict.fromkeys([*tickets, *(one.id for one in head)]) if job_id not in tickets[:1]]
    ids = tickets[:1], waiting[:WAITING_MAX], [saver] if saver else []
    records = records_by_id(store, list({job_id for some in ids for job_id in some}))
    turn, waiters, ended = ([records[job_id] for job_id in some if job_id in records] for some in ids)
    for end in (JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED):
        ended += [
            job
            for job in store.in_order(end, None, SCAN_MAX).jobs
            if job.id != saver and serial_key(job.key_spec) == key
        ]
    recent = sorted((job for job in ended if job.state not in LIVE), key=lambda job: (job.finished_ms or 0, job.ref))
    return StoredEntity(state, turn, waiters, len(waiting) > WAITING_MAX, recent[::-1][:RECENT_MAX], unreadable)


def entity_view(store: JobStore, key: str) -> EntityView:
    """See `Queue.entity`."""
    found = read_entity(store, key)
    return EntityView(
        key,
        found.state,
        next(iter(views_of(store, found.turn)), None),
        views_of(store, found.waiting),
        found.more_waiting,
        views_of(store, found.recent),
        found.unreadable,
    )
