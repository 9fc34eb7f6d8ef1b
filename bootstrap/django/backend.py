"""callboard as the backend of Django's Tasks."""
# Django has no types:
# mypy: disable-error-code="import-untyped,misc"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from django.utils import timezone

import callboard
from callboard.core.definitions.limit import with_plain_keys
from callboard.core.definitions.options import PUSH_OPTIONS, parse_options
from callboard.core.definitions.signatures import signature_of
from callboard.core.errors import UsageError
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.push_errors import after_push
from callboard.django.task_api import BaseTaskBackend, TaskResultDoesNotExist, base, signals
from callboard.django.task_jobs import OPTIONS, Task, as_json, job_of, known_job
from callboard.django.task_results import BACKEND, ENQUEUED_AT, PRIORITY, RUN_AFTER, TaskResult, changed, result_from
from callboard.django.transactions import DjangoTransaction, open_transaction
from callboard.pushes.job_template import new_job_id
from callboard.pushes.replayed import Renamed, between_steps, record_repeatable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from datetime import datetime


class TaskBackend(BaseTaskBackend):
    """A backend for Django's Tasks that runs each task as a callboard job.

    Name it in settings.py: `TASKS = {"default": {"BACKEND":
    "callboard.django.TaskBackend"}}`. Its `OPTIONS` are default job options for all tasks, such as `{"max_attempts":
    5}`. Tasks appear on the dashboard, in the commands and among the failed jobs like any other job.
    """

    task_class = Task
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def validate_task(self, task: Any) -> None:
        """Validate a task as Django does, and register it as a job.

        Args:
            task: A Django task.

        Raises:
            InvalidTask: Django rejects the task, or one of its job options is invalid.
        """
        super().validate_task(task)
        job_of(task)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Enqueue a task. The push joins a transaction on the store's database, and waits for the commit of any other.

        Args:
            task: A Django task.
            args: Positional arguments for its function.
            kwargs: Keyword arguments for its function.

        Returns:
            Its `TaskResult` or, if another job holds the task's unique key, that job's.

        Raises:
            TypeError: The arguments do not fit the function, or can't be serialised as JSON.
        """
        self.validate_task(task)
        result = self._result(task, args, kwargs, timezone.now())
        if (once := between_steps()) is None:
            return self._enqueue(task, result)
        results: list[Any] = []

        def write() -> str:
            results.append(self._enqueue(task, result))
            return str(results[0].id)

        found = once.write(_what_is_enqueued(result), write, _transaction())
        return results[0] if results else changed(result, id=found)

    def _enqueue(self, task: Any, result: Any) -> Any:
        kind, options = job_of(task), self.push_options(task, result.enqueued_at)
        found = callboard.connect().push(kind(args=result.args, kwargs=result.kwargs), id=result.id, **options)
        if not _is_unique(kind, options):  # its id is a new one each time
            record_repeatable(task.module_path)
        if found != result.id:  # another one holds the task's unique key
            return self._result_of_holder(found, result)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def enqueue_many(self, task: Any, calls: Sequence[tuple[Sequence[Any], Mapping[str, Any]]]) -> list[Any]:
        """Enqueue many calls with one `push_many`. All are validated before any is written. Raises as `enqueue`.

        Args:
            task: A Django task.
            calls: A pair of positional and keyword arguments for each call.

        Returns:
            A `TaskResult` for each call, in order.
        """
        self.validate_task(task)
        now = timezone.now()
        results = [self._result(task, args, kwargs, now) for args, kwargs in calls]
        if (once := between_steps()) is None:
            return self._enqueue_many(task, results, now)
        new: dict[str, Any] = {}

        def write(unsent: Iterator[Any], written: list[str]) -> None:
            enqueued = self._enqueue_many(task, list(unsent), now)
            new.update((one.id, one) for one in enqueued)
            written += [one.id for one in enqueued]

        ids = once.write_each(results, _what_is_enqueued, write, _transaction())
        return [new.get(found) or changed(result, id=found) for result, found in zip(results, ids, strict=True)]

    def _enqueue_many(self, task: Any, results: Sequence[Any], now: datetime) -> list[Any]:
        kind, options = job_of(task), self.push_options(task, now)
        keyed = _is_unique(kind, options)  # then ids tell which of them are new
        ids = callboard.connect().push_many(
            [kind(args=one.args, kwargs=one.kwargs) for one in results],
            ids=[one.id for one in results] if keyed else None,
            **options,
        )
        new = {
            found: changed(result, id=found)
            for result, found in zip(results, ids, strict=True)
            if not keyed or found == result.id
        }
        for result in new.values():
            signals.task_enqueued.send(type(self), task_result=result)
        with after_push(ids):
            duplicates = {found: result for result, found in zip(results, ids, strict=True) if found not in new}
            known = new | {found: self._result_of_holder(found, result) for found, result in duplicates.items()}
        return [known[found] for found in ids]

    def _result_of_holder(self, holder_id: str, duplicate: Any) -> Any:
        """Return the result of the job that holds a duplicate's unique key, which may not be committed yet."""
        try:
            return self.get_result(holder_id)
        except TaskResultDoesNotExist:
            return changed(duplicate, id=holder_id)

    def push_options(self, task: Any, enqueued_at: datetime | None) -> dict[str, Any]:
        """Return the push options for a task's job. Internal.

        Args:
            task: A Django task.
            enqueued_at: The time of the call, or None if a cron entry will push the job.
        """
        headers = {BACKEND: self.alias} | ({} if enqueued_at is None else {ENQUEUED_AT: enqueued_at.isoformat()})
        options = {name: value for name, value in self.options.items() if getattr(task, name, None) is None}
        if task.priority:
            options["priority"], headers[PRIORITY] = task.priority, str(task.priority)
        if task.run_after is not None:
            aware = task.run_after if timezone.is_aware(task.run_after) else timezone.make_aware(task.run_after)
            options["eta"], headers[RUN_AFTER] = aware, task.run_after.isoformat()
            options.pop("delay", None)
        return {**options, "queue": task.queue_name, "headers": headers}

    def _result(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any], now: datetime) -> Any:
        """Validate a call and build its initial TaskResult. Raises TypeError."""
        context = (None,) if task.takes_context else ()
        signature_of(task.func).bind(*context, *args, **kwargs)
        return TaskResult(
            task=task,
            id=new_job_id(),
            status=base.TaskResultStatus.READY,
            enqueued_at=now,
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=as_json(args),
            kwargs=as_json(kwargs),
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )

    def get_result(self, result_id: str) -> Any:
        """Read a task's current `TaskResult` from the store.

        Args:
            result_id: The result's id, which is the job's id.

        Raises:
            TaskResultDoesNotExist: No job has this id, or its task is not known here.
        """
        store = callboard.connect().store
        record = find_job(store, str(result_id))
        known = None if record is None else known_job(record.name)
        if record is None or known is None:
            raise TaskResultDoesNotExist(result_id)
        return result_from(store, record, known.task)

    def check(self, **kwargs: Any) -> list[Any]:
        """Return Django's system check messages, including errors in `OPTIONS`."""
        from django.core import checks  # noqa: PLC0415 - only needed for checks

        found = list(super().check(**kwargs))
        try:
            with_plain_keys(self.options.get("limit"), is_definition=False)  # they go with each push
            parse_options(
                self.options,
                allowed=[name for name in OPTIONS if name in PUSH_OPTIONS],
                what=f'TASKS["{self.alias}"]["OPTIONS"]',
                is_definition=True,
            )
        except UsageError as error:
            found.append(checks.Error(error.message, id="callboard.E003"))
        return found


def _what_is_enqueued(result: Any) -> object:
    """Return what makes a call the same as one of an earlier run of the calling job."""
    name, aliases = result.task.module_path, getattr(result.task, "aliases", None)
    return [Renamed(name, aliases) if aliases else name, result.task.queue_name, result.args, result.kwargs]


def _transaction() -> DjangoTransaction | None:
    return open_transaction(lambda _: False)  # only its commit counts here, and not how a write joins it


def _is_unique(kind: Any, options: Mapping[str, Any]) -> bool:
    return "unique" in kind.options or options.get("unique") is not None
