"""A job class for each function under Django's `@task`, named by the function's path."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import json
import sys
from dataclasses import make_dataclass
from inspect import iscoroutinefunction
from typing import Any, ClassVar, Final

from asgiref.sync import sync_to_async
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from callboard.config.settings import default_node_name
from callboard.core.codec import encode
from callboard.core.definitions.argument_fit import InnerCall
from callboard.core.definitions.calls import positional_names
from callboard.core.definitions.options import JOB_OPTIONS, NOT_RESERVED, exception_classes
from callboard.core.errors import Unserialisable, UsageError
from callboard.core.job import Job
from callboard.core.registry import registry
from callboard.core.storage.retention import as_default_ttl
from callboard.django.task_api import InvalidTask, base, normalize_json, signals
from callboard.django.task_results import TaskResult, changed, enqueued_at, task_of

OPTIONS: Final = tuple(name for name in JOB_OPTIONS if name not in {"queue", "priority"})
"""The job options that have no counterpart in Django's tasks."""
RESULT_TTL_S: Final = as_default_ttl(366 * 86_400.0)
"""Longer than jobs are retained, so that a TaskResult never lacks its return value."""


Task: Any = make_dataclass(
    "Task", [(name, Any, None) for name in OPTIONS], bases=(base.Task,), frozen=True, slots=True, kw_only=True
)
"""A task with callboard's options: `@task(max_attempts=5)`, from Django 6.1 on, and with django-tasks."""
Task.__module__ = __name__


class NotJson(TypeError):
    """The error for a return value that is not JSON. It is permanent: a retry would only repeat finished work."""


NotJson.__module__, NotJson.__name__, NotJson.__qualname__ = "builtins", "TypeError", "TypeError"  # as in Django


def as_json(value: Any) -> Any:
    """Return the value as a round trip through JSON leaves it. Django's normalize_json alone keeps keys such as 7."""
    return json.loads(json.dumps(normalize_json(value)))


class TaskJob(Job, abstract=True):
    """One call of a task."""

    args: list[Any]
    kwargs: dict[str, Any]
    task: ClassVar[Any] = None
    options: ClassVar[dict[str, Any]] = {}

    def handle(self) -> Any:
        """Call the function and send Django's signals."""
        result = self._begin()
        signals.task_started.send_robust(sender=type(result.task.get_backend()), task_result=result)
        self._end(result, result.task.func(*self._arguments(result), **self.kwargs))
        signals.task_finished.send_robust(sender=type(result.task.get_backend()), task_result=result)
        return result.return_value

    def failed(self, error: Exception) -> Any:
        """Send `task_finished` after a permanent failure, even if the task's process was killed."""
        context = self.context
        result = changed(
            task_of(self.task, context.queue, context.headers).get_backend().get_result(context.job_id),
            status=base.TaskResultStatus.FAILED,
            finished_at=timezone.now(),
        )
        if traceback := getattr(error, "traceback", ""):
            error.add_note(traceback)
        try:
            raise error
        except type(error):  # Django's logging reads the current exception
            signals.task_finished.send_robust(sender=type(result.task.get_backend()), task_result=result)

    def _begin(self) -> Any:
        """Build the TaskResult of a starting task. The store is read only if there were earlier attempts."""
        context = self.context
        task = task_of(self.task, context.queue, context.headers)
        if context.attempt > 1 or context.losses:
            return changed(task.get_backend().get_result(context.job_id), status=base.TaskResultStatus.RUNNING)
        now = timezone.now()
        return TaskResult(
            task=task,
            id=context.job_id,
            status=base.TaskResultStatus.RUNNING,
            started_at=now,
            last_attempted_at=now,
            enqueued_at=enqueued_at(context.headers, now),
            finished_at=None,
            args=self.args,
            kwargs=self.kwargs,
            backend=task.backend,
            errors=[],
            worker_ids=[default_node_name()],
        )

    def _arguments(self, result: Any) -> list[Any]:
        return [base.TaskContext(task_result=result), *self.args] if self.task.takes_context else self.args

    @staticmethod
    def _end(result: Any, returned: Any) -> None:
        try:
            value = as_json(returned)
            encode(value, max_bytes=sys.maxsize, what="the task's result")  # JSON allows more, such as 2**70
        except (TypeError, ValueError, RecursionError, Unserialisable) as error:
            raise NotJson(*error.args) from error
        changed(result, _return_value=value, status=base.TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())


class AsyncTaskJob(TaskJob, abstract=True):
    """One call of an async task."""

    async def handle(self) -> Any:
        """See TaskJob."""
        result = await sync_to_async(self._begin)()
        sender = type(result.task.get_backend())
        await signals.task_started.asend_robust(sender=sender, task_result=result)
        self._end(result, await result.task.func(*self._arguments(result), **self.kwargs))
        await signals.task_finished.asend_robust(sender=sender, task_result=result)
        return result.return_value

    async def failed(self, error: Exception) -> None:
        """See TaskJob."""
        await sync_to_async(super().failed)(error)


_made: dict[str, type[TaskJob]] = {}


def job_of(task: Any) -> type[TaskJob]:
    """Return the job class for a task's function, with the options it was defined with. Raises InvalidTask."""
    options = {name: value for name in OPTIONS if (value := getattr(task, name, None)) is not None}
    known = _made.get(task.module_path)
    if known is not None and known.task.func is task.func and known.options == options:
        return known
    kind = AsyncTaskJob if iscoroutinefunction(task.func) else TaskJob
    own = {f"job_{name}" if name in NOT_RESERVED else name: value for name, value in options.items()}
    if callable(after := options.get("retry_after")):
        own["retry_after"] = lambda _, attempt: after(attempt)
    try:
        own["permanent"] = (NotJson, *exception_classes(options.get("permanent", ())))
        made = type(
            task.name,
            (kind,),
            {
                "__module__": task.func.__module__,
                "__qualname__": task.func.__qualname__,
                "__doc__": task.func.__doc__,
                "job_name": task.module_path,
                "task": task,
                "options": options,
                "result_ttl": RESULT_TTL_S,
                "inner_call": InnerCall(task.func, int(task.takes_context)),
                "job_positional": positional_names(task.func, int(task.takes_context)),
                **own,
            },
        )
    except UsageError as error:
        raise InvalidTask(f"{task.module_path}: {error.message}") from error
    _made[task.module_path] = made
    return made


def known_job(name: str) -> type[TaskJob] | None:
    """Return a task's job class by name or alias. An unknown one imports each app's `tasks` module, and no other."""
    if name not in _made and registry.find(name) is None:
        autodiscover_modules("tasks")
    definition = registry.find(name)
    return _made.get(name if definition is None else definition.name)
