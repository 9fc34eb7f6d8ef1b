"""The record of the tasks that a task has pushed, for `AsyncResult.children`."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.result import ids_of
from callboard.celery.result_meta import CHILDREN, save
from callboard.connections import default_queue
from callboard.core.errors import PayloadTooLarge, QueueError
from callboard.core.job import current_job

if TYPE_CHECKING:
    from callboard.celery.context import Context

_LOG: Final = logging.getLogger("callboard.celery")


def keep_children(task: Any, request: Context) -> None:
    """Store a run's children when it ends on a node, if it has any and `trail` is on."""
    if not request.children or not task.trail or task.setting("ignore_result"):
        return
    try:
        try:
            _keep(request, [ids_of(one) for one in request.children])
        except PayloadTooLarge as error:  # store the error, which readers then get
            _keep(request, str(error))
    except QueueError as error:  # the task's work is done, so this must not fail it
        _LOG.warning("the children of task %s are not stored: %s", request.id, error)


def _keep(request: Context, value: Any) -> None:
    save(default_queue().store, current_job().job_id, CHILDREN, {str(request.id): value}, durable=False)
