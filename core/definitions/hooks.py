"""Hooks that run when a node or worker process starts or stops, and around each job and each push."""

from __future__ import annotations

from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction
from typing import TYPE_CHECKING, Any, Final, NamedTuple, overload

from callboard.core.checks import name_of
from callboard.core.errors import Asleep, InvalidArgument, RetryLater, Snooze

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import AbstractContextManager


class NodeStartHook(NamedTuple):
    """An on_node_start hook. With `once`, spawned worker processes do not repeat it. None: the app has not said."""

    function: Callable[[], Any]
    once: bool | None


class ChildHook(NamedTuple):
    """An on_child_start or on_child_stop hook, and the queues whose pools run it. Without any, all pools do."""

    function: Callable[[], Any]
    queues: tuple[str, ...]


class Hooks:
    """The app's hooks, each list in the order of registration.

    Attributes:
        around: Functions that take the job's context and return a context manager, sync or async.
        approval: Functions that take a job's context and an `Asked`, by the name of the job that they push.
        alert: Functions that take an Alert.
        around_push: Functions that take a Push and return a context manager.
        around_step: Internal, for tracing: the same for a step's name, attempt, and a function that gives its details.
        node_stopping: Internal, for Celery's signals: called in the fork server when its node begins to stop.
        node_stop: Likewise, after the last job.
    """

    def __init__(self) -> None:
        self.node_start: list[NodeStartHook] = []
        self.node_stopping: list[Callable[[], Any]] = []
        self.node_stop: list[Callable[[], Any]] = []
        self.child_start: list[ChildHook] = []
        self.child_stop: list[ChildHook] = []
        self.around: list[Callable[..., Any]] = []
        self.approval: dict[str, Callable[..., None]] = {}
        self.alert: list[Callable[[Any], Any]] = []
        self.around_push: list[Callable[[Push], AbstractContextManager[Any]]] = []
        self.around_step: list[Callable[[str, int, Callable[[], Any]], AbstractContextManager[Any]]] = []


@dataclass(slots=True)
class Push:
    """A push in progress, as an `around_push` hook receives it.

    Attributes:
        names: The distinct names of the jobs.
        queue: The name of their queue.
        count: The number of jobs.
        headers: The push's headers. A hook may add to them before its `yield`.
        ids: The jobs' ids, in order. Empty until the jobs are written.
    """

    names: tuple[str, ...]
    queue: str
    count: int
    headers: dict[str, str]
    ids: tuple[str, ...] = ()


hooks: Final = Hooks()
"""The hooks of this process, which has only one app."""


@overload
def on_node_start[Hook: Callable[..., Any]](function: Hook, *, once: bool | None = None) -> Hook: ...
@overload
def on_node_start[Hook: Callable[..., Any]](*, once: bool | None = None) -> Callable[[Hook], Hook]: ...
def on_node_start[Hook: Callable[..., Any]](
    function: Hook | None = None, *, once: bool | None = None
) -> Hook | Callable[[Hook], Hook]:
    """Register a function to call when a node starts, after the app's import. Jobs find the data that it loads.

    Forked worker processes share that data, and connections that it opens are closed before the fork. A worker process
    that is spawned instead may call it again: see `once`. If it raises, the node reports the error and does not start.

    Args:
        function: A function without parameters.
        once: True calls it only in the node's first process, as for starting a server or sending a notice; jobs can't
            rely on what it loads. False repeats it in each spawned worker process. By default it is repeated, unless it
            leaves a thread running and the node on Linux chose to spawn. Such a node warns of its choice.

    Returns:
        The function, unchanged. Without a function, a decorator.

    Raises:
        InvalidArgument: `function` is not callable.

    Example:
        >>> prices = {}
        >>> @callboard.on_node_start
        ... def load_prices() -> None:
        ...     prices.update(basic=5, premium=20)
    """

    def register(hook: Hook) -> Hook:
        hooks.node_start.append(NodeStartHook(_checked(hook, "on_node_start"), once))
        return hook

    return register if function is None else register(function)


@overload
def on_child_start[Hook: Callable[..., Any]](function: Hook, *, queue: str | Sequence[str] | None = None) -> Hook: ...
@overload
def on_child_start[Hook: Callable[..., Any]](*, queue: str | Sequence[str] | None = None) -> Callable[[Hook], Hook]: ...
def on_child_start[Hook: Callable[..., Any]](
    function: Hook | None = None, *, queue: str | Sequence[str] | None = None
) -> Hook | Callable[[Hook], Hook]:
    """Register a function to call in each worker process before its first job. Open connections and pools here.

    An async function runs in the event loop of the process's async jobs. A process with several threads has a loop for
    each, and the hook uses none of those. If it raises, the process exits and another is tried after a delay. Jobs wait
    meanwhile, and the event `child.hook_failed` gives the reason.

    Args:
        function: A function without parameters, sync or async.
        queue: A queue's name, or several. Only pools that serve one of them run the hook. By default all do.

    Returns:
        The function, unchanged. Without a function, a decorator.

    Raises:
        InvalidArgument: `function` is not callable, or a queue's name is invalid.

    Example:
        >>> import sqlite3
        >>> connections = {}
        >>> @callboard.on_child_start
        ... def open_database() -> None:
        ...     connections["shop"] = sqlite3.connect("shop.db")
    """
    return _register_child_hook(hooks.child_start, "on_child_start", function, queue)


