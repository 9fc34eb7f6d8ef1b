"""Storing the limits and cron entries that a starting node's jobs declare."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.definitions.ownership import APP_PREFIX, owner_of
from callboard.core.errors import QueueFull
from callboard.core.leader.circuit_breaker import closed
from callboard.core.leader.stored_holds import store_aliases, update_holds
from callboard.core.limits.app_limits import store_limits
from callboard.core.limits.wait_reason import short_period_warning
from callboard.core.scheduling.cron_reads import declared_schedules, read_schedules
from callboard.core.scheduling.current_options import store_options
from callboard.pushes.cron_entries import is_other_call, rows_of, sync_entries, with_name
from callboard.reads.limit_sources import limit_text

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.definitions.ownership import App
    from callboard.core.ports import JobStore
    from callboard.core.records import ScheduleRow

_BESIDE: Final = "+code"


def store_declarations(store: JobStore, app: App, emit: Callable[..., None]) -> None:
    """Replace what the app's jobs have declared, and log it. The node that starts last wins. Store errors propagate."""
    _store_limits(store, app, emit)  # first, since a due tick's job may have a key
    store_options(store, app)
    store_aliases(store, app.renamed)
    _close_breakers(store, app)
    _store_cron_entries(store, app, emit)


def _close_breakers(store: JobStore, app: App) -> None:
    """Release the held retries of the jobs that now have `circuit_breaker=False`."""
    if names := {spec.name for spec in app.specs if not spec.circuit_breaker}:
        update_holds(store, lambda holds, now_ms: closed(holds, holds.breakers.keys() & names, now_ms))


def _store_limits(store: JobStore, app: App, emit: Callable[..., None]) -> None:
    declared, displaced, removed, inherited = store_limits(store, app)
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
    for key, kept in inherited.items():
        text = (
            f"key {key} keeps {limit_text(kept.limit)} from job {kept.owner.job} of {kept.owner.program}, though the "
            "code here has no Limit for it. If it is outdated, declare one, or set one by `callboard limit --key`"
        )
        emit("node", "node.declaration_warning", text=text)


def _store_cron_entries(store: JobStore, app: App, emit: Callable[..., None]) -> None:
    rows = {row.name: row._replace(module=spec.module) for spec in app.specs for row in rows_of([spec])}
    stored = {row.name: row for row in declared_schedules(store, [*rows])}
    for name in [name for name in rows if name in stored and not stored[name].program.startswith(APP_PREFIX)]:
        if is_other_call(stored[name], rows[name]):  # a program has scheduled the job with arguments: both fire
            own = with_name(rows.pop(name), f"{name}{_BESIDE}")
            rows[own.name] = own
    for old in stored.values():
        if old.program.startswith(APP_PREFIX) and (text := _warning(app, old, rows.get(old.name))):
            emit("node", "node.declaration_warning", text=f"cron entry {old.name} of {old.program} {text}")
    if not rows and not any(map(app.replaces_entry, stored.values())):
        return
    try:
        removed = sync_entries(store, app.program, list(rows.values()), stored, app.replaces_entry, app.renamed)
    except QueueFull as error:  # start anyway: only running jobs can drain the queue
        emit("node", "node.schedules_kept", error=error.message)
        return
    emit("node", "node.schedules", entries=len(rows), removed=list(removed))
    added = sorted(rows.keys() - stored.keys())
    for name in [row.name for row in read_schedules(store, added) if row.paused] if added else ():
        text = f"cron entry {name} begins paused, as its job was. To end that, run `callboard schedule resume {name}`"
        emit("node", "node.declaration_warning", text=text)
    for row in rows.values():
        if (before := stored.get(row.name)) and not before.unreadable and before.timezone != row.timezone:
            emit("node", "node.schedule_moved", entry=row.name, before=before.timezone, now=row.timezone)


def _warning(app: App, old: ScheduleRow, new: ScheduleRow | None) -> str:
    """Return what happens to an entry that may be another app's, or an empty string. `new` takes its name."""
    is_replaced = app.replaces_entry(old)
    if new is not None:
        if is_replaced or (old.job.queue == new.job.queue and old.module in {"", new.module}):
            return ""
        return "is replaced by this app's. If both are needed, give the jobs different names"
    if not is_replaced and app.resembles(owner_of(old)):
        return f"stays, though the code here lacks it. If it is outdated, run `callboard schedule remove {old.name}`"
    if is_replaced and old.program != app.program:
        return f"is removed, since job {old.job.name} has another schedule here. If both are needed, list both in cron="
    if is_replaced and all(old.job.queue != (spec.options.queue or "default") for spec in app.specs):
        return "is removed, and no job here has its queue. If it is another app's, give the apps different --app names"
    return ""
