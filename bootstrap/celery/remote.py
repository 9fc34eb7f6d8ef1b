"""Translation of a stored job to Celery's task state, result and exception."""

from __future__ import annotations

import ast
import builtins
import json
import uuid
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.celery import result_meta, states
from callboard.celery.attempts import was_requeued
from callboard.celery.exception_data import from_data, named, subclasses
from callboard.celery.exceptions import Ignore, TaskError, TaskRevokedError, WorkerLostError
from callboard.celery.values import original
from callboard.core.checks import name_of
from callboard.core.errors import InvalidArgument, ResultLost, RetryLater, TimeLimitExceeded
from callboard.core.storage.end_errors import has_expired
from callboard.core.storage.ids import FLOW_NAME, MEMBER
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flow

if TYPE_CHECKING:
    from callboard.core.records import JobRecord
    from callboard.queue import Queue
    from callboard.reads.jobs import JobView

IGNORED: Final = {"__type__": "ignored", "__value__": ""}
"""The result of a task that raised Ignore. Its last custom state applies."""
_NODE_ERRORS: Final = {
    "ChildDied": WorkerLostError,
    "NodeLost": WorkerLostError,
    "Interrupted": WorkerLostError,
    "Timeout": TimeLimitExceeded,
}


class Meta(NamedTuple):
    """A task's stored state. `result` is its return value, its exception, or the meta of its custom state."""

    state: str
    result: Any = None
    traceback: str | None = None
    view: JobView | None = None


def job_id_of(task_id: str) -> str:
    """Return the task's id if it is a valid job id, else a UUID derived from it."""
    with suppress(InvalidArgument):
        return task_id if MEMBER in task_id else name_of(task_id, "id")
    return str(uuid.uuid5(uuid.NAMESPACE_OID, task_id))


def meta_of(queue: Queue, task_id: str, *, tracks_start: bool) -> Meta:
    """Look a task up. One that the store does not know is pending, as in Celery, and so is one that keeps no result."""
    from callboard.reads.jobs import view_of  # noqa: PLC0415 - keeps a producer's import fast

    job_id = job_id_of(task_id)
    record = queue.store.job(job_id)
    stored = result_meta.load_status(queue.store, job_id)  # after the job: a run writes them before it ends
    if record is None:
        return _custom_meta(stored.state, None) or Meta(states.PENDING)
    view = view_of(record)
    if record.finished_ms is not None and stored.state.get("ended_ms") == record.finished_ms:
        return _custom_meta(stored.state, view) or Meta(states.PENDING, None, None, view)
    if view.name == FLOW_NAME:
        return _of_flow(queue, view)
    of_run = stored.state if stored.state.get("token") in (None, list(record.token or ())) else {}
    ignored = view.result == IGNORED or (view.state == "completed" and record.result is None and of_run.get("ignored"))
    if ignored or (view.state == "failed" and view.error_kind == Ignore.__name__):
        of_run = stored.state if stored.state.get("ignored") else of_run
        return _custom_meta(of_run, view) or _custom_state(view, {}) or Meta(states.IGNORED, None, None, view)
    if view.state == "completed":
        return _returned(queue, record, view)
    return _unreturned(queue, record, view, stored._replace(state=of_run), tracks_start=tracks_start)


def _returned(queue: Queue, record: JobRecord, view: JobView) -> Meta:
    if view.large_result_bytes is not None:
        with suppress(ResultLost):  # like any lost result: `get` gives the reason
            return Meta(states.SUCCESS, original(queue.result(view.id, 0)), None, view)
    until_ms = record.result_until_ms
    gone = record.result is None and (until_ms is None or until_ms <= queue.store.store_now_ms())
    return Meta(states.PENDING if gone else states.SUCCESS, original(view.result), None, view)


