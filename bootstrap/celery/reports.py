"""Reporting of task failures to Sentry, in programs that have initialised it.

This replaces Sentry's Celery integration, which patches the package `celery` and so has no effect here.
"""

from __future__ import annotations

import sys
from contextlib import ExitStack
from contextvars import ContextVar
from typing import Any, cast

from callboard import sentry
from callboard.celery import signals
from callboard.celery.jobs import TaskJob

_scopes: ContextVar[tuple[ExitStack, ...]] = ContextVar("callboard_celery_scopes", default=())
"""One scope per running task: eager tasks nest within others."""


def listen() -> None:
    """Start reporting permanent failures, except for the exceptions in a task's `throws`."""
    sentry.reported_elsewhere.append(TaskJob)
    signals.task_prerun.connect(_begin)
    signals.task_postrun.connect(_end)
    signals.task_failure.connect(_report)


def _begin(task: Any = None, **_: Any) -> None:
    if "sentry_sdk" in sys.modules and task is not None:
        scope = ExitStack()
        _scopes.set((*_scopes.get(), scope))
        scope.enter_context(sentry.scope_of(task.name))


def _end(**_: Any) -> None:
    if scopes := _scopes.get():
        _scopes.set(scopes[:-1])
        scopes[-1].close()


def _report(sender: Any, task_id: str, exception: BaseException, **_: Any) -> None:
    expected = cast("tuple[type[Exception], ...]", tuple(sender.throws or ()))
    if not isinstance(exception, expected):
        sentry.report(exception, "celery", {"celery_task_id": task_id, "job": sender.name}, {"task_name": sender.name})
