"""A stopped run: the calls that it may still make, and the wait for the work of its stopped steps."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Final, NoReturn

from callboard.backends.durable.run_state import cleaning_up, is_unwinding
from callboard.backends.executors.runs.leftovers import left_running
from callboard.backends.interpreter.async_timeouts import main_task
from callboard.backends.interpreter.call_sites import has_cleanup, job_frames
from callboard.backends.interpreter.process_state import in_loop
from callboard.backends.system import NS, boot_ns
from callboard.core.errors import Snooze, TimeLimitExceeded
from callboard.core.execution.error_groups import decisive
from callboard.core.execution.stopping import StepTimeout, as_stopped

if TYPE_CHECKING:
    from callboard.backends.durable.run_state import DurableCall, RunState
    from callboard.backends.durable.step_attempts import Attempt

WAIT_MAX_S: Final = 30.0
"""The longest wait for the threads and tasks of a stopped step."""
_STUCK_S: Final = 1.5
"""The time after a job's stop at which its running steps are reported. By default, the kill comes after 2 s."""
_POLL_S: Final = 0.05
"""Nothing signals the end of a subprocess's child, or that a thread has begun another statement."""


def stop_of(call: DurableCall) -> Exception | None:
    """Return the error that has stopped the run or a step around this call, unless the call is cleanup."""
    if call.is_cleanup:
        return None
    if call.outer is None:
        return call.state.execution.stopped
    for outer in call.outer_calls:
        if outer.attempt is not None and outer.attempt.stopped_ns:
            return call.state.execution.stopped or StepTimeout()
        if outer.is_cleanup:
            return None
    return call.state.execution.stopped


def admit(call: DurableCall) -> None:
    """Let a call begin. After a stop, raise that again unless the caller is cleaning up."""
    if (error := stop_of(call)) is None:
        return
    call.is_cleanup = cleaning_up.get() or has_cleanup(job_frames())
    if not call.is_cleanup and in_loop():
        from callboard.backends.interpreter.async_tasks import is_awaited_by_cleanup  # noqa: PLC0415 - async only

        call.is_cleanup = is_awaited_by_cleanup()
    if call.is_cleanup:
        return
    state = call.state
    if is_unwinding() and not state.history.knows(call.name):
        state.add_warning(
            "step_skipped",
            call.name,
            (
                f"{call.name!r} was skipped in the handler of a cancel, timeout or snooze: if it is cleanup, end that "
                "block with `raise`, or use job.compensate"
            ),
        )
    raise_stop(error)


def stop_from(call: DurableCall, error: Exception) -> NoReturn:
    """Stop the run, since a snooze or the job's timeout has come out of this call."""
    execution = call.state.execution
    if execution.stopped is None or (
        isinstance(execution.stopped, Snooze) and decisive(ExceptionGroup("", [execution.stopped, error]), ()) is error
    ):
        execution.stopped = error
    for outer in call.outer_calls:
        if outer.attempt is not None:
            outer.attempt.stop(outer.attempt.thread)
    raise_stop(execution.stopped.with_traceback(error.__traceback__))


def raise_stop(error: Exception) -> NoReturn:
    """Raise a stop in the job's code. It passes `except Exception`."""
    if type(threading.current_thread()).__module__ == "multiprocessing.dummy":  # a BaseException would hang its pool
        raise error
    if in_loop():
        import asyncio  # noqa: PLC0415 - async jobs only

        if (task := asyncio.current_task()) is not None:  # else asyncio may log that nobody has seen the error
            task.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
            # For any other error, a task group would cancel the job's cleanup, too.
            if task.cancelling() and task is not main_task.get() and type(error) is TimeLimitExceeded:
                raise asyncio.CancelledError
    raise as_stopped(error) from None


def unfinished(state: RunState, call: DurableCall | None = None) -> list[Attempt]:
    """Return the stopped attempts to wait for before this call, or before the run ends. Report those that overstay."""
    if call is not None and any(one.is_cleanup for one in (call, *call.outer_calls)):
        return []  # the job is killed within seconds
    found: list[Attempt] = []
    for attempt in list(state.stopped_attempts):
        if not attempt.is_running:
            state.stopped_attempts.discard(attempt)
            _report_left(state, attempt)
        elif boot_ns() - attempt.stopped_ns > WAIT_MAX_S * NS:
            state.stopped_attempts.discard(attempt)
            report_running(state, attempt.name)
        elif call is None or all(outer.attempt is not attempt for outer in call.outer_calls):
            found.append(attempt)
    return found


def _report_left(state: RunState, attempt: Attempt) -> None:
    pids, tasks = attempt.programs.left, attempt.running_tasks
    if pids or tasks:
        state.add_warning("left_running", attempt.name, left_running(f"step {attempt.name!r}", pids, len(tasks)))


def report_running(state: RunState, step: str) -> None:
    """Refuse a job whose stopped step has not ended in time."""
    state.execution.leftovers.reason = "a thread or task of a stopped step"
    state.refuse(
        f"a thread or task of step {step!r} still runs {WAIT_MAX_S:g} s after the step was stopped, and may "
        "take effect after its retry, fallback or compensation: give its blocking calls a timeout of their own"
    )


def report_stuck(state: RunState, stopped_ns: int) -> bool:
    """Wait until a stopped job's process may soon be killed. Warn of its steps that still run, and return if any do."""
    while running := [attempt for attempt in list(state.stopped_attempts) if attempt.is_running]:
        if boot_ns() - stopped_ns >= _STUCK_S * NS:
            break
        time.sleep(_POLL_S)
    for attempt in running:
        state.add_warning(
            "step_still_running",
            attempt.name,
            (
                f"step {attempt.name!r} still runs {_STUCK_S:g} s after its job was stopped; if it is killed or given "
                "up, what it has begun may take effect after a retry or compensation: give its blocking calls a timeout"
            ),
        )
    return bool(running)


def wait_for_stopped(state: RunState, call: DurableCall | None = None) -> None:
    """Block until the work of stopped steps has ended, and cancel its statements meanwhile."""
    while state.stopped_attempts and (attempts := unfinished(state, call)):
        for attempt in attempts:
            attempt.unblock_helpers()
        time.sleep(_POLL_S)


async def await_stopped(state: RunState, call: DurableCall | None = None) -> None:
    """Do as `wait_for_stopped` without blocking the event loop."""
    import asyncio  # noqa: PLC0415 - async jobs only

    while state.stopped_attempts and (attempts := unfinished(state, call)):
        # Not in the loop's thread pool, which the stopped work may fill.
        threads = [threading.Thread(target=one.unblock_helpers, daemon=True) for one in attempts if one.helpers]
        for thread in threads:
            thread.start()
        await asyncio.sleep(_POLL_S if threads else _POLL_S / 10)
        while any(thread.is_alive() for thread in threads):  # noqa: ASYNC110 - a thread has no awaitable end
            await asyncio.sleep(_POLL_S)
