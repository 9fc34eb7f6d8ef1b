"""Bulk enqueueing of Django tasks, which Django's own API lacks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from callboard.django.backend import TaskBackend
from callboard.django.threads import on_djangos_thread

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


def enqueue_many(task: Any, calls: Iterable[Sequence[Any] | Mapping[str, Any]]) -> list[Any]:
    """Enqueue a task many times, in atomic batches of 500.

    With another backend than callboard's, as in some projects' tests, the calls are enqueued one by one.

    Args:
        task: A Django task, or the result of its `using(...)`.
        calls: For each call, a tuple or list of positional arguments, or a dict of keyword arguments.

    Returns:
        A `TaskResult` for each call, in order.

    Raises:
        TypeError: A call has another type, does not fit the function, or can't be serialised as JSON. callboard's
            backend then enqueues nothing.
    """
    pairs = [_pair(call) for call in calls]
    backend = task.get_backend()
    if isinstance(backend, TaskBackend):
        return backend.enqueue_many(task, pairs)
    return [task.enqueue(*args, **kwargs) for args, kwargs in pairs]


async def aenqueue_many(task: Any, calls: Iterable[Sequence[Any] | Mapping[str, Any]]) -> list[Any]:
    """Enqueue a task many times from asyncio code. Returns and raises as `enqueue_many`.

    Args:
        task: A Django task, or the result of its `using(...)`.
        calls: The arguments of each call, as for `enqueue_many`.
    """
    return await on_djangos_thread(enqueue_many, task, calls)


def _pair(call: Any) -> tuple[Sequence[Any], Mapping[str, Any]]:
    if isinstance(call, Mapping):
        return (), dict(call)
    if isinstance(call, (tuple, list)):
        return tuple(call), {}
    raise TypeError(
        f"enqueue_many takes a tuple or a dict of arguments for each call, not {type(call).__name__}: "
        "write [(one,) for one in ...]"
    )