@overload
def on_child_stop[Hook: Callable[..., Any]](function: Hook, *, queue: str | Sequence[str] | None = None) -> Hook: ...
@overload
def on_child_stop[Hook: Callable[..., Any]](*, queue: str | Sequence[str] | None = None) -> Callable[[Hook], Hook]: ...
def on_child_stop[Hook: Callable[..., Any]](
    function: Hook | None = None, *, queue: str | Sequence[str] | None = None
) -> Hook | Callable[[Hook], Hook]:
    """Register a function to call in each worker process after its last job. Flush and close resources here.

    It does not run in a process that is killed. If it raises, the event `child.hook_failed` reports that, and the
    shutdown continues.

    Args:
        function: A function without parameters.
        queue: A queue's name, or several. Only pools that serve one of them run the hook. By default all do.

    Returns:
        The function, unchanged. Without a function, a decorator.

    Raises:
        InvalidArgument: `function` is not callable, or a queue's name is invalid.

    Example:
        >>> import logging
        >>> @callboard.on_child_stop
        ... def flush_logs() -> None:
        ...     logging.shutdown()
    """
    return _register_child_hook(hooks.child_stop, "on_child_stop", function, queue)


def _register_child_hook[Hook: Callable[..., Any]](
    registered: list[ChildHook], decorator: str, function: Hook | None, queue: Any
) -> Hook | Callable[[Hook], Hook]:
    queues: tuple[str, ...] = ()
    if queue and issubclass(queue.__class__, list | tuple | set | frozenset):
        queues = tuple(name_of(name, "queue") for name in queue)
    elif queue is not None:
        queues = (name_of(queue, "queue"),)
    if isinstance(function, str):
        raise InvalidArgument(f"@{decorator} takes a function, and a queue only by name: write queue={function!r}")

    def register(hook: Hook) -> Hook:
        registered.append(ChildHook(_checked(hook, decorator), queues))
        return hook

    return register if function is None else register(function)


def hooks_for(registered: Sequence[ChildHook], queues: Sequence[str] | None) -> list[Callable[[], Any]]:
    """Return the hooks that a pool with these queues runs. None stands for every queue."""
    return [hook.function for hook in registered if queues is None or not hook.queues or set(hook.queues) & set(queues)]


def on_alert[Hook: Callable[..., Any]](function: Hook) -> Hook:
    """Register a function to call once when a problem of the cluster begins, and once when it ends.

    One node calls it, in a separate process that only imports the app. So it is also called while no job can start, or
    the store is down. If it raises or hangs, the event `node.alert_hook_failed` reports that, and it is not repeated.

    Args:
        function: A function that takes the `Alert`, sync or async.

    Returns:
        The function, unchanged.

    Raises:
        InvalidArgument: `function` is not callable.

    Example:
        >>> @callboard.on_alert
        ... def tell(alert: callboard.Alert) -> None:
        ...     print(alert.message)
    """
    hooks.alert.append(_checked(function, "on_alert"))
    return function


def around_job[Hook: Callable[..., Any]](function: Hook) -> Hook:
    """Register middleware that wraps each execution of a job.

    The job's exception is raised at the `yield`. An exception from the hook counts as the job's own.

    Args:
        function: A function that takes the `JobContext`, and either yields once to run the job or returns a context
            manager. The generator or context manager may be async.

    Returns:
        The function, unchanged.

    Raises:
        InvalidArgument: `function` is not callable.

    Example:
        >>> @callboard.around_job
        ... def announce(job: callboard.JobContext):
        ...     print("starting", job.name)
        ...     yield
        >>> job_id = queue.push(square.bind(3))
        >>> _ = callboard.testing.drain(queue)
        starting square
    """
    checked = _checked(function, "around_job")
    if isgeneratorfunction(checked):
        hooks.around.append(contextmanager(checked))
    elif isasyncgenfunction(checked):
        hooks.around.append(asynccontextmanager(checked))
    else:
        hooks.around.append(checked)
    return function


def around_push[Hook: Callable[..., Any]](function: Hook) -> Hook:
    """Register middleware that wraps each push of this program, for example to add headers or to measure it.

    The push's exception is raised at the `yield`. An exception from the hook before that stops the push. Pushes by cron
    entries and admin commands are not wrapped.

    Args:
        function: A synchronous function that takes a `Push`, and either yields once to write the jobs or returns a
            context manager.

    Returns:
        The function, unchanged.

    Raises:
        InvalidArgument: `function` is not callable, or is async.

    Example:
        >>> @callboard.around_push
        ... def add_origin(push: callboard.Push):
        ...     push.headers["origin"] = "shop"
        ...     yield
        ...     print("pushed", *push.ids)
        >>> job_id = queue.push(send_receipt.bind(17), id="receipt:17")
        pushed receipt:17
    """
    checked = _checked(function, "around_push")
    if isasyncgenfunction(checked) or iscoroutinefunction(checked):
        raise InvalidArgument("@around_push takes a plain function, also where pushes are awaited")
    hooks.around_push.append(contextmanager(checked) if isgeneratorfunction(checked) else checked)
    return function


def name_of_hook(function: Callable[..., Any]) -> str:
    """Return a hook's qualified name, such as `shop.jobs.open_pool`."""
    return f"{getattr(function, '__module__', '?')}.{getattr(function, '__qualname__', type(function).__name__)}"


def _checked[Hook: Callable[..., Any]](function: Hook, decorator: str) -> Hook:
    if not callable(function):
        raise InvalidArgument(
            f"@{decorator} takes a function, and has no settings: write it without parentheses, "
            f"above the function; it was given {function!r}"[:300]
        )
    return function


def failures_in(error: BaseException) -> list[BaseException]:
    """Return the errors that a hook should report: all but snoozes, requested retries and sleeps, also in groups."""
    if isinstance(error, BaseExceptionGroup):
        return [failure for part in error.exceptions for failure in failures_in(part)]
    return [] if isinstance(error, Snooze | RetryLater | Asleep) else [error]
