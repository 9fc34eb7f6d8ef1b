"""What became of a task on a node, in Celery's words: its state, its result, and the exception it ended with."""

from __future__ import annotations

import ast
import builtins
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.celery import states
from callboard.celery.exceptions import TaskError, TaskRevokedError, WorkerLostError
from callboard.celery.values import original
from callboard.core.errors import NotFound, ResultLost, TimeLimitExceeded
from callboard.core.storing.ids import FLOW_NAME, LONE, MEMBER, id_in_step
from callboard.core.workflows.flowplan import At
from callboard.core.workflows.flows import plan_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.jobviews import JobView
    from callboard.queue import Queue

IGNORED: Final = {"__type__": "ignored", "__value__": ""}
"""What a task returns that raised Ignore: what it said last of its state holds."""
_OURS: Final = {"ChildDied": WorkerLostError, "NodeLost": WorkerLostError, "Interrupted": WorkerLostError,
                "Timeout": TimeLimitExceeded}
STATE_MAX: Final = 500
"""Limit of a state that a task gives itself, with what goes with it, in characters of JSON."""


class Meta(NamedTuple):
    """A task as the store has it; `result` is what it returned, raised, or says of itself while it runs."""

    state: str
    result: Any = None
    traceback: str | None = None
    view: JobView | None = None


def meta_of(queue: Queue, task_id: str, *, tracks_start: bool) -> Meta:  # noqa: PLR0911 - one for each state
    """Look a task up. One that the store does not know is pending, as in Celery."""
    try:
        view = queue.job(task_id)
    except NotFound:
        return Meta(states.PENDING)
    if view.name == FLOW_NAME:
        return _of_flow(queue, view)
    match view.state:
        case "completed":
            if view.large_result_bytes is not None:
                with suppress(ResultLost):  # as of any result that is not kept: `get` says why
                    return Meta(states.SUCCESS, original(queue.result(task_id, 0)), None, view)
            if view.result != IGNORED:
                return Meta(states.SUCCESS, original(view.result), None, view)
            state, said = _said(view) or (states.IGNORED, None)
            return Meta(state, said, None, view)
        case "failed":
            return Meta(states.FAILURE, exception_of(view.error_kind, view.error, view.traceback), view.traceback, view)
        case "cancelled":
            return Meta(states.REVOKED, TaskRevokedError(view.error or "revoked"), None, view)
        case "running" | "assigned":
            state, said = _said(view) or (states.STARTED if tracks_start else states.PENDING, None)
            return Meta(state, said, None, view)
        case _ if view.error_kind:
            return Meta(states.RETRY, exception_of(view.error_kind, view.error, view.traceback), view.traceback, view)
        case _:
            return Meta(states.PENDING, None, None, view)


def _of_flow(queue: Queue, view: JobView) -> Meta:
    """A chain or chord is what its last task is, or the one that failed."""
    if view.state == "completed":
        return Meta(states.SUCCESS, original(queue.result(view.id, 0)), None, view)
    if view.state not in ("failed", "cancelled"):
        return Meta(states.PENDING, None, None, view)
    plan = None if (row := queue.store.flow(view.id)) is None else plan_of(row)
    for step in () if plan is None else plan.steps:
        for place, at in enumerate(step.jobs):
            if at == At.FAILED:
                job_id = id_in_step(f"{view.id}{MEMBER}{step.name}", place if step.many else LONE)
                return meta_of(queue, job_id, tracks_start=False)
    return Meta(states.REVOKED, TaskRevokedError(view.error or "revoked"), None, view)


def state_text(state: str, meta: Any) -> str:
    """A state that a task gives itself, as its job's progress carries it; without `meta` where that is too long."""
    text = json.dumps({"state": state, "meta": meta}, ensure_ascii=False, default=str)
    return text if len(text) <= STATE_MAX else json.dumps({"state": state[:100]})


def _said(view: JobView) -> tuple[str, Any] | None:
    if view.progress is None:
        return None
    try:
        said: Any = json.loads(view.progress[1])
    except ValueError:  # a task that uses callboard's own progress
        return "PROGRESS", {"fraction": view.progress[0], "message": view.progress[1]}
    if isinstance(said, dict) and isinstance(said.get("state"), str):  # pyright: ignore[reportUnknownMemberType]
        return said["state"], said.get("meta")  # pyright: ignore[reportUnknownVariableType, reportUnknownMemberType]
    return None


def exception_of(kind: str, message: str, traceback: str = "") -> BaseException:
    """An exception of the class that the task raised, if this process has it: nothing is imported for it, nor called.

    Else a TaskError that is named so.
    """
    if kind in _OURS and f".{kind}" not in traceback:
        return _OURS[kind](message)
    found = getattr(builtins, kind, None)
    if not (isinstance(found, type) and issubclass(found, Exception)):
        known = {one for one in _subclasses(Exception) if one.__name__ == kind}
        named = {one for one in known if f"{one.__module__}.{one.__qualname__}" in traceback}
        found = next(iter(named or known), None) if len(named or known) == 1 else None
    if found is not None:
        try:
            error: BaseException = found.__new__(found, message)
            error.args = (_key(message) if issubclass(found, KeyError) else message,)
            str(error)
        except Exception:  # noqa: BLE001 - the class is the user's, and wants more than a text
            found = None
        else:
            return error
    named_so: type[BaseException] = type(kind if kind.isidentifier() else "TaskError", (TaskError,), {})
    return named_so(message)


def _key(message: str) -> object:
    """What a KeyError shows of its key is how that is written."""
    try:
        return ast.literal_eval(message)
    except (ValueError, SyntaxError):
        return message


def _subclasses(kind: type[BaseException]) -> Iterator[type[BaseException]]:
    for one in type.__subclasses__(kind):
        yield one
        yield from _subclasses(one)
