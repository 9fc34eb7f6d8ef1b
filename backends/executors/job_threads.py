"""Propagation of a job's context to the threads that it starts, for `current_job()` and output capture."""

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
"""The pool classes whose threads outlive a job, and their methods that accept work, by module."""
_followed: Final[set[str]] = set()
_starts: Final[set[Callable[..., None]]] = set()
"""Our replacements for Thread.start. A test may restore the original."""


def follow_threads() -> None:
    """Patch threads and thread pools so that they inherit the current job."""
    start = threading.Thread.start
    if start in _starts:
        return

    @functools.wraps(start)
    def start_for_job(thread: threading.Thread) -> None:
        context = job_here()
        if context is not None:
            _follow_pools()  # a job may have imported them, and the next one finds this thread in its pool
            lend_job(context)
            thread.run = _in_job(context, thread.run)  # type: ignore[method-assign]  # this instance only
        start(thread)

    _starts.add(start_for_job)
    threading.Thread.start = start_for_job  # type: ignore[method-assign, assignment]  # Python offers no hook for it
    _follow_pools()


def _in_job(context: JobContext, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function so that it runs in this job's context and within the current step."""
    step = current_step.get()

    def call(*args: Any, **kwargs: Any) -> Any:
        mark = current_step.set(step)
        try:
            return run_for_job(context, function, *args, **kwargs)
        finally:
            current_step.reset(mark)

    return call


def _follow_pools() -> None:
    """Patch the thread pool classes that have been imported so far."""
    for module, (name, methods) in _POOLS.items():
        if module not in _followed and (found := imported(module)) is not None:
            _followed.add(module)
            pool = getattr(found, name)
            for method in methods:
                setattr(pool, method, _for_job(getattr(pool, method)))


def _for_job(give: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a pool's method so that submitted work runs in the context of the submitting job."""

    @functools.wraps(give)
    def give_for_job(pool: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        context = job_here()
        if context is None:
            return give(pool, function, *args, **kwargs)
        lend_job(context)
        return give(pool, _in_job(context, function), *args, **kwargs)

    return give_for_job
