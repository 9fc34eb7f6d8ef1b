"""`beat_schedule` on callboard's cron entries: each is a job of its own that pushes the task.

So nodes keep them in the store as they start, and remove what the settings name no more.
"""

from __future__ import annotations

import hashlib
import re
import time
import uuid
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final
from zoneinfo import ZoneInfo

from callboard.celery.canvas import signature
from callboard.celery.exceptions import ImproperlyConfigured
from callboard.celery.routes import queue_of, routed
from callboard.celery.schedules import maybe_schedule, schedule
from callboard.core.job import current_job
from callboard.core.scheduling.jobcron import Cron
from callboard.jobs import job

if TYPE_CHECKING:
    from collections.abc import Mapping

_STAMP: Final = re.compile(r":(\d{8}T\d{6}Z)$")
_NAME_MAX: Final = 100
MODULE: Final = "callboard.celery.beat"


def declare_entries(app: Any) -> None:
    """Make a job of each entry of an app's `beat_schedule`.

    Raises:
        ImproperlyConfigured: Raised when an entry has no task or schedule.
        InvalidSchedule: Raised when its schedule can't be read.
    """
    for name, entry in dict(app.conf.beat_schedule or {}).items():
        if not isinstance(entry, dict) or not entry.get("task") or entry.get("schedule") is None:  # pyright: ignore[reportUnknownMemberType]
            raise ImproperlyConfigured(f"the beat entry {name!r} needs a task and a schedule")
        _declare(app, str(name), entry)


def _declare(app: Any, name: str, entry: Mapping[str, Any]) -> None:
    when, zone = maybe_schedule(entry["schedule"]), str(app.conf.timezone or "UTC")
    task = entry["task"]
    call = signature(getattr(task, "name", task), entry.get("args") or (), entry.get("kwargs") or {}, app=app,
                     options=entry.get("options") or {})

    def push() -> None:
        """Push the task of a beat entry."""
        tick = _tick()
        for instant_s in _instants_s(when, tick, zone):
            eta = datetime.fromtimestamp(instant_s, UTC)
            call.apply_async(task_id=task_id(name, instant_s), **(
                {"eta": eta} if instant_s > tick.timestamp() else {}))

    push.__module__, push.__qualname__ = MODULE, name
    options = routed(app.conf.task_routes, call.task, call.args, call.kwargs, call.options, None)
    job(name=job_name(name), cron=Cron(when.line, timezone="UTC" if isinstance(when, schedule) else zone),
        queue=queue_of(options, app.conf.task_default_queue), result_ttl=0)(push)


def task_id(entry: str, instant_s: int) -> str:
    """The id of the task that an entry pushes for an instant: the same however often it does."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{entry}:{instant_s}"))


def job_name(entry: str) -> str:
    """`beat:add_every_10`, for the entry `add every 10`."""
    plain = re.sub(r"[^A-Za-z0-9_.:@/+-]+", "_", entry)
    if plain == entry and len(plain) <= _NAME_MAX:
        return f"beat:{plain}"
    return f"beat:{plain[:_NAME_MAX]}:{hashlib.sha256(entry.encode()).hexdigest()[:6]}"


def _tick() -> datetime:
    """The instant that this job was pushed for; now, if an operator runs it."""
    found = _STAMP.search(current_job().job_id)
    if found is None:
        return datetime.fromtimestamp(int(time.time()), UTC)
    return datetime.strptime(found[1], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)


def _instants_s(when: Any, tick: datetime, zone: str) -> list[int]:
    tick_s = int(tick.timestamp())
    if isinstance(when, schedule):
        return when.instants_s(tick_s)
    weekday = (tick.astimezone(ZoneInfo(zone)).weekday() + 1) % 7  # from Sunday
    return [tick_s] if not when.weekdays or weekday in when.weekdays else []
