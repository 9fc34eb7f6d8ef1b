"""Standing orders: what a leader with nothing to do leaves in the store, so that a push itself gives a lone job away.

The store writes that job as running, with a token of the order's epoch, and tells its node in the same act. That saves
a wait for the disk and the leader's part. An order holds only while its leader waits, so whatever rings the leader ends
it. The store compares the rest at each push, as it does for any plan: `core/ports/store.py` has the list.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.leader.eager_assign import head_start
from callboard.core.leader.failure_detector import SUSPECT_SHARE
from callboard.core.records import DirectDispatch, UniqueUntil
from callboard.core.storage.ids import is_member, split_id
from callboard.core.storage.placement import ready_at_once

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.records import NewJob, SessionId, Survey

GIVEN: Final = "given-"
"""What the topics begin with that are rung for jobs that pushes gave."""
BODY_MAX_BYTES: Final = 4_096
"""Larger arguments go the usual way, which counts them: an order's job travels with the bell."""
QUEUES_MAX: Final = 1_000
"""With more queues the leader gives each job away: it says all orders anew whenever it begins to wait."""


def standing_orders(survey: Survey, own: SessionId | None, but: Collection[str] = ()) -> tuple[DirectDispatch, ...]:
    """What a leader leaves that found nothing to do: for each queue, the slots that `head_start` would fill first.

    Args:
        survey: what it saw last; its sessions that may get something.
        own: the session of the leader's node.
        but: queues that get none: an order would hold past the end of their opening hours.
    """
    pools = {(view.session, pool.report.name): pool for view in survey.sessions for pool in view.pools}
    orders: list[DirectDispatch] = []
    for first in head_start(survey, own, QUEUES_MAX, but).assignments:
        pool = pools[first.session, first.pool]
        most = min(pool.report.slots, pool.held + first.jobs)
        orders.append(DirectDispatch(first.session, first.pool, first.queue, most))
    return tuple(orders)


def may_be_given(jobs: Sequence[NewJob]) -> bool:
    """Whether an order may give away what is pushed: one job that is ready at once, and frees no key as it starts."""
    if len(jobs) != 1:
        return False
    job = jobs[0]
    frees = job.unique is not None and job.unique_until is UniqueUntil.STARTED
    alone = not is_member(job.id) and split_id(job.id) is None  # so it is never in a hand with others
    return not frees and alone and ready_at_once(job) and len(job.body) <= BODY_MAX_BYTES


def given_topic(session: SessionId, pool: str) -> str:
    """What is rung for a job that a push gave to the pool."""
    return f"{GIVEN}{session}-{pool}"


def beats(silent_ms: int, ttl_ms: float) -> bool:
    """Whether a node that the store last heard of so long ago may get a job by an order, though nobody watches it."""
    return 0 <= silent_ms < SUSPECT_SHARE * ttl_ms
