"""Storing the limits and cron entries that a starting node's jobs declare."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.definitions.ownership import APP_PREFIX, Owner, without_version
from callboard.core.errors import QueueFull
from callboard.core.limits.app_limits import store_limits
from callboard.core.limits.wait_reason import short_period_warning
from callboard.pushes.cron_entries import rows_of, sync_entries
from callboard.reads.limit_sources import limit_text

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.definitions.ownership import App
    from callboard.core.ports import JobStore
    from callboard.core.records import ScheduleRow


def store_declarations(store: JobStore, app: App, emit: Callable[..., None]) -> None:
    """Replace what the app's jobs have declared, and log it. The node that starts last wins. Store errors propagate."""
    _store_limits(store, app, emit)  # first, since a due tick's job may have a key
    _store_cron_entries(store, app, emit)


def _store_limits(store: JobStore, app: App, emit: Callable[..., None]) -> None:
    declared, displaced, removed = store_limits(store, app)
    if declared or removed:
        emit("node", "node.limits", keys=len(declared), removed=removed)
    for key, sources in declared.items():
        code = limit_text(sources.code)
        if sources.in_force != sources.code:
            emit("node", "node.limit_overridden", key=key, limit=limit_text(sources.override), declared=code)
        elif warning := short_period_warning(sources.code):
            emit("node", "node.declaration_warning", text=f"key {key}: {warning}")
        if other := displaced.get(key):
            text = (
                f"key {key} is declared with {code} here, and with {limit_text(other.limit)} by job {other.owner.job} "
                f"of {other.owner.program}. The node that starts last wins: give them one limit, or different keys"
            )
            emit("node", "node.declaration_warning", text=text)


def _store_cron_entries(store: JobStore, app: App, emit: Callable[..., None]) -> None:
    def is_replaced(row: ScheduleRow) -> bool:
        return app.replaces(_owner_of(row))

    rows = {
        row.name: row._replace(module=spec.module, app_queues=app.owner(spec).app_queues)
        for spec in app.specs
        for row in rows_of([spec])
    }
    stored = {row.name: row for row in store.schedules()}
    for old in stored.values():
        if not is_replaced(old) and (text := _conflict(app, old, is_overwritten=old.name in rows)):
            emit("node", "node.declaration_warning", text=text)
    if not rows and not any(map(is_replaced, stored.values())):
        return
    try:
        removed = sync_entries(store, app.program, list(rows.values()), stored, is_replaced)
    except QueueFull as error:  # start anyway: only running jobs can drain the queue
        emit("node", "node.schedules_kept", error=error.message)
        return
    emit("node", "node.schedules", entries=len(rows), removed=list(removed))
    for row in rows.values():
        if (before := stored.get(row.name)) and not before.unreadable and before.timezone != row.timezone:
            emit("node", "node.schedule_moved", entry=row.name, before=before.timezone, now=row.timezone)


def _conflict(app: App, other: ScheduleRow, *, is_overwritten: bool) -> str:
    """Return the warning about another app's entry, or an empty string."""
    if not other.program.startswith(APP_PREFIX):
        return ""
    is_own_job = app.defines(_owner_of(other))
    if is_overwritten and not is_own_job:
        return (
            f"cron entry {other.name} of {other.program}, for queue {other.job.queue}, is replaced by this app's. "
            "If both are needed, give the jobs different names"
        )
    if is_own_job and not is_overwritten:
        return (
            f"cron entry {other.name} of {other.program} fires job {other.job.name}, whose code here lacks it. "
            f"If it is outdated, run `callboard schedule remove {other.name}`"
        )
    return ""


def _owner_of(row: ScheduleRow) -> Owner:
    return Owner(without_version(row.job.name), row.job.queue, row.program, row.module, row.app_queues)
