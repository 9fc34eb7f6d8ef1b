"""Cron entries on their way into a store: what is due by a line that goes is pushed first."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.records import ScheduleRow
from callboard.core.scheduling.schedule import job_name, overdue
from callboard.pushes.pushing import job_of_spec

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.defining.jobspec import JobSpec
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob


def sync_entries(store: JobStore, program: str, rows: Sequence[ScheduleRow],
                 stored: Mapping[str, ScheduleRow]) -> tuple[str, ...]:
    """Make these the program's entries, from now on; the names of those that went away.

    Args:
        store: where.
        program: whose they are.
        rows: its entries.
        stored: all that the store has.

    Raises:
        QueueFull: Raised when a tick that is due finds no room; nothing is changed.
        StoreUnavailable: Raised when the store can't be reached; nothing is changed.
    """
    now_ms = store.store_now_ms()
    new = [row._replace(program=program, last_tick_ms=now_ms) for row in rows]
    names = {row.name for row in rows}
    push_due(store, new, [row for row in stored.values() if row.program == program or row.name in names])
    return store.sync_schedules(program, new)


def push_due(store: JobStore, rows: Sequence[ScheduleRow], stored: Iterable[ScheduleRow]) -> None:
    """Push what is due by lines that are about to go, in a leader's place: the ids are those that it would give."""
    new = {row.name: row for row in rows}
    jobs = {job_name(row.job) for row in rows}
    due: list[NewJob] = []
    for old in stored:
        after = new.get(old.name)
        if after is None:  # its line was edited, and with it the name that we made, or it is gone from the code
            due += overdue(old, rows[0].last_tick_ms) if job_name(old.job) in jobs else ()
        elif (old.cron, old.timezone) != (after.cron, after.timezone):
            due += overdue(old._replace(job=after.job, steps=after.steps), after.last_tick_ms)
    if due:
        from callboard.core.notes import tags  # noqa: PLC0415 - few syncs push anything

        tags.push(store, due)


def rows_of(specs: Iterable[JobSpec]) -> list[ScheduleRow]:
    """The entries that stand at an app's jobs."""
    return [ScheduleRow(*entry, job_of_spec(spec, {}, {"id": entry.name}), 0)
            for spec in specs for entry in spec.cron]
