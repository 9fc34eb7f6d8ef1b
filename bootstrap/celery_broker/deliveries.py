"""A job's way through Celery's own worker: from its task's strategy into the pool, and to its end."""

from __future__ import annotations

import logging
import signal
import traceback
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import exceptions, signals
from celery.utils.imports import qualname, symbol_by_name
from celery.worker import state
from kombu.exceptions import ContentDisallowed
from kombu.utils.encoding import safe_str

from callboard.celery_broker import internals, native_tasks
from callboard.celery_broker.fencing import Fence, TaskInterrupted, TaskLost
from callboard.celery_broker.publisher import new_delivery_tag, sending_as
from callboard.celery_broker.sidecar_protocol import End
from callboard.celery_broker.sigterm import pool_signals
from callboard.celery_broker.task_runs import (
    TIMED_OUT,
    UNRECORDED,
    is_expected,
    message_for,
    report_lost,
    retry_delay_s,
)
from callboard.celery_broker.transport import to_kombu
from callboard.core.body import read_body
from callboard.core.celery_broker import native
from callboard.core.celery_broker.catalog import TaskOptions
from callboard.core.celery_broker.large_messages import with_body
from callboard.core.celery_broker.names import unescape
from callboard.core.checks import seconds
from callboard.core.error_record import error_record
from callboard.core.errors import PermanentError, Snooze, StoreUnavailable
from callboard.core.execution.result import RESULT_MAX_BYTES, encode_result, encode_returned
from callboard.core.execution.runs import EndKind
from callboard.core.records import Token
from callboard.core.results.large_results import store_large
from callboard.core.text.printable import storable

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.celery_broker.sidecar import Sidecar
    from callboard.celery_broker.sidecar_protocol import Run
    from callboard.celery_broker.task_runs import Process
    from callboard.core.celery_broker.messages import Message
    from callboard.core.records import ErrorRecord

_LOG: Final = logging.getLogger("callboard.celery_broker")
_CLOCK_SKEW: Final = timedelta(seconds=1)
_REMARK_MAX: Final = 1_000
_LOST: Final = "lost"
_INTERRUPTED: Final = "interrupted"
_KILLED_GREENLET: Final = (False, None, None)


