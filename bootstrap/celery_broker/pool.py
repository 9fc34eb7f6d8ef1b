"""The pool: a job that gives its message to Celery's own request and tracer."""

from __future__ import annotations

import logging
import os
import signal
import threading
import time
from contextlib import suppress
from dataclasses import field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, ClassVar, Final

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import exceptions, signals, states
from celery.app.trace import LOG_RECEIVED
from celery.backends.base import DisabledBackend
from celery.utils.imports import qualname, symbol_by_name
from celery.utils.log import get_logger
from kombu.serialization import prepare_accept_content

from callboard.backends.executors.engine_port import run_parts
from callboard.backends.executors.runs.job_runner import in_a_line
from callboard.backends.executors.runs.time_limit import raising
from callboard.backends.system import NS, boot_ns
from callboard.celery_broker import internals
from callboard.celery_broker.backend import Backend
from callboard.celery_broker.publisher import Publisher, new_delivery_tag, sending_as, wait_in_task
from callboard.celery_broker.transport import to_kombu
from callboard.connections import default_queue
from callboard.core.celery_broker.large_messages import with_body
from callboard.core.celery_broker.messages import decode_message
from callboard.core.celery_broker.names import escape, unescape
from callboard.core.celery_broker.revoked import Revoked
from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import StoreUnavailable, TimeLimitExceeded
from callboard.core.execution.runs import Discard
from callboard.core.job import Job

if TYPE_CHECKING:
    from callboard.core.celery_broker.catalog import TaskOptions
    from callboard.core.celery_broker.messages import Message
    from callboard.core.context import JobContext

_LOG: Final = get_logger("celery.worker.strategy")
_REVOKED_TTL_S: Final = 0.1
_TIMED_OUT: Final = ("Timeout", "TaskStopped")
_LOST: Final = ("ChildDied", "NodeLost", "Interrupted", "SystemExit", "KeyboardInterrupt", "MemoryError")
"""With `_TIMED_OUT`, the errors of a job that Celery has not recorded."""


class TaskStopped(BaseException):
    """Raised where Celery would kill a task's process, so that neither `except Exception` nor a retry applies."""


class Interrupted(Exception):
    """Raised from any error that Celery has not recorded. Nodes of all versions report this name as a lost task."""


class Process:
    """The state that the tasks of one worker process share."""

    def __init__(self, worker: Any) -> None:
        """Open the store. `worker` is Celery's, which is never started."""
        self.worker = worker
        self.accept = prepare_accept_content(worker.app.conf.accept_content)
        self.publisher = Publisher(default_queue().store)
        self._revoked, self._read_s, self._lock = Revoked(), 0.0, threading.Lock()

    def is_revoked(self, message: Message, *, is_exact: bool = False) -> bool:
        """Return True if a task was revoked before it was sent, or over 0.1 s ago. A backlog shares one read."""
        with self._lock:
            now_s = time.time()
            if is_exact or not message.sent_s < self._read_s <= now_s < self._read_s + _REVOKED_TTL_S:
                try:
                    self._revoked.refresh(self.publisher.store)
                except StoreUnavailable as error:  # it runs, as on a worker that has lost its broker
                    _LOG.warning("Task %s may have been revoked, which can't be read now: %s", message.task_id, error)
                self._read_s = now_s
            return message in self._revoked


