"""The outlook of each queue, and the details below the summary, for the dashboard and `callboard top`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidSchedule
from callboard.core.monitoring.attention import Stuck, jobs_wait
from callboard.core.monitoring.forecast import Pace, minutes_left, pace
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.waiting import Waits
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.scheduling.schedule import job_name
from callboard.core.text.printable import count
from callboard.status import blocked_queues, long_step_since_ms, queues_behind

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import ScheduleRow
    from callboard.status import QueueView, Status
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


def next_tick_ms(row: ScheduleRow, now_ms: int) -> int | None:
    """Return a cron entry's next run time, or None if it has none."""
    if row.unreadable or row.paused:
        return None
    try:
        return next_after(parse(row.cron, row.timezone), max(row.last_tick_ms, now_ms))
    except InvalidSchedule:
        return None


def due_minutes(snapshot: Snapshot, queue: str) -> list[float]:
    """Return the minutes until each of a queue's delayed jobs is due, for those due soon."""
    found = [(one.due_ms - snapshot.now_ms) / MINUTE_MS for one in snapshot.due if one.queue == queue]
    return [max(0.0, minutes) for minutes in found if minutes <= SOON_MINUTES]


def title_of(row: ScheduleRow) -> str:
    """Return a cron entry's name, without the cron expression that callboard appends to a job's name."""
    name = job_name(row.job)
    return name if row.name.startswith(f"{name}@") else row.name


def details(snapshot: Snapshot, at: Callable[[float | None], str]) -> str:
    """Return the sentences on waiting jobs that follow `under`. `at` formats a time given in minutes from now."""
    status = snapshot.status
    if status.leader is None:
        return ""
    blocked = blocked_queues(status)
    closed = [queue for queue in status.queues if queue.closed and queue.waits.due and queue.queue not in blocked]
    return _longest_backlog(snapshot, at) + _closed(closed) + _other_waits(snapshot, at)


def _longest_backlog(snapshot: Snapshot, at: Callable[[float | None], str]) -> str:
    queue = max(queues_behind(snapshot.status, snapshot.now_ms), key=lambda one: one.waits.due, default=None)
    if queue is None:
        return ""
    ends = at(empties(snapshot, queue))
    until = f" until {ends}" if ends else f", and {queue.grows:,} more each minute" if queue.grows else ""
    verdict = f"; {queue.slots_verdict}" if queue.slots_verdict else ""
    return f" {queue.queue} is {count(queue.waits.due, 'job')} behind{until}{verdict}."


def _other_waits(snapshot: Snapshot, at: Callable[[float], str]) -> str:
    """Describe the jobs that wait for limit keys or for other steps."""
    queues = snapshot.status.queues
    keyed = sorted(
        (one for one in queues if one.waits.keys or one.waits.serial or one.waits.tenants),
        key=lambda one: -one.waits.limit.jobs,
    )
    keys = tuple(dict.fromkeys(key for one in keyed for key in one.waits.keys))
    limits = Waits(
        keys=keys,
        serial=any(one.waits.serial for one in keyed),
        tenants=any(one.waits.tenants for one in keyed),
        needs_slot=any(one.waits.needs_slot for one in keyed),
    ).limits
    stop = next(filter(None, (describe_stop(snapshot, one, at) for one in keyed)), "")
    failed = ", some for one that failed" if any(one.waits.failed_flow for one in queues) else ""
    age = snapshot.age(long_step_since_ms(snapshot.status, snapshot.now_ms))
    longest = f"; the longest has waited {age}" if age else ""
    text = ""
    for waits, what in (
        ([one.waits.limit for one in keyed], limits + (f"; {stop}" if stop else "")),
        ([one.waits.step for one in queues], f"other steps{failed}{longest}"),
    ):
        if jobs := sum(one.jobs for one in waits):
            text += f" {jobs_wait(jobs, at_least=any(one.at_least for one in waits))} for {what}."
    return text


def _closed(queues: Sequence[QueueView]) -> str:
    """Describe the closed queues that have waiting jobs."""
    if len(queues) > 1:
        return f" {len(queues):,} queues are closed for now."
    return "".join(f" {one.queue} is {one.hours.brief}." for one in queues if one.hours)


def under(status: Status) -> str:
    """Return the subheading: the leader and the slot usage."""
    nodes = len(status.nodes)
    if not nodes:
        return "Start one: callboard node --app myapp.jobs"
    if status.leader is None:
        return f"Nothing new starts{f': {status.trouble}' if status.trouble else ' until one does'}."
    busy = min(status.slots, sum(queue.running for queue in status.queues))
    slots = f"{busy:,} of {count(status.slots, 'slot')} {'is' if busy == 1 else 'are'} busy"
    leads = f"{status.leader} leads {nodes:,} nodes" if nodes > 1 else f"{status.nodes[0].node} is the only node"
    return f"{leads}; {slots}."
