"""The event loop in which a test runs async jobs.

It outlives the job, as on a node, because the connections of a shared client belong to the loop that opened them.
"""

from __future__ import annotations

import asyncio
import atexit
import os
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.django_db import uses_django
from callboard.backends.interpreter.process_state import running_loop

if TYPE_CHECKING:
    from collections.abc import Awaitable, Generator

    _Outcome = tuple[Any, BaseException | None]

_test_loop: Final[ContextVar[asyncio.AbstractEventLoop | None]] = ContextVar("callboard_test_loop", default=None)
_idle_by_pid: Final = defaultdict[int, list[asyncio.Runner]](list)
"""A process has more than one only if drains overlap. A fork must neither use nor close its parent's."""


@contextmanager
def in_running_loop() -> Generator[None]:
    """Run async jobs in the caller's event loop, while the caller awaits a thread that drains them."""
    mark = _test_loop.set(asyncio.get_running_loop())
    try:
        yield
    finally:
        _test_loop.reset(mark)


def wait_for(awaitable: Awaitable[Any], context: Context | None = None) -> Any:
    """Run an async job or hook, and return its result."""
    context = copy_context() if context is None else context
    run = _run_with_django if uses_django() else _run_in_shared_loop
    if running_loop() is not None:
        with ThreadPoolExecutor(1, "callboard-testing") as thread:  # the caller blocks its own loop
            result, error = thread.submit(run, awaitable, context).result()
    elif (loop := _test_loop.get()) is not None:
        result, error = Context().run(asyncio.run_coroutine_threadsafe, _run_as_task(awaitable, context), loop).result()
    else:
        result, error = run(awaitable, context)
    if error is not None:
        raise error
    return result


async def _outcome(awaitable: Awaitable[Any]) -> _Outcome:
    try:
        return await awaitable, None
    except BaseException as error:  # noqa: BLE001 - wait_for raises it; here a SystemExit would stop the loop
        return None, error


async def _run_as_task(awaitable: Awaitable[Any], context: Context) -> _Outcome:
    """Await the job from an empty context: a job that goes to sleep cancels the tasks in its own."""
    task = context.run(asyncio.create_task, _outcome(awaitable), context=context)
    await asyncio.wait([task])  # Ctrl-C cancels this wait, and so does not count as the job's error
    return task.result()


def _run_in_shared_loop(awaitable: Awaitable[Any], context: Context | None = None) -> _Outcome:
    """Run in this thread, where a debugger is, and leave no thread behind."""
    idle = _idle_by_pid[os.getpid()]
    try:
        runner = idle.pop()
    except IndexError:
        runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    loop, threads = runner.get_loop(), ThreadPoolExecutor(thread_name_prefix="callboard-testing")
    loop.set_default_executor(threads)
    try:
        outcome = runner.run(_run_as_task(awaitable, copy_context() if context is None else context), context=Context())
    except BaseException:
        runner.close()  # an interrupted job must not go on within the next test
        raise
    threads.shutdown(wait=not asyncio.all_tasks(loop))
    idle.append(runner)
    return outcome


def _run_with_django(awaitable: Awaitable[Any], context: Context) -> _Outcome:
    """Run in another thread. Django's blocking calls return to this one, which has the test's transaction."""
    from asgiref.sync import SyncToAsync, async_to_sync, sync_to_async  # noqa: PLC0415 - it comes with Django

    thread_state = vars(SyncToAsync.threadlocal)
    outer = thread_state.get("main_event_loop")
    in_async_test = outer is not None and outer.is_running()
    run = _outcome if in_async_test else sync_to_async(_run_in_shared_loop, thread_sensitive=False)
    try:
        outcome: _Outcome = context.run(async_to_sync(run), awaitable)
    finally:
        thread_state["main_event_loop"] = outer  # or the next async_to_sync would wait for our idle loop
    return outcome


@atexit.register
def close_loops() -> None:
    """Close this process's loops, and cancel the tasks that jobs have left in them."""
    for runner in _idle_by_pid.pop(os.getpid(), []):
        loop = runner.get_loop()  # not Runner.close, which starts a thread: Python refuses that at exit
        if tasks := [task for task in asyncio.all_tasks(loop) if task.cancel()]:
            loop.run_until_complete(asyncio.wait(tasks))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()
