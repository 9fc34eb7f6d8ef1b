"""The guard against waiting for a result inside a pushed task. It covers eager mode, so that tests match nodes."""

from __future__ import annotations

from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from callboard.celery.current import running_request

if TYPE_CHECKING:
    from collections.abc import Generator

_may_wait: ContextVar[bool | None] = ContextVar("callboard_celery_may_wait", default=None)


@contextmanager
def _waiting(*, allowed: bool) -> Generator[None]:
    mark = _may_wait.set(allowed)
    try:
        yield
    finally:
        _may_wait.reset(mark)


def allow_join_result() -> AbstractContextManager[None]:
    """Allow a task to wait for results within the block. This deadlocks if the awaited tasks need its slot."""
    return _waiting(allowed=True)


def as_if_pushed() -> AbstractContextManager[None]:
    """Forbid waiting during the eager run of a task that would otherwise have been pushed."""
    return _waiting(allowed=False)


def check_may_wait(*, disabled: bool) -> None:
    """Raise RuntimeError within a task. `disabled` is `get`'s `disable_sync_subtasks`."""
    allowed = _may_wait.get()
    if allowed is None:
        request = running_request()
        allowed = request is None or request.is_eager
    if disabled and not allowed:
        raise RuntimeError("a task must not wait for another one with get(): if that needs its slot, neither ends; "
                           "link the two, or use allow_join_result()")
