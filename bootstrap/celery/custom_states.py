"""`update_state`: custom task states, set by the task itself or by its id."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.celery import result_meta
from callboard.celery.attempts import ask_store
from callboard.celery.exception_data import as_data
from callboard.celery.exceptions import Unsupported
from callboard.celery.lookup import job_of
from callboard.celery.values import plain_or
from callboard.connections import default_queue
from callboard.core.context import PROGRESS_MESSAGE_MAX
from callboard.core.job import job_here

if TYPE_CHECKING:
    from callboard.core.context import JobContext

_NAME_MAX: Final = 60


def set_own_state(context: JobContext, state: str, meta: Any) -> None:
    """Report the state as job progress, without a store call unless it is too long. Raises PayloadTooLarge."""
    fields = {"state": state, "meta": _plain(meta)}
    text = json.dumps(fields, ensure_ascii=False, default=str)
    if len(text) > PROGRESS_MESSAGE_MAX:
        store_own_state(context, state, meta)
        text = json.dumps({"state": state[:_NAME_MAX], "aside": True}, ensure_ascii=False)
    context.report({"fraction": _fraction(meta), "message": text})


def store_own_state(context: JobContext, state: str, meta: Any, *, ignored: bool = False) -> None:
    """Store this run's full state. `ignored` marks it as the task's final state. Raises PayloadTooLarge."""
    fields = {"state": state, "meta": _plain(meta), "token": list(context.token), "ignored": ignored}
    ask_store(context, lambda store: result_meta.save_status(store, context.job_id, result_meta.STATE, fields, context))


def set_state_of(task_id: str, state: str, meta: Any) -> None:
    """Set any task's state. It lasts until that task sets another or ends, and permanently if it has ended.

    Raises:
        Unsupported: No job has this id and none is running here, so nothing would ever delete the state.
    """
    store, job_id = default_queue().store, job_of(default_queue(), task_id)
    record = store.job(job_id)
    fields = {"state": state, "meta": _plain(meta), "ended_ms": None if record is None else record.finished_ms}
    by = job_here() if record is None else job_id
    if by is None or not result_meta.save_status(store, job_id, result_meta.STATE, fields, by):
        raise Unsupported(f"update_state(task_id={task_id!r}) can't be stored: no task has this id; push it first")


def _plain(meta: Any) -> Any:
    if isinstance(meta, BaseException):
        return as_data(meta)
    if isinstance(meta, dict):
        return plain_or(meta, lambda whole: {str(key): plain_or(one, str) for key, one in whole.items()})
    return plain_or(meta, str)


def _fraction(meta: Any) -> float | None:
    """Return the progress from the usual keys of `meta`: `current` or `done`, and `total`."""
    fields = cast("dict[str, Any]", meta) if isinstance(meta, dict) else {}
    done, total = fields.get("current", fields.get("done")), fields.get("total")
    if isinstance(done, (int, float)) and isinstance(total, (int, float)) and total > 0:
        return min(max(done / total, 0.0), 1.0)
    return None
