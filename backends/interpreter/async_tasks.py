"""Inspection of what a job's asyncio tasks wait for."""

from __future__ import annotations

import asyncio
import gc
import threading
import weakref
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from itertools import count
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.run_state import current_step
from callboard.backends.interpreter.call_sites import has_cleanup
from callboard.backends.interpreter.frames import function_of
from callboard.core.job import is_same_job, run_ids

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping
    from types import FrameType

Task = asyncio.Task[Any]
_TICKS_MAX: Final = 100
"""The maximum loop iterations in which the job's tasks can react to one outcome."""
_UNINDEXED_MAX: Final = 16
_CONTEXT: Final = attrgetter("_context")
_GATHERERS: Final = (
    ("asyncio.tasks", "gather.<locals>._done_callback"),
    ("asyncio.taskgroups", "TaskGroup._on_task_done"),
)
_SIGNALS: Final = ("asyncio.locks", "asyncio.queues")
_SOCKET_CALLS: Final = ("receive", "send")
"""AnyIO's sockets wait on an asyncio.Event."""


@dataclass(slots=True)
class Reach:
    """Everything that some tasks wait for, directly or through other tasks.

    Attributes:
        names: The names of the awaited steps and waits.
        busy: The tasks that run, or wait for I/O or a timer, outside any step.
        signalled: True if a task waits on a lock, a queue or the like, which any other task may release.
    """

    tasks: list[Task] = field(default_factory=list[Task])
    names: set[str] = field(default_factory=set[str])
    busy: set[Task] = field(default_factory=set[Task])
    signalled: bool = False


class _ReadyIndex(threading.local):
    """The end of each run's callbacks in a loop's ready queue. Without it, hundreds of jobs would each scan it all.

    The queue only loses its head and grows at its tail, so positions from the last indexed callback stay valid.
    """

    def __init__(self) -> None:
        self._last: Callable[[], object] = lambda: None
        self._length = 0
        self._ends: dict[int, int] = {}

    def candidates(self, ready: list[asyncio.Handle]) -> list[asyncio.Handle]:
        """Return a part of the queue that has all callbacks of the current run."""
        if len(ready) <= _UNINDEXED_MAX:
            return ready
        last, tail = self._last(), ready[-_UNINDEXED_MAX:]
        indexed = len(ready)
        if isinstance(last, asyncio.Handle) and id(last) in (ids := list(map(id, tail))):  # timers compare by value
            indexed -= len(tail) - 1 - ids.index(id(last))
        else:
            self._last, self._length = weakref.ref(ready[-1]), indexed
            self._ends = dict(zip(run_ids(map(_CONTEXT, ready)), count(1)))
        end = self._ends.get(next(run_ids([copy_context()])), 0) - (self._length - indexed)
        return ready[indexed:] + ready[: max(end, 0)][::-1]


_ready_index: Final = _ReadyIndex()


async def settle() -> None:
    """Let the tasks of this job run until each of them waits."""
    loop = asyncio.get_running_loop()
    for _ in range(_TICKS_MAX):
        await asyncio.sleep(0)
        if is_settled(loop):
            return


def is_settled(loop: asyncio.AbstractEventLoop) -> bool:
    """Return True if it is certain that no other task of this job is ready to run."""
    ready = getattr(loop, "_ready", None)  # uvloop does not show it
    return ready is not None and not any(map(_is_ours, map(_CONTEXT, _ready_index.candidates(list(ready)))))


def _is_ours(context: Context) -> bool:
    return is_same_job(context) and context.get(current_step) is None


def job_tasks() -> list[Task]:
    """Return the other tasks of this job, without those that are in a step or were started by one."""
    return [task for task in asyncio.all_tasks() - {asyncio.current_task()} if _is_ours(_context_of(task))]


def tasks_within(step: object) -> list[Task]:
    """Return the other tasks that a step has started."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    return [task for task in others if _context_of(task).get(current_step) is step]


def watch_cancel(task: Any, awaited: list[Task]) -> Callable[[], object]:
    """Add to `awaited` the tasks that a task is waiting for when it is cancelled. Return a function that ends this.

    Afterwards asyncio has forgotten them, and it has no hook for a cancel.
    """
    cancel = task.cancel

    def record_and_cancel(*args: Any, **kwargs: Any) -> Any:
        awaited.extend(reach([task], {}).tasks)
        return cancel(*args, **kwargs)

    task.cancel = record_and_cancel
    if hasattr(cancel, "__self__"):  # the task's method, and not the wrapper of a step around this one
        return lambda: delattr(task, "cancel")
    return lambda: setattr(task, "cancel", cancel)


def siblings_of(task: Task, known: Iterable[Collection[object]]) -> Collection[object]:
    """Return a task, and the job's others that run the same function and do not await it. Known siblings are reused."""

    def code_of(one: Task) -> object:
        return getattr(one.get_coro(), "cr_code", one)

    return next((siblings for siblings in known if task in siblings), None) or {
        task,
        *(one for one in job_tasks() if code_of(one) is code_of(task) and task not in reach([one], {}).tasks),
    }


