"""The first sentences of the board, and of `callboard top`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.watching.forecast import Backlog, headline
from callboard.web.coming import empties, pace_of, stuck_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.status import QueueView, Status
    from callboard.web.snapshot import Snapshot

BEHIND_MS: Final = 60_000
"""A queue whose next job has waited longer is behind."""


def sentence(snapshot: Snapshot, empty_at: Callable[[float | None], str]) -> str:
    """How things are. `empty_at` says when so many minutes from now are, as a person reads it."""
    status = snapshot.status
    waiting = sum(queue.ready for queue in status.queues)
    if not status.nodes:
        return f"No node runs, and {waiting:,} job{'s' * (waiting != 1)} wait{'s' * (waiting == 1)}." if waiting else (
            "No node runs.")
    if status.leader is None:
        return f"No node leads: {status.trouble}." if status.trouble else (
            "No node leads: nothing new starts until one does.")
    held = {one.queue for one in stuck_of(snapshot)}
    behind: list[Backlog] = []
    for queue in status.queues:
        since_ms = snapshot.first_ms.get(queue.queue, snapshot.now_ms)
        excused = queue.queue in held or (queue.hours is not None and queue.hours.excused)
        if not excused and queue.ready and snapshot.now_ms - since_ms > BEHIND_MS:
            fast = pace_of(snapshot, queue.queue)
            behind.append(Backlog(queue.queue, queue.ready, empty_at(empties(snapshot, queue)),
                                  grows=fast is not None and fast.came > fast.ended))
    closed = [queue for queue in status.queues if queue.closed and queue.ready and queue.queue not in held]
    return headline(behind, len(status.queues), sorted(held)) + _closed(closed)


def _closed(queues: Sequence[QueueView]) -> str:
    """Of closed queues in which jobs wait."""
    if len(queues) > 1:
        return f" {len(queues):,} queues are closed for now."
    return "".join(f" {one.queue} is {one.hours.brief}." for one in queues if one.hours)


def under(status: Status) -> str:
    """Who leads, and how busy all are."""
    nodes = len(status.nodes)
    if not nodes:
        return "Start one: callboard node --app myapp.jobs"
    busy = min(status.slots, sum(queue.running for queue in status.queues))
    slots = f"{busy:,} of {status.slots:,} slot{'s' * (status.slots != 1)} {'is' if busy == 1 else 'are'} busy"
    leads = f"{status.leader} leads {nodes:,} nodes" if nodes > 1 else f"{status.nodes[0].node} is the only node"
    return f"{leads}; {slots}." if status.leader or nodes == 1 else f"{nodes:,} nodes live; {slots}."
