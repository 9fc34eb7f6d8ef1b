"""Writing cron entries. Ticks that are due under a replaced expression are pushed first."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from callboard.core.records import ScheduleRow
from callboard.core.scheduling.schedule import job_name, overdue
from callboard.core.scheduling.stored_cron import is_of_program, sync_schedules
from callboard.pushes.job_template import job_of_spec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob


def sync_entries(
    store: JobStore,
    program: str,
    rows: Sequence[ScheduleRow],
    stored: Mapping[str, ScheduleRow],
    is_replaced: Callable[[ScheduleRow], bool] | None = None,
) -> tuple[str, ...]:
    """Replace a program's entries with `rows`, and return the names of those removed.

    `stored` has all entries now in the store, by name. `is_replaced` is as for `sync_schedules`.

    Raises:
        QueueFull: A tick is due and its queue is full. Nothing is changed.
        StoreUnavailable: The store can't be reached. Nothing is changed.
    """
    now_ms = store.store_now_ms()
    new = [row._replace(program=program, last_tick_ms=now_ms) for row in rows]
    names = {row.name for row in rows}
    is_own = is_replaced or partial(is_of_program, program)
    push_due(store, new, [row for row in stored.values() if is_own(row) or row.name in names])
    if getattr(store, "is_read_only", False):  # a replay imports programs that declare entries
        return ()
    return sync_schedules(store, program, new, is_replaced)


def push_due(store: JobStore, rows: Sequence[ScheduleRow], stored: Iterable[ScheduleRow]) -> None:
    """Push the due ticks of expressions that are about to be replaced, with the ids that the leader would use."""
    new = {row.name: row for row in rows}
    jobs = {job_name(row.job) for row in rows}
    due: list[NewJob] = []
    for old in stored:
        after = new.get(old.name)
        if after is None:  # removed from the code, or its generated name changed with its expression
            due += overdue(old, rows[0].last_tick_ms) if job_name(old.job) in jobs else ()
        elif (old.cron, old.timezone) != (after.cron, after.timezone):
            due += overdue(old._replace(job=after.job, steps=after.steps), after.last_tick_ms)
    if due:
        from callboard.core.scheduling import replace  # noqa: PLC0415 - few syncs push anything

        replace.push(store, due)


def rows_of(specs: Iterable[JobSpec]) -> list[ScheduleRow]:
    """Return the cron entries declared on an app's jobs."""
    return [ScheduleRow(*entry, job_of_spec(spec, {}, {"id": entry.name}), 0) for spec in specs for entry in spec.cron]