def gatherer_of(task: Any, code: object) -> object:
    """Return a key of the `gather` or task group that alone awaits a task which runs just this code; else None."""
    callbacks = [callback for callback, _ in getattr(task, "_callbacks", None) or ()]
    if len(callbacks) != 1 or getattr(task.get_coro(), "cr_code", None) is not code:
        return None
    name = getattr(callbacks[0], "__module__", ""), getattr(callbacks[0], "__qualname__", "")
    return callbacks[0] if name in _GATHERERS else None


def is_awaited_by_cleanup() -> bool:
    """Return True if a task's `finally` block waits for the current task, as through `shield` or `gather`."""
    return any(has_cleanup(_frames(task)) and asyncio.current_task() in reach([task], {}).tasks for task in job_tasks())


def _context_of(task: Any) -> Context:
    for one in [task.get_context()] if hasattr(task, "get_context") else gc.get_referents(task):
        if type(one) is Context:
            return one
    return getattr(task, "_context", None) or Context()


def _frames(task: Task) -> list[FrameType]:
    """Return the frames of a suspended task, innermost first."""
    frames: list[FrameType] = []
    link: Any = task.get_coro()
    while link is not None:
        kind = next((one for one in ("cr", "ag", "gi") if getattr(link, f"{one}_frame", None)), None)
        if kind is not None:
            frames.append(getattr(link, f"{kind}_frame"))
            link = getattr(link, "gi_yieldfrom" if kind == "gi" else f"{kind}_await")
        elif link.__class__.__name__ in ("async_generator_asend", "async_generator_athrow", "coroutine_wrapper"):
            link = gc.get_referents(link)[0]
        else:
            break
    return frames[::-1]


def _parts(future: Any) -> Collection[Any] | None:
    """Return the futures behind that of `gather` or `shield`."""
    if hasattr(future, "_children"):
        return list(future._children)  # noqa: SLF001 - see above
    for callback, _ in getattr(future, "_callbacks", None) or ():
        if getattr(callback, "__qualname__", "") == "shield.<locals>._outer_done_callback":
            return [callback.__closure__[callback.__code__.co_freevars.index("inner")].cell_contents]
    return None


def _awaited_by(task: Task, found: Reach) -> Collection[Any]:
    waiter: Any = getattr(task, "_fut_waiter", None)
    if waiter is None or waiter.done() or not (frames := _frames(task)):
        found.busy.add(task)
        return ()
    if isinstance(waiter, asyncio.Task) or _parts(waiter) is not None:
        return [waiter]
    (module, function), variables = function_of(frames[0]), frames[0].f_locals
    if module == "asyncio.tasks" and function in ("_wait", "wait_for", "_cancel_and_wait"):
        return list(variables.get("fs") or [variables["fut"]])
    if function in ("__aexit__", "_aexit") and (group := getattr(variables.get("self"), "_tasks", None)):
        return list(group)
    caller = function_of(frames[:2][-1])
    if module in _SIGNALS and not (caller[0].startswith("anyio._backends") and caller[1] in _SOCKET_CALLS):
        found.signalled = True
        return ()
    return [waiter]


def reach(roots: Iterable[Task], durable: Mapping[Task, str]) -> Reach:
    """Follow what these tasks wait for. `durable` names the step or wait that a task is in."""
    found, seen = Reach(), set[object]()
    open_ends: list[tuple[Task, Any]] = [(task, task) for task in roots]
    while open_ends:
        task, future = open_ends.pop()
        if future in seen or future.done():
            continue
        seen.add(future)
        if hasattr(future, "get_coro"):
            found.tasks.append(future)
            if future in durable:
                found.names.add(durable[future])
            else:
                open_ends += [(future, part) for part in _awaited_by(future, found)]
        elif (parts := _parts(future)) is not None:
            open_ends += [(task, part) for part in parts]
        else:
            found.busy.add(task)
    return found


def sleep_s(task: Task) -> float:
    """Return the length of the `asyncio.sleep` that a task is in, or 0."""
    frames = _frames(task)
    return frames[0].f_locals["delay"] if frames and function_of(frames[0]) == ("asyncio.tasks", "sleep") else 0.0


def unwind(tasks: Iterable[Task], error: Callable[[], BaseException]) -> None:
    """End these tasks in one turn of the loop, so that none takes the end of another for an outcome.

    Where asyncio allows it they get `error`, so that no `except CancelledError` mistakes a sleep for a cancel.
    """
    for task in tasks:
        waiter: Any = getattr(task, "_fut_waiter", None)
        for future in (task, *_awaited_by(task, Reach()), *(_parts(waiter) or ())):
            mute_error(future)
        places = [function_of(frame) for frame in _frames(task)[:1]]
        takes_error = hasattr(waiter, "_children") or places in (
            [("asyncio.tasks", "_wait")],
            [("asyncio.tasks", "wait_for")],
        )
        if takes_error and waiter is not None and not waiter.done():
            waiter.set_exception(error())
        else:
            task.cancel()


def mute_error(future: asyncio.Future[Any]) -> None:
    """Keep asyncio from logging that nobody has retrieved the error with which a future ends."""
    future.add_done_callback(lambda ended: ended.cancelled() or ended.exception())


def mute_shield(task: Task) -> None:
    """Keep `asyncio.shield` from logging the error with which an unwound task ends."""
    if (log := getattr(asyncio.tasks, "_log_on_exception", None)) is not None:
        task.remove_done_callback(log)
