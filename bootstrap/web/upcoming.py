"""What comes next in a queue: when it is empty, and what is due."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidSchedule
from callboard.core.monitoring.attention import Stuck, held_up, stuck
from callboard.core.monitoring.forecast import Pace, minutes_left, pace
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.scheduling.schedule import job_name

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.records import ScheduleRow
    from callboard.status import QueueView
    from callboard.web.page_context import PageContext
    from callboard.web.snapshot import Snapshot

SOON_MINUTES: Final = 30
"""What a line shows right of now."""
MINUTE_MS: Final = 60_000


def pace_of(snapshot: Snapshot, queue: str) -> Pace | None:
    """How fast a queue is."""
    line = snapshot.history.queue(queue)
    return pace(line.ended, line.waiting)


def empties(snapshot: Snapshot, queue: QueueView, factor: float = 1.0) -> float | None:
    """In how many minutes a queue is empty, with `factor` times as many slots; None where that can't be known."""
    if queue.paused or queue.closed or queue.stopped:
        return None
    return minutes_left(queue.waits.due, pace_of(snapshot, queue.queue), factor)


def empty_at(look: PageContext, minutes: float | None) -> str:
    """When that is, as a person reads it; empty where it can't be known."""
    now_ms = look.now.now_ms
    return "" if minutes is None else look.times.day(round(now_ms + minutes * MINUTE_MS), now_ms)


def stuck_of(snapshot: Snapshot) -> list[Stuck]:
    """What waits for a person."""
    status = snapshot.status
    unknown = [Stuck(row.missing, row.queue, row.jobs, row.name) for row in status.unknown if row.missing]
    shut = [Stuck("hours", one.queue, one.ready + one.delayed) for one in status.queues
            if one.hours and one.hours.unreadable]
    held = [found for one in status.queues for found in held_up(one.queue, one.waits, one.stopped)]
    return stuck(status.queues, status.unserved, [*unknown, *shut, *held])


def reasons_of(snapshot: Snapshot) -> dict[str, Stuck]:
    """Why queues do not move until a person does something. One goes on though a step of a workflow has failed."""
    return {one.queue: one for one in reversed(stuck_of(snapshot)) if one.kind != "step"}


def stop_told(snapshot: Snapshot, queue: QueueView, at: Callable[[float], str]) -> str:
    """Of a key that its jobs wait for, and that starts again by itself; `at`: when so many minutes from now are."""
    ends = [(one.until_ms, one.key) for one in queue.stopped if one.until_ms is not None]
    if not ends:
        return ""
    until_ms, key = max(ends)
    return f"{key} is stopped until {at((until_ms - snapshot.now_ms) / MINUTE_MS)}"


def waiting_told(*queues: QueueView) -> str:
    """How many wait in these, for whatever but their time; empty: none."""
    jobs = sum(one.waits.jobs for one in queues)
    return f"{jobs:,}{'+' * any(one.waits.at_least for one in queues)}" if jobs else ""


def outlook(snapshot: Snapshot, queue: QueueView, reason: Stuck | None, at: Callable[[float], str]) -> str:
    """In a few words why a queue does not move, when it is empty, or how it grows; empty: none of these."""
    if queue.hours and queue.closed and not queue.paused:
        return queue.hours.brief
    if reason:
        return {"paused": "paused", "stopped": f"{reason.about} is stopped", "limit": f"{reason.about} lets none run",
                }.get(reason.kind) or (f"no node knows {reason.name}" if reason.name else "no node serves it")
    minutes = empties(snapshot, queue)
    return stop_told(snapshot, queue, at) or (f"grows by {queue.grows:,} a minute" if queue.grows else (
        f"empty at {at(minutes)}" if minutes is not None and minutes >= 1 else ""))


def next_tick_ms(row: ScheduleRow, now_ms: int) -> int | None:
    """When a cron entry fires next; None: never."""
    if row.unreadable or row.paused:
        return None
    try:
        return next_after(parse(row.cron, row.timezone), max(row.last_tick_ms, now_ms))
    except InvalidSchedule:
        return None


def due_minutes(snapshot: Snapshot, queue: str) -> list[float]:
    """In how many minutes delayed jobs of a queue are due, of those that are due soon."""
    found = [(one.due_ms - snapshot.now_ms) / MINUTE_MS for one in snapshot.due if one.queue == queue]
    return [max(0.0, minutes) for minutes in found if minutes <= SOON_MINUTES]


def title_of(row: ScheduleRow) -> str:
    """A cron entry's name, without the line that callboard put behind a job's."""
    name = job_name(row.job)
    return name if row.name.startswith(f"{name}@") else row.name


def ticks(snapshot: Snapshot, queue: str) -> list[tuple[float, str]]:
    """In how many minutes cron entries push into a queue, and their names; the next tick of each."""
    found = [(tick_ms, title_of(row)) for row in snapshot.schedules if row.job.queue == queue
             and (tick_ms := next_tick_ms(row, snapshot.now_ms)) is not None]
    return sorted(((tick_ms - snapshot.now_ms) / MINUTE_MS, name) for tick_ms, name in found
                  if tick_ms - snapshot.now_ms <= SOON_MINUTES * MINUTE_MS)
