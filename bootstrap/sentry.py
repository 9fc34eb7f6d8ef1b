"""Reporting of job errors to Sentry.

    from callboard import sentry

    sentry.instrument()

This never imports `sentry_sdk`, nor starts it: without the program's own `sentry_sdk.init` nothing is reported.
"""

from __future__ import annotations

import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from callboard.core.definitions.hooks import around_job, failures_in, hooks, on_child_stop
from callboard.core.errors import TimeLimitExceeded

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.core.context import JobContext

__all__ = ["instrument"]

FLUSH_S: Final = 2.0
"""Timeout for the flush when a worker process exits. Shorter than the timeout of its stop hooks."""


def instrument() -> None:
    """Report each attempt that raises to Sentry, with the job's name, id, queue and attempt. Idempotent.

    Call it in a module that defines jobs. Your program must call `sentry_sdk.init` itself.
    """
    if _around not in hooks.around:
        around_job(_around)
        on_child_stop(flush)


@contextmanager
def _around(job: JobContext) -> Generator[None]:
    with _scope_of(job.name):
        try:
            yield
        except BaseException as error:
            if (failure := _failure(job, error)) is not None:
                _report(failure, job)
            raise


def _failure(job: JobContext, error: BaseException) -> BaseException | None:
    """Return the error with which the attempt fails, or None if it only sleeps, snoozes or moves elsewhere."""
    import asyncio  # noqa: PLC0415 - worker processes start without it

    from callboard.backends.executors.engine_port import run_parts  # noqa: PLC0415 - only for a worker process

    if not isinstance(error, asyncio.CancelledError):
        return error if failures_in(error) and not isinstance(error, GeneratorExit) else None
    if (stopped := run_parts(job).run.stopped) is not None:
        return TimeLimitExceeded(str(stopped)).with_traceback(error.__traceback__)  # as a plain job gets it
    try:
        task = asyncio.current_task()
    except RuntimeError:  # the job's loop has stopped already
        return error
    return None if task is not None and task.cancelling() else error


@contextmanager
def _scope_of(name: str) -> Generator[None]:
    """Isolate one run's Sentry tags, user and breadcrumbs from the next run's."""
    isolated = getattr(sys.modules.get("sentry_sdk"), "isolation_scope", None)  # since its version 2
    if isolated is None:
        yield
        return
    with isolated() as scope:
        scope.clear_breadcrumbs()
        scope.set_transaction_name(name, "task")
        yield


def _report(error: BaseException, job: JobContext) -> None:
    """Report an unhandled exception, if the Sentry SDK is loaded."""
    sdk = sys.modules.get("sentry_sdk")
    if sdk is not None:
        event, hint = sdk.utils.event_from_exception(error, mechanism={"type": "callboard", "handled": False})
        details = {"id": job.job_id, "queue": job.queue, "attempt": job.attempt}
        sdk.capture_event({**event, "tags": {"job": job.name}, "contexts": {"callboard": details}}, hint=hint)


def flush() -> None:
    """Send pending events before a worker process exits."""
    sdk = sys.modules.get("sentry_sdk")
    if sdk is not None:
        sdk.flush(timeout=FLUSH_S)
