"""The pool: a job that gives its message to Celery's own request and tracer."""

from __future__ import annotations

import logging
import os
import signal
import time
from dataclasses import field
from typing import TYPE_CHECKING, Any, ClassVar, Final

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import exceptions, signals
from celery.app.trace import LOG_RECEIVED
from celery.utils.imports import qualname, symbol_by_name
from celery.utils.log import get_logger

from callboard.backends.executors.engine_port import run_parts
from callboard.backends.executors.runs.error_records import in_a_line
from callboard.backends.executors.runs.time_limit import raising
from callboard.backends.system import NS, boot_ns
from callboard.celery_broker import internals, native_tasks
from callboard.celery_broker.fencing import RECHECK_S, Fence, TaskInterrupted, TaskLost
from callboard.celery_broker.publisher import new_delivery_tag, sending_as, wait_in_task
from callboard.celery_broker.task_runs import (
    TIMED_OUT,
    UNRECORDED,
    Process,
    is_expected,
    message_for,
    report_lost,
    retry_delay_s,
)
from callboard.celery_broker.transport import to_kombu
from callboard.core.celery_broker.large_messages import with_body
from callboard.core.celery_broker.names import escape, unescape
from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import TimeLimitExceeded
from callboard.core.execution.runs import Discard
from callboard.core.job import Job, current_job

if TYPE_CHECKING:
    from callboard.core.celery_broker.catalog import TaskOptions
    from callboard.core.celery_broker.messages import Message
    from callboard.core.context import JobContext

_LOG: Final = get_logger("celery.worker.strategy")


class TaskStopped(BaseException):
    """Raised where Celery would kill a task's process, so that neither `except Exception` nor a retry applies."""


class Interrupted(Exception):
    """Raised from any error that Celery has not recorded. Its name is stored, and marks a lost task."""