def _unreturned(
    queue: Queue, record: JobRecord, view: JobView, stored: result_meta.StoredStatus, *, tracks_start: bool
) -> Meta:
    if view.state == "cancelled" or has_expired(record):  # a task that version 1.4 has pushed fails at its expiry
        why = "expired" if view.error_kind == "Expired" else "revoked"
        return Meta(states.REVOKED, TaskRevokedError(why), None, view)
    if view.state in ("running", "assigned"):
        more: Any = view.arguments.get("more")
        started = tracks_start or (isinstance(more, dict) and "track_started" in more)
        return (
            _custom_state(view, stored.state)
            or _custom_meta(stored.state, view)
            or Meta(states.STARTED if started else states.PENDING, None, None, view)
        )
    # A failed job's hook is a separate run, so the exception is matched by attempt.
    fits = stored.error.get("of") == [record.attempts, view.error_kind]
    if view.state != "failed" and (
        view.error_kind != RetryLater.__name__ or (not fits and was_requeued(queue.store, record))
    ):
        return _custom_meta(stored.state, view) or Meta(states.PENDING, None, None, view)
    error = (from_data(stored.error) if fits else None) or exception_of(view.error_kind, view.error, view.traceback)
    ended = states.REVOKED if fits and stored.error.get("revoked") else states.FAILURE
    return Meta(ended if view.state == "failed" else states.RETRY, error, view.traceback, view)


def _of_flow(queue: Queue, view: JobView) -> Meta:
    """Return a chain's or chord's state: that of its last task, or of the one that failed."""
    if view.state == "completed":
        return Meta(states.SUCCESS, original(queue.result(view.id, 0)), None, view)
    if view.state not in ("failed", "cancelled"):
        return Meta(states.PENDING, None, None, view)
    plan = None if (row := read_flow(queue.store, view.id)) is None else plan_of(row)
    for step in () if plan is None else plan.steps:
        for position in step.positions(At.FAILED):
            return meta_of(queue, step.job_id(view.id, position), tracks_start=False)
    return Meta(states.REVOKED, TaskRevokedError(view.error or "revoked"), None, view)


def _custom_state(view: JobView, stored: dict[str, Any]) -> Meta | None:
    """Return the state in a job's progress. `stored` has a state that was too long for that."""
    if view.progress is None:
        return None
    try:
        fields: Any = json.loads(view.progress[1])
    except ValueError:  # a task that uses callboard's own progress
        return Meta("PROGRESS", {"fraction": view.progress[0], "message": view.progress[1]}, None, view)
    found = cast("dict[str, Any]", fields) if isinstance(fields, dict) else {}
    return _custom_meta(stored if found.get("aside") and stored else found, view)


def _custom_meta(fields: dict[str, Any], view: JobView | None) -> Meta | None:
    state, meta = fields.get("state"), fields.get("meta")
    if not isinstance(state, str):
        return None
    return Meta(state, error_of_state(state, meta) if state in states.EXCEPTION_STATES else original(meta), None, view)


def error_of_state(state: str, meta: Any) -> BaseException:
    """Return the exception for a state set by `update_state`."""
    if isinstance(meta, Exception):
        return meta
    kind = TaskRevokedError if state == states.REVOKED else TaskError
    return from_data(meta) or kind(state.lower() if meta is None else meta)


def exception_of(kind: str, message: str, traceback: str = "") -> BaseException:
    """Rebuild an exception from its texts: in the original class if that is loaded, else as a TaskError so named.

    No module is imported, and no `__init__` is called.
    """
    if kind in _NODE_ERRORS and f".{kind}" not in traceback:
        return _NODE_ERRORS[kind](message)
    found = getattr(builtins, kind, None)
    if not (isinstance(found, type) and issubclass(found, Exception)):
        known = {one for one in subclasses(Exception) if one.__name__ == kind}
        shown = {one for one in known if f"{one.__module__}.{one.__qualname__}" in traceback}
        found = next(iter(shown or known), None) if len(shown or known) == 1 else None
    if found is not None:
        with suppress(Exception):  # the class is the user's, and may want more than a text
            error: BaseException = found.__new__(found, message)
            error.args = (_key(message) if issubclass(found, KeyError) else message,)
            str(error)
            return error
    return named(kind)(message)


def _key(message: str) -> object:
    """Recover a KeyError's key from its message, which is the key's repr."""
    try:
        return ast.literal_eval(message)
    except (ValueError, SyntaxError):
        return message
