"""Threads that a job starts are the job's: `current_job()` works in them, and what they print is told of the job."""

from __future__ import annotations

import functools
import threading
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.durable.run_state import current_step
from callboard.backends.executors.imported import imported
from callboard.core.job import job_here, lend_job, run_for_job

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.context import JobContext

_POOLS: Final = {
    "concurrent.futures.thread": ("ThreadPoolExecutor", ("submit",)),
    "multiprocessing.pool": ("ThreadPool", ("apply_async", "_map_async", "imap", "imap_unordered")),
}
"""By module: a class whose threads outlive a job, and the methods that are given what they are to call."""
_followed: Final[set[str]] = set()
_starts: Final[set[Callable[..., None]]] = set()
"""Ours in the place of Thread.start: a test may put the first one back."""


def follow_threads() -> None:
    """Have threads, and what is given to pools of threads, know the job that they work for, from now on."""
    start = threading.Thread.start
    if start in _starts:
        return

    @functools.wraps(start)
    def start_for_job(thread: threading.Thread) -> None:
        context = job_here()
        if context is not None:
            _follow_pools()  # a job may have imported them, and the next one finds this thread in its pool
            lend_job(context)
            thread.run = _in_job(context, thread.run)  # type: ignore[method-assign]  # this one's
        start(thread)

    _starts.add(start_for_job)
    threading.Thread.start = start_for_job  # type: ignore[method-assign, assignment]  # Python offers no hook for it
    _follow_pools()


def _in_job(context: JobContext, function: Callable[..., Any]) -> Callable[..., Any]:
    """Return the function as one that runs for this job, and within the step that is running here."""
    step = current_step.get()

    def call(*args: Any, **kwargs: Any) -> Any:
        mark = current_step.set(step)
        try:
            return run_for_job(context, function, *args, **kwargs)
        finally:
            current_step.reset(mark)

    return call


def _follow_pools() -> None:
    """Those that are imported by now."""
    for module, (name, methods) in _POOLS.items():
        if module not in _followed and (found := imported(module)) is not None:
            _followed.add(module)
            pool = getattr(found, name)
            for method in methods:
                setattr(pool, method, _for_job(getattr(pool, method)))


def _for_job(give: Callable[..., Any]) -> Callable[..., Any]:
    """The same method of a pool, whose threads do what they are given for the job that gives it."""

    @functools.wraps(give)
    def give_for_job(pool: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        context = job_here()
        if context is None:
            return give(pool, function, *args, **kwargs)
        lend_job(context)
        return give(pool, _in_job(context, function), *args, **kwargs)

    return give_for_job
