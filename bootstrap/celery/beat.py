"""`beat_schedule` as cron entries, each with its own job that pushes the task.

Nodes store the entries when they start, and remove those that are no longer in the settings.
"""

from __future__ import annotations

import hashlib
import re
import time
import uuid
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.canvas import signature
from callboard.celery.exceptions import ImproperlyConfigured
from callboard.celery.routes import queue_of, routed
from callboard.celery.schedules import crontab, maybe_schedule, schedule
from callboard.celery.zones import zone_name
from callboard.connections import default_queue
from callboard.core.checks import DELAY_MAX_S
from callboard.core.job import current_job
from callboard.core.scheduling import cron
from callboard.core.scheduling.job_cron import Cron
from callboard.decorators.jobs import job

if TYPE_CHECKING:
    from collections.abc import Mapping

_STAMP: Final = re.compile(r":(\d{8}T\d{6}Z)$")
_NAME_MAX: Final = 100
_PROMPT_S: Final = 5
"""A tick pushed within this time is not late: the leader needs a moment to poll."""
_CLEANUP: Final = "celery.backend_cleanup"
"""A task that needs no entry, because the store prunes old results itself."""
MODULE: Final = "callboard.celery.beat"


def declare_entries(app: Any) -> None:
    """Define a job for each entry of an app's `beat_schedule`.

    Raises:
        ImproperlyConfigured: An entry has no task or no schedule.
        InvalidSchedule: A schedule can't be parsed.
    """
    for name, entry in dict(app.conf.beat_schedule or {}).items():
        if not isinstance(entry, dict) or not entry.get("task") or entry.get("schedule") is None:  # pyright: ignore[reportUnknownMemberType]
            raise ImproperlyConfigured(f"the beat entry {name!r} needs a task and a schedule")
        if entry["task"] != _CLEANUP:
            _declare(app, str(name), entry)


def _declare(app: Any, name: str, entry: Mapping[str, Any]) -> None:
    when, zone = maybe_schedule(entry["schedule"]), zone_name(app.conf)
    task = entry["task"]
    call = signature(
        getattr(task, "name", task),
        entry.get("args") or (),
        entry.get("kwargs") or {},
        app=app,
        options=entry.get("options") or {},
    )

    def push() -> None:
        """Push the task of a beat entry."""
        job_id = current_job().job_id
        tick_s = _tick_s(job_id)
        if tick_s is None:  # an operator runs the entry
            call.apply_async(task_id=str(uuid.uuid5(uuid.NAMESPACE_OID, job_id)))
            return
        pushed_s = _pushed_s(job_id, tick_s)
        given = {"expires": getattr(app.tasks.get(call.task), "expires", None), **call.options}
        for instant_s in due_s(when, zone, tick_s, pushed_s):
            call.apply_async(task_id=task_id(name, instant_s), **timing(given, max(instant_s, pushed_s), time.time()))

    push.__module__, push.__qualname__ = MODULE, name
    options = routed(app.conf.task_routes, call.task, call.args, call.kwargs, call.options, None)
    job(
        name=job_name(name),
        cron=cron_of(when, zone, app.conf.beat_cron_starting_deadline),
        queue=queue_of(options, app.conf.task_default_queue, app.conf.task_queues),
        result_ttl=0,
    )(push)


def cron_of(when: schedule | crontab, zone: str, deadline_s: float | None) -> Cron:
    """Return a cron entry that runs a missed schedule once, however late. A crontab must be within the deadline.

    If not every tick is due, the latest may be the wrong one. Then all fire, and `due_s` chooses.
    """
    if isinstance(when, schedule):
        return Cron(when.line, "UTC", "all", min(when.every_s + when.unit_s, DELAY_MAX_S))
    window_s = DELAY_MAX_S if deadline_s is None else min(max(deadline_s, _PROMPT_S), DELAY_MAX_S)
    return Cron(when.line, zone, "all" if when.weekdays else "once", window_s)


def due_s(when: schedule | crontab, zone: str, tick_s: int, pushed_s: float) -> list[int]:
    """Return the instants for which a tick pushes the task. A late tick omits those superseded by a newer one."""
    late = pushed_s - tick_s > _PROMPT_S
    if isinstance(when, schedule):
        return [at_s for at_s in when.instants_s(tick_s) if not late or at_s + when.every_s > pushed_s]
    if not when.weekdays:
        return [tick_s]
    if _weekday(tick_s, zone) not in when.weekdays:
        return []
    line, next_ms = cron.parse(when.line, zone), tick_s * 1000
    while (found_ms := cron.next_after(line, next_ms)) is not None and found_ms <= pushed_s * 1000:
        if _weekday(found_ms // 1000, zone) in when.weekdays:
            return []
        next_ms = found_ms
    return [tick_s]


def timing(options: Mapping[str, Any], instant_s: float, now_s: float) -> dict[str, Any]:
    """Return the options by which `countdown` and `expires` count from the instant when Celery's beat would send."""
    found: dict[str, Any] = {}
    if options.get("countdown") or instant_s > now_s:
        found = {"eta": datetime.fromtimestamp(instant_s + (options.get("countdown") or 0), UTC), "countdown": 0}
    expires = options.get("expires")
    if isinstance(expires, timedelta):
        expires = expires.total_seconds()
    if expires and isinstance(expires, (int, float)):
        return {**found, "expires": instant_s + expires - now_s}
    return found


def task_id(entry: str, instant_s: int) -> str:
    """Return the deterministic id of the task that an entry pushes for an instant."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{entry}:{instant_s}"))


def job_name(entry: str) -> str:
    """Return `beat:NAME` for an entry. A name that must be sanitised or shortened gets a hash suffix."""
    plain = re.sub(r"[^A-Za-z0-9_.:@/+-]+", "_", entry)
    if plain == entry and len(plain) <= _NAME_MAX:
        return f"beat:{plain}"
    return f"beat:{plain[:_NAME_MAX]}:{hashlib.sha256(entry.encode()).hexdigest()[:6]}"


def _tick_s(job_id: str) -> int | None:
    """Return the tick that a job was pushed for, or None if no tick pushed it."""
    found = _STAMP.search(job_id)
    return None if found is None else int(datetime.strptime(found[1], "%Y%m%dT%H%M%S%z").timestamp())


def _pushed_s(job_id: str, tick_s: int) -> float:
    """Return when the leader pushed this job. A long wait in the queue does not count as a missed tick."""
    if time.time() - tick_s <= _PROMPT_S:
        return tick_s
    return default_queue().job(job_id).pushed_at.timestamp()


def _weekday(instant_s: int, zone: str) -> int:
    """Return the day of the week, with Sunday as 0."""
    return datetime.fromtimestamp(instant_s, cron.zone(zone)).isoweekday() % 7
