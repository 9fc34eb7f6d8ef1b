"""The stored cron entries that send tasks: `beat:NAME` for an entry of `beat_schedule`, and those of Django's admin."""

from __future__ import annotations

import logging
import re
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.celery_broker.native_tasks import runs_native_tasks
from callboard.core.body import read_body
from callboard.core.celery_broker.names import ADMIN_JOB
from callboard.core.definitions.ownership import APP_PREFIX
from callboard.core.scheduling.cron_reads import declared_schedules
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import ScheduleRow

_LOG: Final = logging.getLogger("callboard.celery_broker")
_BEAT_MODULES: Final = ("callboard.celery.beat", "")
"""The stored module of a beat entry's job. The oldest entries have none."""


def remove_beat_entries(app: Any, store: JobStore) -> None:
    """Remove the entries that Celery's beat takes over, and all others once no node is left that runs them."""
    rows = [row for row in declared_schedules(store) if _is_of_beat(row)]
    if rows and any(map(runs_native_tasks, store.sessions())):
        # An entry's name was cut and cleaned for its job, and then has a suffix of 6 digits.
        own = {"beat:" + re.sub(r"[^A-Za-z0-9_.:@/+-]+", "_", str(name))[:100] for name in app.conf.beat_schedule}
        rows = [row for row in rows if own & {row.job.name, re.sub(r":[0-9a-f]{6}\Z", "", row.job.name)}]
    for row in rows:
        remove_schedule(store, row.name)
        remark = ", and does not keep its pause" if row.paused else ""
        _LOG.warning("Removed the cron entry %s: Celery's beat runs beat_schedule now%s", row.name, remark)


def _is_of_beat(row: ScheduleRow) -> bool:
    return row.job.name.startswith("beat:") and row.program.startswith(APP_PREFIX) and row.module in _BEAT_MODULES


def move_admin_entries(app: Any, store: JobStore) -> None:
    """Give the queue `celery` to the entries of this app's tasks that are stored with `default` in its place."""
    if app.conf.task_default_queue != "celery":
        return
    for row in declared_schedules(store):
        if (row.job.name, row.job.queue) == (ADMIN_JOB, "default"):
            call = read_body(row.job.body).arguments
            if call.get("task") in app.tasks and call.get("queue") != "default":
                put_schedule(store, row._replace(job=replace(row.job, queue="celery")))