def trace_as(sender: str, fence: Fence, trace: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Run a task in the pool. Pools of threads would report no error from outside the task's body."""
    pool_signals().before_task()
    with sending_as(sender), fence.applied(pool_signals().interrupts):
        try:
            return trace(*args, **kwargs)
        except TaskLost:
            return _LOST
        except TaskInterrupted as interrupted:
            _LOG.warning("Job %s runs again, since it failed after SIGTERM: %r", fence.job_id, interrupted.__cause__)
            return _INTERRUPTED
        except Exception:  # noqa: BLE001 - it becomes the task's failure
            return ExceptionInfo()


class Delivery:
    """One run of a job. It ends with its task or, if the pool never sees its request, with its acknowledgement.

    Attributes:
        request: Celery's request, once the pool has it.
        is_accepted: The task has started.
        is_abandoned: Its node no longer holds the job.
    """

    _message: Message

    def __init__(self, run: Run, sidecar: Sidecar, process: Process, on_end: Callable[[Delivery], None]) -> None:
        """Decode nothing yet."""
        self.run, self.sidecar = run, sidecar
        self.request: Any = None
        self.is_accepted = self.is_abandoned = False
        self.is_buffered = run.name in sidecar.spec.buffered
        self._process, self._consumer, self._on_end = process, process.worker.consumer, on_end
        name, options = sidecar.spec.tasks[run.name]
        self._task, self._options = self._consumer.app.tasks.get(name), TaskOptions(*options)
        self._has_ended = self._is_cancelled = self._is_waiting = False
        self._requeued_id = ""
        self._retry: Any = None

    def start(self) -> None:
        """Give the job to Celery."""
        if self.run.failure and self.run.failure[0] not in UNRECORDED:  # Celery has recorded it
            self.end(End(EndKind.COMPLETED))
            return
        try:
            self._start()
        except StoreUnavailable as error:
            _LOG.warning("Job %s is released, since the store can't be reached: %s", self.run.job_id, error)
            self.release()
        except Exception as error:  # noqa: BLE001 - a bad message fails its job, and the worker goes on
            _LOG.exception("Job %s can't be given to Celery", self.run.job_id)
            self.end(End(EndKind.RAISED, _record(error, traceback.format_exc())))

    def _start(self) -> None:
        run = self.run
        body = read_body(run.body)
        if run.name in native.HELPERS or "more" in body.arguments:
            self.end(self._run_native())
            return
        message = message_for(self._task, run.job_id, run.queue, body.arguments)
        try:
            message = with_body(self._process.publisher.store, message)
            self._message = message.redelivered() if run.is_redelivered else message
            self._dispatch(body.options.get("headers", {}))
        except StoreUnavailable:
            raise
        except Exception as error:
            self._task.backend.mark_as_failure(message.task_id, error)
            raise

    def _run_native(self) -> End:
        run, app, store = self.run, self._consumer.app, self._process.publisher.store
        if run.failure:
            native_tasks.report_lost(app, store, run.job_id)
            return End(EndKind.COMPLETED)
        try:
            result = encode_returned(native_tasks.run_native(app, store, run.job_id), None)
        except Snooze as snooze:
            return End(EndKind.RAISED, _record(snooze, ""), snooze_s=seconds(snooze.after, "a pause"))
        except PermanentError as error:
            return End(EndKind.RAISED, _record(error, traceback.format_exc()), permanent=True)
        if len(result) > RESULT_MAX_BYTES:
            result = store_large(store, (run.job_id, Token(*run.token)), result)
        return End(EndKind.COMPLETED, result=result)

    def _dispatch(self, headers: dict[str, str]) -> None:
        run, message = self.run, self._message
        if run.failure:
            with sending_as(f"{self._sender} failed"):
                self._report_failure(*run.failure)
            self.end(End(EndKind.COMPLETED))
        elif message.revoked or self._process.is_revoked(message):
            internals.announce_revoked(self._new_request(), signal.SIGTERM if message.revoked == "terminated" else None)
            self.end(End(EndKind.CANCELLED))
        elif (options := self._other_options(headers)) is not None:
            job_id = self._send_again(message._replace(is_forwarded=True), options)
            self.end(_completed(f"sent again as job {job_id}, with the task's acks_late and rate limit"))
        else:
            self._deliver()

    @property
    def _sender(self) -> str:
        return f"{self.run.job_id} {self._message.delivery_tag}"

    def _deliver(self) -> None:
        consumer = self._consumer
        message = to_kombu(self._message, self._process.accept)
        message.callboard_delivery = self
        if eta := message.headers.get("eta"):
            at = datetime.fromisoformat(eta)
            if (at if at.tzinfo else at.replace(tzinfo=UTC)) > datetime.now(UTC) + _CLOCK_SKEW:
                message.headers["eta"] = None  # the store says that it is due, as after an operator's "run now"
        try:
            consumer.strategies[self._task.name](message, None, self._ack, self._reject, consumer.on_task_message)
        except (exceptions.InvalidTaskError, ContentDisallowed) as error:
            signals.task_rejected.send(sender=consumer, message=message, exc=error)
            raise
        if self.request is None and not (self._has_ended or self.is_buffered):  # for its ETA, or for the pool to grow
            self._set_waiting(is_waiting=True)
        if self._is_waiting and self.request is not None:  # Celery's timer may be a thread, and just have started it
            self._set_waiting(is_waiting=False)

    def _set_waiting(self, *, is_waiting: bool) -> None:
        self.sidecar.send_now("waiting", self.run.number, is_waiting)
        self._is_waiting = is_waiting

    def _new_request(self) -> Any:
        consumer = self._consumer
        return symbol_by_name(self._task.Request)(
            to_kombu(self._message, self._process.accept),
            app=consumer.app,
            task=self._task,
            hostname=consumer.hostname,
            eventer=consumer.event_dispatcher,
            on_reject=lambda _logger, _errors, requeue: requeue and self._send_again(self._message.redelivered()),
        )

    def _report_failure(self, kind: str, text: str) -> None:
        if kind in TIMED_OUT:
            self._new_request().on_timeout(soft=False, timeout=self._options.timeout_s(self._message))
        else:
            report_lost(self._new_request(), self.run.job_id, text)

    def _other_options(self, headers: dict[str, str]) -> TaskOptions | None:
        """Return the task's options if its job has others, because the sender did not know them."""
        if self._message.is_forwarded:
            return None
        own = self._process.current_options(self._message.task, self._options)
        if self.run.at_most_once == own.at_most_once and (not own.rate or "rate_limit" in headers):
            return None
        return own

    def _send_again(self, message: Message, options: TaskOptions | None = None) -> str:
        with sending_as(f"{self._sender} again"):
            again = message.with_properties(delivery_tag=new_delivery_tag(message.task_id))
            return self._process.publisher.publish(unescape(self.run.queue), again, options)

    def _ack(self, *_: object) -> None:
        if self.request is None:  # Celery's own strategy does that only if the task is revoked or has expired
            self.end(End(EndKind.COMPLETED if self.is_buffered else EndKind.CANCELLED))

    def _reject(self, _logger: object, _errors: object, requeue: object = False) -> None:  # noqa: FBT002 - Celery's
        if requeue and not (self._has_ended or self.is_abandoned):
            self._requeued_id = self._send_again(self._message.redelivered())
        if self.request is None:
            self.end(self._end_of(exceptions.Reject("by the task's strategy"), ""))

    def apply(self, apply_async: Callable[..., Any], request: Any, trace: Any, options: dict[str, Any]) -> Any:
        """Give the request to the pool, with callbacks that also end the job."""
        if self._has_ended:  # it was released while it waited in the worker
            state.task_ready(request)
            raise exceptions.TaskRevokedError(request.id)
        self.request = request
        if self._is_waiting:
            self._set_waiting(is_waiting=False)
        for name, callback in (
            ("accept_callback", self._accepted),
            ("callback", self._returned),
            ("error_callback", self._failed),
            ("timeout_callback", self._timed_out),
        ):
            options[name] = partial(callback, options[name])
        run = self.run
        fence = Fence(run.job_id, Token(*run.token), run.at_most_once, run.lease_boot_s, self.sidecar.pid)
        return apply_async(partial(trace_as, self._sender, fence, trace), **options)

    def _accepted(self, callback: Callable[..., None], *args: Any) -> None:
        self.is_accepted = True
        callback(*args)

    def _returned(self, callback: Callable[..., None], outcome: Any, **options: Any) -> None:
        if isinstance(outcome, ExceptionInfo):  # from `trace_as`, or SystemExit in a pool of threads
            if self.request is not None:
                self._failed(self.request.on_failure, outcome)
            return
        if outcome == _LOST or (self.is_abandoned and outcome == _KILLED_GREENLET):
            self._drop()
            return
        if outcome == _INTERRUPTED:
            if self.request is not None:
                state.task_ready(self.request)
            self.end(End(EndKind.CANCELLED if self._is_cancelled else EndKind.INTERRUPTED))
            return
        try:
            callback(outcome, **options)
        finally:
            self._end_by(lambda: self._end_of_outcome(*outcome))

    def _failed(self, callback: Callable[..., None], info: Any, **options: Any) -> None:
        if self.is_abandoned:
            self._drop()
            return

        def on_retry(request: Any, reason: Any = None, **_: Any) -> None:  # as with `retry_on_worker_lost`
            if request.id == self._message.task_id:
                self._retry = reason

        signals.task_retry.connect(on_retry, weak=False)
        try:
            callback(info, **options)
        finally:
            signals.task_retry.disconnect(on_retry)
            self._end_by(lambda: self._end_of(self._retry or info.exception, info.traceback))

    def _timed_out(self, callback: Callable[..., None], soft: object, timeout: float) -> None:
        if self.is_abandoned and not soft:
            self._drop()
            return
        try:
            callback(soft, timeout)
        finally:
            if not soft:
                self._end_by(lambda: self._end_of(exceptions.TimeLimitExceeded(timeout), ""))

    def _drop(self) -> None:
        """End a run that was declared lost, without the callbacks by which Celery would record another end."""
        if (request := self.request) is not None:
            _LOG.warning("Task %s was declared lost, so its result and its callbacks are dropped", request.id)
            state.task_ready(request)
            self.release()

    def _end_by(self, describe: Callable[[], End]) -> None:
        """End the job even if the app's objects raise while they are read, since it would keep its slot."""
        try:
            end = describe()
        except Exception as error:  # noqa: BLE001 - it becomes the job's error
            _LOG.exception("The end of job %s can't be read", self.run.job_id)
            end = End(
                EndKind.RAISED,
                error_record(
                    "QueueError", f"reading the task's end raised {type(error).__name__}", traceback.format_exc()
                ),
            )
        self.end(end)

    def _end_of_outcome(self, has_failed: int, value: Any, runtime_s: float | None) -> End:
        if has_failed:
            return self._end_of(value.exception, value.traceback)
        if runtime_s is None and self._consumer.pool.is_green:  # a killed greenlet can end before its request knows why
            is_revoked = self._is_cancelled or self._process.is_revoked(self._message, is_exact=True)
            return End(EndKind.CANCELLED if is_revoked else EndKind.INTERRUPTED)
        return self._end_of(None, "")

    def _end_of(self, raised: Any, text: str) -> End:
        error: Any = raised.exc if isinstance(raised, ExceptionWithTraceback) else raised
        if self._requeued_id:
            return _completed(f"rejected, and sent again as job {self._requeued_id}", error, 0.0)
        if self.request is not None and internals.was_revoked(self.request):
            return End(EndKind.CANCELLED)
        if self.request is not None and internals.was_cancelled(self.request) and error is not None:
            return End(EndKind.INTERRUPTED)
        return End(EndKind.COMPLETED) if error is None else self._end_of_error(error, text)

    def _end_of_error(self, error: Any, text: str) -> End:
        if isinstance(error, exceptions.Retry):
            return _completed(f"Retry: {error}", error.exc or error, retry_delay_s(error.when))
        if isinstance(error, exceptions.Ignore) or is_expected(self._task, error):
            return _completed(f"{type(error).__name__}: {error}")
        return End(EndKind.RAISED, _record(error, text))

    def cancel(self) -> None:
        """Terminate the task, at an operator's request."""
        if self._is_cancelled or (request := self.request) is None:  # the node asks again with each heartbeat
            return
        self._is_cancelled = True
        try:
            request.terminate(self._consumer.pool)
        except NotImplementedError:
            _LOG.warning("Task %s was cancelled, but this pool can't stop it", request.id)

    def abandon(self) -> None:
        """Stop a task that will start again elsewhere. Any other goes on until it meets its fence."""
        if self.is_abandoned:
            return
        self.is_abandoned = True
        if (request := self.request) is None:
            self.release()
        elif self.is_accepted and not self.run.at_most_once:
            try:
                self._consumer.pool.terminate_job(request.worker_pid)  # `cancel` would store the state RETRY
            except NotImplementedError:
                _LOG.warning("Task %s will start again on another node, but this pool can't stop it", request.id)

    def release(self) -> None:
        """Give the job back, since Celery will report no end."""
        self.end(End(EndKind.INTERRUPTED if self.is_accepted else EndKind.NOT_STARTED))

    def end(self, end: End) -> None:
        """Report the first end to the node."""
        if not self._has_ended:
            self._has_ended = True
            self.request = None  # which refers to this object
            self.sidecar.send("end", self.run.number, end)
            self._on_end(self)


def _completed(remark: str, error: BaseException | None = None, delay_s: float | None = None) -> End:
    record = None if error is None else _record(error, "")
    return End(EndKind.COMPLETED, record, encode_result(storable(remark[:_REMARK_MAX])), delay_s)


def _record(error: BaseException, text: str) -> ErrorRecord:
    kind = type(error).__name__
    if kind in UNRECORDED:  # such as requests.Timeout, which would be reported to Celery again
        kind = qualname(error)
    return error_record(kind, safe_str(error), text or "")
