"""Tracking of the queue whose jobs `callboard.testing` runs in this process, so that their pushes go to it."""

from __future__ import annotations

from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.core.ports import JobStore
    from callboard.queue import Queue

_here: ContextVar[Queue | None] = ContextVar("callboard_queue_of_job", default=None)
_real: ContextVar[bool] = ContextVar("callboard_pushes_are_real", default=False)
_all: Final[list[Queue]] = []


@contextmanager
def real_pushes() -> Generator[None]:
    """Let jobs run in this context push to the real store, as they would on a node."""
    mark = _real.set(True)
    try:
        yield
    finally:
        _real.reset(mark)


@contextmanager
def running_jobs_of(queue: Queue) -> Generator[None]:
    """Mark this context, and threads that it starts, as running a job of this queue."""
    if _real.get():
        yield
        return
    mark = _here.set(queue)
    _all.append(queue)
    try:
        yield
    finally:
        _all.remove(queue)
        _here.reset(mark)


def runs_within(store: JobStore) -> bool:
    """Return True if the caller is a job of this store."""
    own = _here.get()
    return own is not None and own.store is store


def queue_of_job(stand_in: Queue | None) -> Queue | None:
    """Return the running job's queue, else the test's default queue, else None.

    Args:
        stand_in: The test's default queue. It is preferred if the job comes from its store.
    """
    own = _here.get()
    if own is None:  # a job's threads do not inherit its context
        return stand_in or (_all[-1] if _all else None)
    # Not `stand_in.store`: on a queue that was opened without an address, that calls this function.
    return stand_in if stand_in is not None and vars(stand_in).get("store") is own.store else own
