"""The job of a cron entry that staff made for one of Celery's tasks.

It calls the task at each tick, so routes, limits and signals are those of the code that runs then.
"""

from __future__ import annotations

import uuid
from typing import Any, Final

from callboard.core.job import current_job
from callboard.decorators.jobs import job

NAME: Final = "admin:celery"


@job(name=NAME, result_ttl=0)
def call_task(task: str, args: list[Any], kwargs: dict[str, Any], queue: str = "") -> None:
    """Push the task of a cron entry that was made in Django's admin."""
    from callboard.celery.current import get_current_app  # noqa: PLC0415 - it may be half loaded when this module is

    task_id = str(uuid.uuid5(uuid.NAMESPACE_OID, current_job().job_id))  # the same if this job runs twice
    get_current_app().tasks[task].apply_async(args, kwargs, task_id=task_id, **({"queue": queue} if queue else {}))