class TaskJob(Job, abstract=True):
    """The job of a message. Each task has a subclass under its own name."""

    args: Any = field(default_factory=list[Any])
    kwargs: Any = field(default_factory=dict[str, Any])
    preview: Any = None
    celery: Any = None
    large_body: Any = None
    more: Any = None  # this and the next are those of a native task
    before: Any = None

    max_attempts = 1  # Celery sends a retry as a new message
    job_stop_error = TaskStopped
    process: ClassVar[Process]
    task: ClassVar[Any]
    task_options: ClassVar[TaskOptions]
    request_class: ClassVar[Any]

    def handle(self) -> Any:
        """Run the task. Return a remark if it has ended with neither a result nor an unexpected error."""
        context = self.context
        run = run_parts(context).run
        run.may_catch_timeout = True  # Celery has then stored its success, and sent its callbacks
        if self.more is not None:
            return run_native_job()
        message = self._message(context)
        fence = Fence(context.job_id, context.token, context.at_most_once, boot_ns() / NS + RECHECK_S)

        def interrupts(error: Exception) -> bool:
            run.wait_for_sigterm(error)
            return run.interrupts(error)

        with sending_as(f"{context.job_id} {message.delivery_tag}"), fence.applied(interrupts):
            try:
                outcome = self._deliver(message, context)
            except TaskLost:
                raise Discard from None
            except TaskInterrupted as interrupted:
                raise interrupted.__cause__ or interrupted from None  # the executor finds it interrupted too
            except Discard, TaskStopped, TimeLimitExceeded, SystemExit, KeyboardInterrupt, MemoryError:
                raise  # these have a meaning to the executor
            except BaseException as error:
                raise Interrupted(in_a_line(error)) from error
        if not isinstance(outcome, BaseException):
            return outcome
        run.is_failure_recorded = True
        if type(outcome).__name__ in UNRECORDED:  # such as requests.Timeout, which `failed` would mistake
            raise type(qualname(outcome), (Exception,), {})(str(outcome)) from outcome
        raise outcome

    def _deliver(self, message: Message, context: JobContext) -> BaseException | str | None:
        """Run the task, and return as `Delivery.run`."""
        if not message.revoked and (options := self._other_options(message, context)) is not None:
            job_id = self.send_again(message._replace(is_forwarded=True), options)
            return f"sent again as job {job_id}, with the task's acks_late, time limit and rate limit"
        delivery = self._decode(message)
        return delivery.run(context) if isinstance(delivery, Delivery) else delivery

    def _decode(self, message: Message) -> Delivery | Exception:
        """Have Celery decode the message. If it can't, fail the task and return why."""
        try:
            return Delivery(self, self._with_body(message))
        except Exception as error:  # noqa: BLE001 - the app's serializer may raise anything
            self.task.backend.mark_as_failure(message.task_id, error)
            return error

    def _with_body(self, message: Message) -> Message:
        return wait_in_task(lambda: with_body(self.process.publisher.store, message)) if message.large_body else message

    def failed(self, error: Exception) -> None:
        """Notify Celery of an end that the task's own process could not report."""
        kind = getattr(error, "kind", "")
        if kind not in UNRECORDED:
            return
        if self.more is not None:
            native_tasks.report_lost(self.task.app, self.process.publisher.store, self.context.job_id)
            return
        message = self._message(self.context)
        with sending_as(f"{self.context.job_id} {message.delivery_tag} failed"):
            if not isinstance(delivery := self._decode(message), Delivery):
                return
            if kind in TIMED_OUT:
                delivery.request.on_timeout(soft=False, timeout=self.task_options.timeout_s(message))
            else:
                report_lost(delivery.request, self.context.job_id, str(error))

    def send_again(self, message: Message, options: TaskOptions | None = None) -> str:
        """Enqueue a message as a new job, and return its id."""
        again = self._with_body(message).with_properties(delivery_tag=new_delivery_tag(message.task_id))
        queue = unescape(self.context.queue)
        return self.process.publisher.publish(queue, again, options)

    def _message(self, context: JobContext) -> Message:
        arguments = {"args": self.args, "kwargs": self.kwargs, "celery": self.celery, "large_body": self.large_body}
        message = message_for(self.task, context.job_id, context.queue, arguments)
        return message.redelivered() if context.losses else message

    def _other_options(self, message: Message, context: JobContext) -> TaskOptions | None:
        """Return the task's options if its job has others, because the sender did not know them."""
        if message.is_forwarded:  # nodes of two versions must not pass it back and forth
            return None
        own = self.process.current_options(message.task, self.task_options)
        if (
            context.at_most_once == own.at_most_once
            and context.timeout_s == own.timeout_s(message)
            and (not own.rate or "rate_limit" in context.headers)
        ):
            return None
        return own


