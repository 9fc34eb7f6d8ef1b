"""Hooks: what an app has done when its node or a child process starts and stops, around each job and each push."""

from __future__ import annotations

from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from typing import TYPE_CHECKING, Any, Final, TypeVar

from callboard.core.errors import Asleep, InvalidArgument, RetryLater, Snooze

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    Hook = TypeVar("Hook", bound=Callable[..., Any])


class Hooks:
    """The app's hooks, each list in the order of registration.

    Attributes:
        around: functions that take the job's context and return a context manager, plain or async.
        around_push: functions that take a Push and return a context manager.
    """

    def __init__(self) -> None:
        """Begin empty."""
        self.node_start: list[Callable[[], Any]] = []
        self.child_start: list[Callable[[], Any]] = []
        self.child_stop: list[Callable[[], Any]] = []
        self.around: list[Callable[..., Any]] = []
        self.around_push: list[Callable[[Push], AbstractContextManager[Any]]] = []


@dataclass(slots=True)
class Push:
    """A push on its way, as an `around_push` hook sees it.

    Attributes:
        names: of the jobs, each once.
        queue: where they will wait.
        count: how many jobs there are.
        headers: what the push gives along; a hook may add to them, before its `yield`.
        ids: of the jobs, in order, once they are written; empty before.
    """

    names: tuple[str, ...]
    queue: str
    count: int
    headers: dict[str, str]
    ids: tuple[str, ...] = ()


hooks: Final = Hooks()
"""The process's hooks: one process, one app."""


def on_node_start(function: Hook) -> Hook:
    """Have this called once when a node starts: after the app's import, before any child process exists.

    What it loads is in the memory of each child, as children are forked from the process that it runs in. Connections
    that it opens are closed before that. If it raises, the node does not start, and says why.

    Raises:
        InvalidArgument: Raised when it is no function.
    """
    hooks.node_start.append(_checked(function, "on_node_start"))
    return function


def on_child_start(function: Hook) -> Hook:
    """Have this called in each child process before its first job: the place for connections and pools.

    An async function runs in the loop in which the child runs async jobs; a child with several threads has a loop for
    each of them, so there it belongs to none. If it raises, the child ends and another one is tried after a while; the
    event `child.hook_failed` says why, and jobs wait.

    Raises:
        InvalidArgument: Raised when it is no function.
    """
    hooks.child_start.append(_checked(function, "on_child_start"))
    return function


def on_child_stop(function: Hook) -> Hook:
    """Have this called in each child process that ends in good order, after its last job: to flush and to close.

    A child that is killed has no time for it. If it raises, the event `child.hook_failed` says so, and the rest is
    done all the same.

    Raises:
        InvalidArgument: Raised when it is no function.
    """
    hooks.child_stop.append(_checked(function, "on_child_stop"))
    return function


def around_job(function: Hook) -> Hook:
    """Have each run of a job happen within a context manager, plain or async.

    Args:
        function: takes the run's JobContext. It has one `yield`, at which the job runs, or returns a context manager.
            What the job raises comes out at the `yield`; what the hook raises counts as if the job had raised it.

    Raises:
        InvalidArgument: Raised when it is no function.
    """
    checked = _checked(function, "around_job")
    if isgeneratorfunction(checked):
        hooks.around.append(contextmanager(checked))
    elif isasyncgenfunction(checked):
        hooks.around.append(asynccontextmanager(checked))
    else:
        hooks.around.append(checked)
    return function


def around_push(function: Hook) -> Hook:
    """Have each push that this program makes happen within a context manager: to add headers, to measure.

    Not around what cron entries push, and what an operator's command does.

    Args:
        function: takes a `Push`. It has one `yield`, at which the jobs are written, or returns a context manager. What
            the push raises comes out at the `yield`; what the hook raises stops the push.

    Raises:
        InvalidArgument: Raised when it is no function, or an async one: a push waits for its store, not for the loop.
    """
    checked = _checked(function, "around_push")
    if isasyncgenfunction(checked) or iscoroutinefunction(checked):
        raise InvalidArgument("@around_push takes a plain function, also where pushes are awaited")
    hooks.around_push.append(contextmanager(checked) if isgeneratorfunction(checked) else checked)
    return function


def name_of_hook(function: Callable[..., Any]) -> str:
    """Where its definition is found: `shop.jobs.open_pool`."""
    return f"{getattr(function, '__module__', '?')}.{getattr(function, '__qualname__', type(function).__name__)}"


def _checked(function: Hook, decorator: str) -> Hook:
    if not callable(function):
        raise InvalidArgument(f"@{decorator} takes a function, and has no settings: write it without parentheses, "
                              f"above the function; it was given {function!r}"[:300])
    return function


def failures_in(error: BaseException) -> list[BaseException]:
    """Return the errors that a hook should report: all but snoozes, requested retries and sleeps, also in groups."""
    if isinstance(error, BaseExceptionGroup):
        return [failure for part in error.exceptions for failure in failures_in(part)]
    return [] if isinstance(error, Snooze | RetryLater | Asleep) else [error]
