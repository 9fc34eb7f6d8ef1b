"""The queue whose jobs run in this process, where `callboard.testing` runs them and no node: they push to it."""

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
    """Jobs that are run from this context are no test's: they push where they would on a node."""
    mark = _real.set(True)
    try:
        yield
    finally:
        _real.reset(mark)


@contextmanager
def running_jobs_of(queue: Queue) -> Generator[None]:
    """A job of this queue runs in this context, and in threads that it starts."""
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
    """Whether a job of this store calls."""
    own = _here.get()
    return own is not None and own.store is store


def queue_of_job(stand_in: Queue | None) -> Queue | None:
    """The queue of the job that runs here, or else the default one of the test; None: neither.

    Args:
        stand_in: the test's default queue. Where the job comes from its store, it knows more than we do.
    """
    own = _here.get()
    if own is None:  # threads of a job have no context of it
        return stand_in or (_all[-1] if _all else None)
    return stand_in if stand_in is not None and stand_in.store is own.store else own
