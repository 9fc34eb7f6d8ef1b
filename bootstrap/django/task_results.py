"""Conversion of a stored job to Django's TaskResult."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import builtins
import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from django.conf import settings
from django.utils import timezone

from callboard.core.body import read_body
from callboard.core.error_record import UNREADABLE, read_error
from callboard.core.errors import ResultLost
from callboard.core.lifecycle import Event
from callboard.core.records import JobState
from callboard.django.task_api import base
from callboard.reads.results import result_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from callboard.core.ports import JobStore
    from callboard.core.records import ErrorRecord, JobRecord

BACKEND, ENQUEUED_AT, PRIORITY, RUN_AFTER = "task-backend", "task-enqueued-at", "task-priority", "task-run-after"
"""Headers of a task's job, for its TaskResult."""
_STATUS: Final = {
    JobState.RUNNING: base.TaskResultStatus.RUNNING,
    JobState.COMPLETED: base.TaskResultStatus.SUCCESSFUL,
    JobState.FAILED: base.TaskResultStatus.FAILED,
    JobState.CANCELLED: base.TaskResultStatus.FAILED,
}
"""All other states are READY, including the wait for a retry."""
_TO_HOOK: Final = (Event.FAIL_TO_HOOK.value, Event.LOSE_ONCE_TO_HOOK.value)
_NO_ATTEMPT: Final = (Event.RELEASE.value, Event.WITHDRAW.value, Event.SET_ASIDE.value, Event.DOUBT.value)
_NO_ERROR: Final = (Event.SNOOZE.value, Event.CANCEL.value)
_OURS: Final = "callboard.JobFailed"
"""The class reported if a task ended without its own exception, for example when its process died."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskResult(base.TaskResult):
    """A TaskResult that raises if the return value could not be stored, instead of returning None."""

    @property
    def return_value(self) -> Any:
        """The task's return value, as in Django. Raises ValueError."""
        if isinstance(self._return_value, ResultLost):
            raise ValueError(self._return_value.message)  # noqa: TRY004 - as Django's property does
        return base.TaskResult.return_value.fget(self)


def changed(result: Any, **fields: Any) -> Any:
    """Update a frozen result in place, as Django itself does, and return it."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)
    return result


def task_of(task: Any, queue: str, headers: Mapping[str, str]) -> Any:
    """Return the task with the options it was enqueued with."""
    text = headers.get(RUN_AFTER)
    return replace(
        task,
        priority=int(headers.get(PRIORITY, 0)),
        queue_name=queue,  # using() keeps what is None
        backend=headers.get(BACKEND, task.backend),
        run_after=text and datetime.fromisoformat(text),
    )


def enqueued_at(headers: Mapping[str, str], otherwise: datetime) -> datetime:
    """Return the time of the enqueue, by the producer's clock."""
    given = headers.get(ENQUEUED_AT)
    return datetime.fromisoformat(given) if given else otherwise


def result_from(store: JobStore, record: JobRecord, task: Any) -> TaskResult:
    """Build the TaskResult for a job of this task."""
    body = read_body(record.body)
    headers = body.options.get("headers", {})
    begun = enqueued_at(headers, _at(record.pushed_ms))
    runs = list(_attempts(record))
    started = [max(begun, _at(run.at_ms)) for run in runs]
    task = task_of(task, record.queue, headers)
    result = TaskResult(
        task=task,
        id=record.id,
        status=_STATUS.get(record.state, base.TaskResultStatus.READY),
        enqueued_at=begun,
        started_at=started[0] if started else None,
        last_attempted_at=started[-1] if started else None,
        finished_at=None if record.finished_ms is None else max([*started, _at(record.finished_ms)]),
        args=body.arguments.get("args", []),
        kwargs=body.arguments.get("kwargs", {}),
        backend=task.backend,
        errors=[_error(run.error) for run in runs if run.error is not None],
        worker_ids=[run.node for run in runs],
    )
    if record.state is JobState.COMPLETED:
        changed(result, _return_value=_returned(store, record))
    elif record.state in _STATUS and record.finished_ms is not None and not result.errors:
        result.errors.append(_error(record.error))
    return result


@dataclass(frozen=True, slots=True)
class _Attempt:
    node: str
    at_ms: int
    error: bytes | None


def _attempts(record: JobRecord) -> Iterator[_Attempt]:
    """Yield the runs of the function itself, leaving out `failed()` runs and those released before they started."""
    over = False
    for run in record.history:
        if run.end == Event.OPERATOR_RETRY.value:
            over = False
        elif not over and (run.started_ms or run.end not in _NO_ATTEMPT):
            yield _Attempt(run.node, run.started_ms or run.taken_ms, None if run.end in _NO_ERROR else run.error)
            over = run.end in _TO_HOOK
    if not over and record.taken_ms and all(run.token != record.token for run in record.history):
        yield _Attempt(record.node or "", record.started_ms or record.taken_ms, None)


def _at(ms: int) -> datetime:
    found = datetime.fromtimestamp(ms / 1000, UTC)
    return found if settings.USE_TZ else timezone.make_naive(found, timezone.get_default_timezone())


def _returned(store: JobStore, record: JobRecord) -> Any:
    try:
        return result_of(store, record, store.store_now_ms())
    except ResultLost as lost:
        return lost


def _error(data: bytes | None) -> Any:
    if data is None:
        return base.TaskError(exception_class_path=_OURS, traceback="the task was cancelled\n")
    if (error := read_error(data)) is UNREADABLE:
        return base.TaskError(exception_class_path=_OURS, traceback=f"{error.message}\n")
    return base.TaskError(
        exception_class_path=class_path(error), traceback=error.traceback or f"{error.kind}: {error.message}\n"
    )


def class_path(error: ErrorRecord) -> str:
    """Return the exception's qualified class name, parsed from the traceback line that has its message."""
    text = re.escape(error.message.partition("\n")[0][:200])
    lines = re.findall(rf"^(?: *\| )?([\w.<>]+)(?:: {text}|$)", error.traceback, re.MULTILINE)
    named = [line for line in lines if line.rpartition(".")[2] == error.kind] or lines  # a time limit has another kind
    path = str(named[-1]) if named else error.kind
    if "." in path:
        return path
    return f"builtins.{path}" if hasattr(builtins, path) else _OURS