class Delivery:
    """One message, run by Celery's request, which uses this object as its pool."""

    def __init__(self, job: TaskJob, message: Message) -> None:
        """Create the request. Raises what decoding the message does."""
        self._job, self._message, self._worker = job, message, job.process.worker
        self._error: BaseException | None = None
        self._requeued_id = ""
        self.request = job.request_class(
            to_kombu(message, job.process.accept),
            app=self._worker.app,
            task=job.task,
            hostname=self._worker.hostname,
            eventer=self._worker.consumer.event_dispatcher,
            on_reject=self._reject,
        )

    def run(self, context: JobContext) -> BaseException | str | None:
        """Run the task. Return a remark, or the recorded error for the failed list. Raises Discard if it is revoked."""
        request, message, process = self.request, self._message, self._job.process
        if message.revoked or process.is_revoked(message):
            internals.announce_revoked(request, signal.SIGTERM if message.revoked == "terminated" else None)
            raise Discard
        if request.revoked():
            raise Discard
        if _LOG.isEnabledFor(logging.INFO):
            data = {
                "id": request.id,
                "name": request.name,
                "args": request.argsrepr,
                "kwargs": request.kwargsrepr,
                "eta": request.eta,
            }
            _LOG.info(LOG_RECEIVED, data, extra={"data": data})
        if signals.task_received.receivers:
            signals.task_received.send(sender=self._worker.consumer, request=request)
        if request.eventer is not None:
            _send_received(request)
        try:
            request.execute_using_pool(self)
        except exceptions.TaskRevokedError:
            raise Discard from None
        except TaskStopped as stop:
            if boot_ns() / NS < context.deadline_boot_s:
                if not process.is_revoked(message, is_exact=True):  # an operator's cancel, which nobody else reports
                    internals.announce_revoked(request, signal.SIGTERM)
                raise Discard from None
            request.on_timeout(soft=False, timeout=context.timeout_s)
            error: Exception = exceptions.TimeLimitExceeded(context.timeout_s)
            return error.with_traceback(stop.__traceback__)
        run_parts(context).run.sent_retry = self._sent_retry()
        return self._outcome()

    def apply_async(
        self,
        trace: Any,
        args: Any,
        *,
        accept_callback: Any,
        timeout_callback: Any,
        callback: Any,
        error_callback: Any,
        soft_timeout: float | None = None,
        **_: Any,
    ) -> None:
        """Call the tracer in this thread, and report to the request. The hard time limit is the job's."""
        soft_s = soft_timeout or self._worker.soft_time_limit

        def exceed(interrupt: Any) -> None:
            interrupt(exceptions.SoftTimeLimitExceeded)
            timeout_callback(True, soft_s)  # noqa: FBT003 - as Celery's pool calls it

        name, task_id, context, *_encoded = args
        accept_callback(os.getpid(), time.monotonic())
        try:
            with raising([(soft_s, exceed)] if soft_s else ()):
                has_failed, value, _ = outcome = trace(name, task_id, context, self.request.message.payload, None, None)
        except Exception as error:  # noqa: BLE001 - from outside the task's body; Celery records it
            self._error = error
            error_callback(ExceptionInfo())
            return
        if has_failed:
            raised = value.exception
            self._error = raised.exc if isinstance(raised, ExceptionWithTraceback) else raised
        callback(outcome)

    def _reject(self, _logger: object, _errors: object, requeue: object) -> None:
        if requeue:
            self._requeued_id = self._job.send_again(self._message.redelivered())

    def _sent_retry(self) -> tuple[BaseException, float] | None:
        """Return the error and the delay, if the task has failed and was sent again. Its job completes then."""
        error: Any = self._error  # Celery's classes have no types
        if isinstance(self._error, exceptions.Retry):
            return error.exc or error, retry_delay_s(error.when)
        if error is not None and self._requeued_id:
            return error, 0.0
        return None

    def _outcome(self) -> BaseException | str | None:
        error = self._error
        if error is None:
            return None
        if self._requeued_id:
            return f"rejected, and sent again as job {self._requeued_id}"
        if isinstance(error, (exceptions.Retry, exceptions.Ignore)) or is_expected(self._job.task, error):
            return f"{type(error).__name__}: {error}"[:1_000]
        return error


def _send_received(request: Any) -> None:
    """Send the one event that comes from Celery's strategy, and not from its request."""
    request.send_event(
        "task-received",
        name=request.name,
        args=request.argsrepr,
        kwargs=request.kwargsrepr,
        root_id=request.root_id,
        parent_id=request.parent_id,
        retries=request.request_dict.get("retries", 0),
        eta=request.eta and request.eta.isoformat(),
        expires=request.expires and request.expires.isoformat(),
    )


def run_native_job(**_: Any) -> Any:
    """Run a stored task that has no message, or a job around such tasks."""
    process = TaskJob.process
    return native_tasks.run_native(process.worker.app, process.publisher.store, current_job().job_id)


def define_job(name: str, task: Any, options: TaskOptions) -> None:
    """Register a task's job."""
    type(
        "TaskJob",
        (TaskJob,),
        {
            "job_name": name,
            "__qualname__": name,
            "__module__": type(task).__module__,
            "__doc__": task.__doc__ or " ",
            "job_circuit_breaker": False,  # a task's retries follow Celery's rules
            "job_positional": tuple(options.positional),
            "task": task,
            "task_options": options,
            "request_class": symbol_by_name(task.Request),
            "at_most_once": options.at_most_once,
            "timeout": min(options.time_limit_s or DELAY_MAX_S, DELAY_MAX_S),
            "queue": escape(task.app.conf.task_default_queue),
        },
    )
