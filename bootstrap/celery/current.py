"""The current app, and the currently running task: its request, and whether it may wait for results."""

from __future__ import annotations

import weakref
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.local import Proxy

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.celery.context import Context

    Constructor = Callable[[Any], Any]

_may_wait: ContextVar[bool | None] = ContextVar("callboard_celery_may_wait", default=None)


class _Apps:
    """The process's apps and their shared tasks.

    Attributes:
        current: The app that was created or selected last.
        make: Creates a default app for programs that have none.
        shared: By task name, a function that adds the task to an app.
    """

    def __init__(self) -> None:
        self.current: Any = None
        self.make: Callable[[], Any] | None = None
        self.shared: dict[str, Constructor] = {}
        self._all: weakref.WeakSet[Any] = weakref.WeakSet()

    def add(self, app: Any) -> None:
        """Register a new app."""
        self._all.add(app)

    def all(self) -> list[Any]:
        """Return all live apps, the current one last, since its tasks are those that run."""
        current = get_current_app()
        return [*(app for app in self._all if app is not current), current]

    def share(self, name: str, constructor: Constructor) -> None:
        """Add a task to every app, including finalized ones."""
        self.shared[name] = constructor
        for app in list(self._all):
            if app.finalized:
                constructor(app)


apps: Final = _Apps()


def get_current_app() -> Any:
    """Return the current app, creating one if the program has none."""
    if apps.current is None and apps.make is not None:
        apps.current = apps.make()
    return apps.current


current_app: Any = Proxy(get_current_app)

_running: ContextVar[tuple[tuple[Any, Context], ...]] = ContextVar("callboard_celery", default=())


def push_request(task: Any, request: Context) -> None:
    """Mark a task as running in this context."""
    _running.set((*_running.get(), (task, request)))


def pop_request(task: Any) -> None:
    """Remove a task's latest request from this context."""
    running = _running.get()
    for position in reversed(range(len(running))):
        if running[position][0] is task:
            _running.set(running[:position] + running[position + 1 :])
            return


def request_of(task: Any) -> Context | None:
    """Return a task's latest request, or None if it is not running here."""
    return next((request for one, request in reversed(_running.get()) if one is task), None)


def running_task() -> Any:
    """Return the task that is running here, or None."""
    running = _running.get()
    return running[-1][0] if running else None


def running_request() -> Context | None:
    """Return the request of the task that a node or `apply` is running here, or None."""
    return next((request for _, request in reversed(_running.get()) if not request.called_directly), None)


current_task: Any = Proxy(running_task)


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
    # This covers eager mode, so that tests match nodes.
    allowed = _may_wait.get()
    if allowed is None:
        request = running_request()
        allowed = request is None or request.is_eager
    if disabled and not allowed:
        raise RuntimeError(
            "a task must not wait for another one with get(): if that needs its slot, neither ends; "
            "link the two, or use allow_join_result()"
        )
