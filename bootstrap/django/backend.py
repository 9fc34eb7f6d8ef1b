"""callboard as the backend of Django's Tasks."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

from django.utils import timezone

import callboard
from callboard.core.defining.options import parse_options
from callboard.core.errors import UsageError
from callboard.django.taskapi import BaseTaskBackend, TaskResultDoesNotExist, base, signals
from callboard.django.taskjobs import OPTIONS, Task, job_of, known_job
from callboard.django.taskresults import BACKEND, ENQUEUED_AT, PRIORITY, RUN_AFTER, TaskResult, result_from
from callboard.pushes.ids import new_job_id

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class TaskBackend(BaseTaskBackend):
    """Each task is a job: nodes run it, and the board, the commands and the failed list show it.

    OPTIONS are callboard's for all tasks that don't say otherwise, such as `{"max_attempts": 5}`.
    """

    task_class = Task
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def validate_task(self, task: Any) -> None:
        """See Django's; nodes know the task from here on. Raises InvalidTask."""
        super().validate_task(task)
        job_of(task)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Push the task's job: in the transaction that is open on the store's database, else after the commit.

        Raises:
            TypeError: Raised when the function does not take these arguments, or they are no JSON.
        """
        self.validate_task(task)
        context = (None,) if task.takes_context else ()
        inspect.signature(task.func).bind(*context, *args, **kwargs)
        result = TaskResult(
            task=task, id=new_job_id(), status=base.TaskResultStatus.READY, enqueued_at=timezone.now(),
            started_at=None, last_attempted_at=None, finished_at=None, args=args, kwargs=kwargs, backend=self.alias,
            errors=[], worker_ids=[])
        headers = {BACKEND: self.alias, ENQUEUED_AT: result.enqueued_at.isoformat()}
        options = {name: value for name, value in self.options.items() if getattr(task, name, None) is None}
        if task.priority:
            options["priority"], headers[PRIORITY] = task.priority, str(task.priority)
        if task.run_after is not None:
            aware = task.run_after if timezone.is_aware(task.run_after) else timezone.make_aware(task.run_after)
            options["eta"], headers[RUN_AFTER] = aware, task.run_after.isoformat()
        job = job_of(task)(args=result.args, kwargs=result.kwargs)
        found = callboard.driver().push(job, id=result.id, queue=task.queue_name, headers=headers, **options)
        if found != result.id:  # another one holds the task's unique key
            return self.get_result(found)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """What the store knows of it. Raises TaskResultDoesNotExist."""
        store = callboard.driver().store
        record = store.job(str(result_id))
        known = None if record is None else known_job(record.name)
        if record is None or known is None:
            raise TaskResultDoesNotExist(result_id)
        return result_from(store, record, known.task)

    def check(self, **kwargs: Any) -> list[Any]:
        """What is wrong with OPTIONS."""
        from django.core import checks  # noqa: PLC0415 - for checks alone

        found = list(super().check(**kwargs))
        try:
            parse_options(self.options, allowed=[name for name in OPTIONS if name != "permanent"],
                          what=f'TASKS["{self.alias}"]["OPTIONS"]')
        except UsageError as error:
            found.append(checks.Error(error.message, id="callboard.E003"))
        return found