class TaskJob(Job, abstract=True):
    """The job of a message. Each task has a subclass under its own name."""

    args: Any = field(default_factory=list[Any])
    kwargs: Any = field(default_factory=dict[str, Any])
    preview: Any = None
    celery: Any = None
    large_body: Any = None

    max_attempts = 1  # Celery sends a retry as a new message
    job_stop_error = TaskStopped
    process: ClassVar[Process]
    task: ClassVar[Any]
    task_options: ClassVar[TaskOptions]
    request_class: ClassVar[Any]

    def handle(self) -> str | None:
        """Run the task. Return a remark if it has ended with neither a result nor an unexpected error."""
        context = self.context
        message = self._message(context)
        with sending_as(f"{context.job_id} {message.delivery_tag}"):
            try:
                outcome = self._deliver(message, context)
            except (Discard, TaskStopped, TimeLimitExceeded, SystemExit, KeyboardInterrupt, MemoryError):
                raise  # these have a meaning to the executor
            except BaseException as error:
                raise Interrupted(in_a_line(error)) from error
        if not isinstance(outcome, BaseException):
            return outcome
        if type(outcome).__name__ in (*_TIMED_OUT, *_LOST):  # such as requests.Timeout, which `failed` would mistake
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
        if kind not in (*_TIMED_OUT, *_LOST):
            return
        message = self._message(self.context)
        with sending_as(f"{self.context.job_id} {message.delivery_tag} failed"):
            if not isinstance(delivery := self._decode(message), Delivery):
                return
            if kind in _TIMED_OUT:
                delivery.request.on_timeout(soft=False, timeout=self.task_options.timeout_s(message))
            else:
                delivery.report_lost(error)

    def send_again(self, message: Message, options: TaskOptions | None = None) -> str:
        """Enqueue a message as a new job, and return its id."""
        again = self._with_body(message).with_properties(delivery_tag=new_delivery_tag(message.task_id))
        queue = unescape(self.context.queue)
        return self.process.publisher.publish(queue, again, options)

    def _message(self, context: JobContext) -> Message:
        rest = self.celery or {  # from `callboard push`
            "headers": {"task": self.task.name, "id": context.job_id, "argsrepr": None, "kwargsrepr": None},
            "properties": {"delivery_info": {"exchange": "", "routing_key": unescape(context.queue)}},
        }
        message = decode_message(
            {"args": self.args, "kwargs": self.kwargs, "celery": rest, "large_body": self.large_body}
        )
        message.headers["task"] = self.task.name  # the tracer goes by this name
        return message.redelivered() if context.losses else message

    def _other_options(self, message: Message, context: JobContext) -> TaskOptions | None:
        """Return the task's options if its job has others, because the sender did not know them."""
        if message.is_forwarded:  # nodes of two versions must not pass it back and forth
            return None
        own, rate = self.task_options, self.task_options.rate
        with suppress(StoreUnavailable):  # only `app.control.rate_limit` makes the two differ
            rate = self.process.publisher.options(message.task).rate
        if (
            context.at_most_once == own.at_most_once
            and context.timeout_s == own.timeout_s(message)
            and (not rate or "rate_limit" in context.headers)
        ):
            return None
        return own._replace(rate=rate)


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

    def report_lost(self, cause: Exception) -> None:
        """Report that the task's process died. If that was after its success, only its chord may not know."""
        request, backend = self.request, self._job.task.backend
        meta = {} if isinstance(backend, DisabledBackend) else backend.get_task_meta(request.id)
        if meta.get("status") == states.SUCCESS:
            if request.chord and isinstance(backend, Backend):  # others may count it twice
                backend.on_chord_part_return(internals.context_of(request), states.SUCCESS, meta["result"])
            return
        try:
            raise exceptions.WorkerLostError(str(cause))  # noqa: TRY301 - ExceptionInfo reads the current exception
        except exceptions.WorkerLostError:
            request.on_failure(ExceptionInfo())

    def _reject(self, _logger: object, _errors: object, requeue: object) -> None:
        if requeue:
            self._requeued_id = self._job.send_again(self._message.redelivered())

    def _sent_retry(self) -> tuple[BaseException, float] | None:
        """Return the error and the delay, if the task has failed and was sent again. Its job completes then."""
        error: Any = self._error  # Celery's classes have no types
        if isinstance(self._error, exceptions.Retry):
            return error.exc or error, _delay_s(error.when)
        if error is not None and self._requeued_id:
            return error, 0.0
        return None

    def _outcome(self) -> BaseException | str | None:
        error = self._error
        if error is None:
            return None
        if self._requeued_id:
            return f"rejected, and sent again as job {self._requeued_id}"
        if isinstance(error, (exceptions.Retry, exceptions.Ignore, *self._job.task.throws)):
            return f"{type(error).__name__}: {error}"[:1_000]
        return error


def _delay_s(when: datetime | float | None) -> float:
    """Return the seconds until a retry's `eta` or the end of its `countdown`."""
    if isinstance(when, datetime):
        return max(0.0, (when if when.tzinfo else when.replace(tzinfo=UTC)).timestamp() - time.time())
    return max(0.0, float(when or 0))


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
            "job_positional": tuple(options.positional),
            "task": task,
            "task_options": options,
            "request_class": symbol_by_name(task.Request),
            "at_most_once": options.at_most_once,
            "timeout": min(options.time_limit_s or DELAY_MAX_S, DELAY_MAX_S),
            "queue": escape(task.app.conf.task_default_queue),
        },
    )
