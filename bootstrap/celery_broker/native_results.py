"""The ends of native tasks, as records of Celery's result backend; see `core/celery_broker/native.py`."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from celery import exceptions, states

from callboard.celery_broker.native_values import decoded, exception_of
from callboard.core.body import read_body
from callboard.core.celery_broker import native
from callboard.core.error_record import read_error
from callboard.core.errors import ResultLost
from callboard.core.lifecycle import FINISHED
from callboard.core.records import JobState
from callboard.core.storage.end_errors import has_expired
from callboard.core.storage.ids import FLOW_NAME, flow_of, is_member
from callboard.reads.results import returned_by

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_ERRORS_OF_NODES: Final = {
    "ChildDied": exceptions.WorkerLostError,
    "NodeLost": exceptions.WorkerLostError,
    "Interrupted": exceptions.WorkerLostError,
    "Timeout": exceptions.TimeLimitExceeded,
}


class NativeResults:
    """The reader. `reported` returns the record that Celery has stored for a task's id."""

    def __init__(self, store: JobStore, reported: Callable[[str], dict[str, Any]]) -> None:
        self._store, self._reported = store, reported

    def find(self, task_id: str, absent_id: str) -> dict[str, Any] | None:
        """Return the record of a task that has no job under the id `absent_id`, if it is native and has ended."""
        job_id, state = native.read_entries(self._store, task_id, "task", "state")
        job_id = job_id or native.own_job_id(task_id)
        job = None if job_id == absent_id else self._store.job(job_id)
        return _custom_state(state) if job is None else self.end_of(job)

    def end_of(self, job: JobRecord) -> dict[str, Any] | None:
        """Return the record of a native task or of a workflow, or None if it has not ended or has no result."""
        if job.state is JobState.WAITING and is_member(job.id):  # it ends with the step that holds it up
            flow = self._store.job(flow_of(job.id))
            return None if flow is None or flow.state is JobState.COMPLETED else self.end_of(flow)
        if job.state not in FINISHED or (end := self._outcome(job)) is None:
            return None
        task_id = task_id_of(job)
        (children,) = native.read_entries(self._store, task_id, "children")
        return {
            **end,
            "task_id": task_id,
            "date_done": datetime.fromtimestamp((job.finished_ms or 0) / 1000, UTC).isoformat(),
            "children": children if isinstance(children, list) else [],
        }

    def _outcome(self, job: JobRecord) -> dict[str, Any] | None:
        error, state = native.read_entries(self._store, job.id, "error", "state")
        if state and (state.get("ignored") or state.get("ended_ms") == job.finished_ms):
            return _custom_state(state)
        if job.state is JobState.COMPLETED:
            return self._success(job)
        if job.state is JobState.CANCELLED or has_expired(job):
            return {"status": states.REVOKED, "result": exceptions.TaskRevokedError("revoked")}
        if job.name == FLOW_NAME:
            from callboard.reads.workflows import cause_of  # noqa: PLC0415 - keeps a sender's import fast

            if cause := cause_of(self._store, job)[0]:
                return self._outcome(cause)
        reported = self._reported(task_id_of(job))  # the task may have been sent to Celery
        return reported if reported["status"] in states.PROPAGATE_STATES else _failure(job, error)

    def _success(self, job: JobRecord) -> dict[str, Any] | None:
        try:
            result = returned_by(self._store, job)
        except ResultLost:  # as in Celery, an expired or ignored result is pending
            return None
        return None if result == native.NO_RESULT else {"status": states.SUCCESS, "result": decoded(result)}


def is_native(job: JobRecord) -> bool:
    """Return True if a job is a native task, or a workflow, which may be one of such tasks."""
    return job.name == FLOW_NAME or "more" in read_body(job.body).arguments


def task_id_of(job: JobRecord) -> str:
    """Return the id by which Celery knows a native task."""
    arguments = {} if job.name == FLOW_NAME else read_body(job.body).arguments
    if job.name == native.ADDED:
        return str(arguments["sig"]["options"].get("task_id") or arguments["task_id"])
    return str(arguments.get("more", {}).get("id", job.id))


def _failure(job: JobRecord, whole: dict[str, Any] | None) -> dict[str, Any]:
    text = read_error(job.error)
    if whole and whole.get("of") == [job.attempts, text.kind]:  # else it is of an earlier attempt
        status = states.REVOKED if whole.get("revoked") else states.FAILURE
        return {"status": status, "result": exception_of(whole), "traceback": text.traceback}
    return {"status": states.FAILURE, "result": error_of(text.kind, text.message), "traceback": text.traceback}


def error_of(kind: str, message: str) -> BaseException:
    """Return the exception for a job's error."""
    if kind in _ERRORS_OF_NODES:
        error: BaseException = _ERRORS_OF_NODES[kind](message)
        return error
    return exception_of({"exc_type": kind, "exc_message": [message]})


def _custom_state(stored: dict[str, Any] | None) -> dict[str, Any] | None:
    match stored:
        case {"state": str(state), "meta": {"exc_type": _} as fields} if state in states.EXCEPTION_STATES:
            return {"status": state, "result": exception_of(fields)}
        case {"state": str(state), "meta": meta} if state in states.EXCEPTION_STATES:
            return {"status": state, "result": exceptions.TaskError(decoded(meta))}
        case {"state": str(state), "meta": meta}:
            return {"status": state, "result": decoded(meta)}
        case _:
            return None
