"""The outlook of each queue, and the advice in an outage, for the dashboard and `callboard top`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.monitoring.forecast import Pace, minutes_left, pace
from callboard.core.monitoring.minutes import MINUTE_MS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.monitoring.attention import Stuck
    from callboard.reads.status import QueueView, Status
    from callboard.web.page_context import PageContext
    from callboard.web.snapshot import Snapshot

SOON_MINUTES: Final = 30
"""Delayed jobs that are due within this time are named in their queue's outlook."""
_RATE_MINUTES: Final = 5


def pace_of(snapshot: Snapshot, queue: str) -> Pace | None:
    """Return a queue's arrival and completion rates."""
    line, view = snapshot.history.queue(queue), snapshot.queue(queue)
    return pace(line.ended, line.waiting, None if view is None else view.waits.in_store)


def empties(snapshot: Snapshot, queue: QueueView, factor: float = 1.0) -> float | None:
    """Estimate the minutes until a queue is empty with `factor` times its slots. Return None if unknown."""
    if queue.paused or queue.closed or queue.stopped or queue.stalled:
        return None
    return minutes_left(queue.waits.due, pace_of(snapshot, queue.queue), factor)


def empty_at(context: PageContext, minutes: float | None) -> str:
    """Format a time given in minutes from now, or return "" for None."""
    return "" if minutes is None else context.when(round(context.now.now_ms + minutes * MINUTE_MS))


def describe_stop(snapshot: Snapshot, queue: QueueView, at: Callable[[float], str]) -> str:
    """Describe a timed stop of a key that the queue's jobs wait for. `at` formats minutes from now."""
    ends = [(one.until_ms, one.key) for one in queue.stopped if one.until_ms is not None]
    if not ends:
        return ""
    until_ms, key = max(ends)
    return f"{key} is stopped until {at((until_ms - snapshot.now_ms) / MINUTE_MS)}"


def waiting_text(*queues: QueueView) -> str:
    """Format the number of jobs that wait for anything but their due time, or return "" for none."""
    jobs = sum(one.waits.jobs for one in queues)
    return f"{jobs:,}{'+' if any(one.waits.at_least for one in queues) else ''}" if jobs else ""


def rate_text(snapshot: Snapshot, completed: Sequence[int]) -> str:
    """Format the mean of the last minutes' completed jobs, or return "" for none."""
    mean = round(sum(completed[-_RATE_MINUTES:]) / max(1, snapshot.history.minutes_with_data(_RATE_MINUTES)))
    return f"{mean:,}" if mean else ""


def outlook(snapshot: Snapshot, queue: QueueView, reason: Stuck | None, at: Callable[[float], str]) -> str:
    """Summarise why a queue is blocked, when it will be empty or how fast it grows. Return "" if none applies."""
    if queue.hours and queue.closed and not queue.paused:
        return queue.hours.brief
    if reason:
        return {
            "paused": "paused",
            "drained": "its nodes are drained",
            "no_slots": "it has 0 slots",
            "stopped": f"{reason.about} is stopped",
            "limit": f"{reason.about} lets none run",
        }.get(reason.kind, "no node serves it")
    if queue.stalled:
        return "stalled"
    minutes = empties(snapshot, queue)
    return describe_stop(snapshot, queue, at) or (
        f"grows by {queue.grows:,} a minute"
        if queue.grows
        else (f"empty at {at(minutes)}" if minutes is not None and minutes >= 1 else "")
    )


def due_minutes(snapshot: Snapshot, queue: str) -> list[float]:
    """Return the minutes until each of a queue's delayed jobs is due, for those due soon."""
    found = [(one.due_ms - snapshot.now_ms) / MINUTE_MS for one in snapshot.due if one.queue == queue]
    return [max(0.0, minutes) for minutes in found if minutes <= SOON_MINUTES]


def outage_advice(status: Status) -> str:
    """Return what to know or do while no node leads."""
    if not status.nodes:
        return "Start one: callboard node --app myapp.jobs"
    return f"Nothing new starts{f': {status.trouble}' if status.trouble else ' until one does'}."
