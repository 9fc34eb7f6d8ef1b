"""The order in which a worker takes from its queues. As on Redis, priority comes first, and then the queue."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.records import JobState, QueueShare

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.ports import JobStore


def next_priorities(store: JobStore, queues: Sequence[str]) -> dict[str, int]:
    """Return the priority of the next job of each queue that has one."""
    heads = (job for queue in queues for job in store.in_order(JobState.READY, queue, 1).jobs)
    return {job.queue: min(job.priority, 0) for job in heads}  # only the notice of a revocation has a higher one


def shares_of(queues: Sequence[str], priorities: Mapping[str, int], *, is_ordered: bool) -> tuple[QueueShare, ...]:
    """Return a pool's queues. Those with the highest priority take turns, unless they are ordered."""
    highest = max(priorities.values(), default=0)
    ranked = sorted(queues, key=lambda queue: -priorities.get(queue, highest))
    if is_ordered:
        return tuple(QueueShare(queue, int(queue == ranked[0])) for queue in ranked)
    return tuple(QueueShare(queue, int(priorities.get(queue, highest) == highest)) for queue in ranked)
