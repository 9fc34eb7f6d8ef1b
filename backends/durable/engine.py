"""The implementation of the executors' port `Engine`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.durable.job_steps import JobSteps, steps_begun, steps_of_first_run, steps_of_run
from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.interpreter.async_timeouts import follow_timeouts, main_task, timeouts_of
from callboard.backends.interpreter.job_threads import follow_subprocesses, follow_threads

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.context import JobContext
    from callboard.core.execution.runs import WarningCode

__all__ = [
    "enter_task",
    "failed_with_child",
    "leave_task",
    "prepare_process",
    "prepare_run",
    "result_aside",
    "steps_at_end",
    "steps_begun",
    "steps_of_run",
    "store_of_jobs",
    "store_warning",
]


def prepare_process() -> None:
    """Track the threads and subprocesses that this process's jobs start."""
    follow_threads()
    follow_subprocesses()


def prepare_run(*, is_new: bool) -> Callable[[JobContext], JobSteps]:
    """Return the factory of a run's steps. `is_new` says that the job has nothing stored yet."""
    follow_timeouts()  # a plain job may start an event loop of its own
    return steps_of_first_run if is_new else steps_of_run


def enter_task(context: JobContext | None) -> None:
    """Record that the current task awaits a job's function."""
    main_task.set(follow_timeouts())
    if context is not None:
        timeouts_of(context).all.clear()  # a hook's timeout is for this run alone


def leave_task() -> None:
    """Undo `enter_task`."""
    main_task.set(None)


def failed_with_child(context: JobContext, error: BaseException) -> bool:
    """Return True if this is the error of a child that a retry would not run again."""
    if (steps := steps_begun(context)) is None:
        return False
    from callboard.backends.durable.child_waits import failed_for_good  # noqa: PLC0415 - few jobs have steps

    return bool(failed_for_good(steps, error))


def store_warning(context: JobContext, code: WarningCode, message: str) -> None:
    """Store a warning about a job whose run makes no further write."""
    steps = steps_of_run(context)
    steps.add_warning(code, context.name, message)
    steps.history.write()


def steps_at_end(context: JobContext) -> JobSteps | None:
    """Record that the job's function has ended, and return `steps_begun`."""
    run_parts(context).has_ended = True
    return steps_begun(context)


def result_aside(context: JobContext, data: bytes) -> bytes:
    """Store a large result, waiting for an unavailable store, and return its reference. Raises as `store_large`."""
    from callboard.core.results.large_results import store_large  # noqa: PLC0415 - few results are large

    return steps_of_run(context).with_retries(
        lambda: store_large(store_of_jobs(), (context.job_id, context.token), data)
    )
