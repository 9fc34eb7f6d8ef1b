"""Propagation of a job's context to the threads that it starts, and tracking of its threads and subprocesses."""

from __future__ import annotations

import functools
import subprocess
import sys
import threading
from contextvars import ContextVar
from importlib import import_module
from types import MethodType
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.run_state import current_step, inherited_by_thread
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.executors.runs.programs import Programs, all_started
from callboard.backends.interpreter.imported import imported
from callboard.backends.interpreter.patches import install, is_installed
from callboard.backends.system import allow_thread_stack, unlimited_reservations
from callboard.core.job import job_here, lend_job, run_for_job

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.context import JobContext

_POPEN: Final[Any] = subprocess.Popen
_SERVERS: Final = ("concurrent.futures.", "anyio.", "aiosqlite.")
_in_background: Final = ContextVar("callboard_in_background", default=False)
"""True in a thread that is meant to outlive its job."""


def follow_threads() -> None:
    """Patch threads and thread pools so that they inherit the current job."""
    install("threading:Thread", _lending)
    _follow_pools()


def _lending(start: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(start)
    def start_for_job(self: threading.Thread) -> None:
        thread, context = self, job_here()
        if context is not None:
            _follow_pools()  # a job may have imported them, and the next one finds this thread in its pool
            lend_job(context)
            work = _Work(context, thread.run, is_awaited=not _serves_many(thread))
            thread.run = MethodType(lambda _: work(), thread)  # type: ignore[method-assign]  # Sentry unbinds it
        allow_thread_stack()
        start(thread)

    return start_for_job


def _serves_many(thread: threading.Thread) -> bool:
    """Return True for a thread that is meant to outlive the step that starts it, such as a pool's."""
    owner = getattr(thread, "_target", None) or type(thread)
    return thread.daemon or str(getattr(owner, "__module__", "")).startswith(_SERVERS)


class _Work:
    """A function that another thread runs in a job's context, and within the current step."""

    def __init__(self, context: JobContext, function: Callable[..., Any], *, is_awaited: bool) -> None:
        """Wrap the function. If `is_awaited`, a step that is stopped waits for it."""
        self._context, self._function = context, function
        self._inherited = inherited_by_thread(context)
        self._owners = _helpers_of(context) if is_awaited else []

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        marks = [variable.set(value) for variable, value in self._inherited.items()]
        background_mark, key = _in_background.set(not self._owners), object()
        for helpers in self._owners:
            helpers[key] = threading.get_ident()
        try:
            return run_for_job(self._context, self._function, *args, **kwargs)
        finally:
            for helpers in self._owners:
                del helpers[key]
            for mark in marks:
                mark.var.reset(mark)
            _in_background.reset(background_mark)


def _helpers_of(context: JobContext) -> list[dict[object, int | None]]:
    """Return the `helpers` of the run and of its current step."""
    found = [run_parts(context).run.leftovers.helpers]
    if (call := current_step.get()) is not None and call.attempt is not None:
        found.append(call.attempt.helpers)
    return found


def _count_until_done(context: JobContext, future: Any) -> None:
    """Count work as the run's and its step's, also while it waits in a pool's queue."""
    if hasattr(future, "add_done_callback"):
        for helpers in _helpers_of(context):
            helpers[future] = None
            future.add_done_callback(helpers.pop)


def _follow_pools() -> None:
    """Patch the thread pool classes that have been imported so far."""
    install("concurrent.futures.thread:ThreadPoolExecutor", _for_job)
    install("multiprocessing.pool:ThreadPool", _for_job)


def follow_anyio() -> None:
    """Patch AnyIO's own thread pool, once it has been imported."""
    if imported("anyio") is not None:
        import_module("anyio._backends._asyncio")
        install("anyio._backends._asyncio:AsyncIOBackend", lambda method: classmethod(_for_job(method.__func__)))


def follow_process_pools() -> None:
    """Have a stopped step wait for the work that it gave to a process pool, once those have been imported."""
    install("concurrent.futures.process:ProcessPoolExecutor", _counting)


def _counting(submit: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(submit)
    def submit_for_step(*args: Any, **kwargs: Any) -> Any:
        future = submit(*args, **kwargs)
        if (context := job_here()) is not None:
            _count_until_done(context, future)
        return future

    return submit_for_step


def follow_subprocesses() -> None:
    """Record which run and step start each subprocess, and wait for it. The audit hook does not give the process."""
    if not is_installed(_POPEN, "communicate") and hasattr(_POPEN, "__mro__"):  # a test may have replaced it
        install("subprocess:Popen", _starting, "__init__", owner=_POPEN)
        install("subprocess:Popen", _waiting, "wait", "communicate", owner=_POPEN)


def _programs_here() -> list[Programs]:
    """Return the subprocesses of the current run, and of each step that the caller is in."""
    if (context := job_here()) is None:
        return []
    calls = () if (call := current_step.get()) is None else (call, *call.outer_calls)
    return [run_parts(context).run.leftovers.programs, *(one.attempt.programs for one in calls if one.attempt)]


def _starting(start: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(start)
    def start_for_job(self: Any, *args: Any, **kwargs: Any) -> None:
        install("asyncio.subprocess:Process", _awaiting)
        if (context := job_here()) is not None:
            run_parts(context).run.before_program()
        with unlimited_reservations():
            start(self, *args, **kwargs)
        all_started.add(self)
        for programs in _programs_here():
            programs.add(self)

    return start_for_job


def _waiting(wait: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(wait)
    def wait_for_job(self: Any, *args: Any, **kwargs: Any) -> Any:
        if not _in_background.get():  # a client's own thread may watch its server
            for programs in _programs_here():
                programs.mark_awaited(self.pid)
        return wait(self, *args, **kwargs)

    return wait_for_job


def _awaiting(wait: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(wait)
    async def wait_for_job(self: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return await wait(self, *args, **kwargs)
        except sys.modules["asyncio"].CancelledError:  # only then: a client's own task may watch its server
            for programs in _programs_here():
                programs.mark_awaited(self.pid)
                programs.find_descendants()
            raise

    return wait_for_job


def _for_job(give: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a pool's method so that submitted work runs in the context of the submitting job."""

    @functools.wraps(give)
    def give_for_job(*args: Any, **kwargs: Any) -> Any:
        if (context := job_here()) is None:
            return give(*args, **kwargs)
        lend_job(context)
        if len(args) > 1:
            args = (args[0], _Work(context, args[1], is_awaited=True), *args[2:])
        elif "func" in kwargs:  # its name in each method that takes it by keyword
            kwargs["func"] = _Work(context, kwargs["func"], is_awaited=True)
        _count_until_done(context, future := give(*args, **kwargs))
        return future

    return give_for_job
