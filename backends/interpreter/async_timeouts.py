"""The timeouts that a job sets with asyncio or AnyIO. One around a step or a wait has to outlast the run."""

from __future__ import annotations

import functools
import sys
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.backends.durable.run_state import current_step
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.interpreter.imported import imported
from callboard.backends.interpreter.patches import install
from callboard.core.job import job_here

if TYPE_CHECKING:
    from asyncio import Task
    from collections.abc import Callable, Sequence

    from callboard.core.context import JobContext

_ANYIO: Final = "CancelScope._timeout"
_CALLBACKS: Final = frozenset(
    {
        "Timeout._on_timeout",
        "_release_waiter",
        "as_completed.<locals>._on_timeout",
        "_AsCompletedIterator._handle_timeout",
        _ANYIO,
    }
)

main_task: ContextVar[Task[Any] | None] = ContextVar("callboard_main_task", default=None)
"""The task that awaits the job's function."""


class Timeout:
    """A timer of `asyncio.timeout`, `wait_for`, `wait` or `as_completed`.

    Attributes:
        key: Its name in the job's history; empty until it is seen around a step or a wait.
        names: The steps and waits that it was seen around.
        is_named: Its key is final.
        until_ms: Its stored deadline.
    """

    def __init__(self, owner: Timeouts, callback: Any, args: Sequence[Any], due_s: float) -> None:
        """Bind the timeout to the task that it limits. `due_s` is a time on the loop's clock."""
        self._owner, self._callback, self._args = owner, callback, args
        self.due_s = due_s
        scope = self._scope = getattr(callback, "__self__", None)  # anybody may reschedule it
        self.task: Task[Any] | None = (
            getattr(scope, "_task", None) or getattr(scope, "_host_task", None) or sys.modules["asyncio"].current_task()
        )
        self.handle: Any = None
        self.key = ""
        self.names: set[str] = set()
        self.until_ms: int | None = None
        self.is_named = self.expired = self.fired = False

    @property
    def is_over(self) -> bool:
        """True if it has fired, or its block has ended."""
        return self.fired or self.handle.cancelled()

    @property
    def extends_stored(self) -> bool:
        """True if the job has set it by rescheduling a timeout with a stored deadline."""
        return self._scope in self._owner.resumed

    def resume(self, due_s: float) -> None:
        """Have `when()` or `deadline` give the stored deadline, so that the job can extend it."""
        scope: Any = self._scope
        loop = sys.modules["asyncio"].get_running_loop()
        if self._callback.__qualname__ == _ANYIO:  # it would fire at once for a time that has passed
            scope._deadline = max(due_s, loop.time())  # noqa: SLF001 - the public setter begins another timeout
        elif hasattr(scope, "reschedule"):
            vars(scope).update(_when=due_s, reschedule=functools.partial(_reschedule, scope, loop))
        else:
            return
        self._owner.resumed.add(scope)

    def expire(self) -> None:
        """Fire now, unless the job's scheduler decides when."""
        self.expired = True
        if self.task is None or self not in self._owner.all or not self._owner.notify():
            self.fire()

    def fire(self) -> None:
        """Run the timer's original callback."""
        self.fired, self._owner.last_fired = True, self.key
        self.handle.cancel()
        if self._callback.__qualname__ == _ANYIO:  # it checks the clock itself
            scope = self._callback.__self__
            scope.deadline = min(scope.deadline, sys.modules["asyncio"].get_running_loop().time())
        else:
            self._callback(*self._args)


def _reschedule(scope: Any, loop: Any, when: float | None) -> None:
    """Use a timer even for a time that has passed: an event may have come before it, and the scheduler decides."""
    scope.__class__.reschedule(scope, None)
    if when is not None:
        vars(scope).update(_when=when, _timeout_handler=loop.call_at(when, scope._on_timeout))  # noqa: SLF001 - as asyncio


class Timeouts:
    """The timeouts of one run, and each event loop's scheduler that listens for them."""

    def __init__(self) -> None:
        self.all: list[Timeout] = []
        self.listeners: dict[object, Callable[[], None]] = {}
        self.resumed: set[object] = set()
        self.last_fired = ""  # its key, if it has one
        self._tidy_at = 0

    def add(self, timeout: Timeout) -> None:
        """Add a timeout, and occasionally drop those that are over."""
        if len(self.all) > self._tidy_at:
            self.all = [one for one in self.all if one.key or not one.is_over]
            self._tidy_at = 2 * len(self.all)
        self.all.append(timeout)
        self.notify()

    def notify(self) -> bool:
        """Wake the scheduler of the running loop. Return False if there is none."""
        if (listener := self.listeners.get(sys.modules["asyncio"].get_running_loop())) is not None:
            listener()
        return listener is not None


def timeouts_of(context: JobContext) -> Timeouts:
    """Return the timeouts of a run."""
    parts = run_parts(context)
    return cast("Timeouts", parts.timeouts or vars(parts).setdefault("timeouts", Timeouts()))


def follow_timeouts() -> Task[Any] | None:
    """Have event loops report the timeouts of jobs from now on, and return the current task."""
    asyncio = imported("asyncio")
    if asyncio is None:
        return None
    loop = asyncio._get_running_loop()  # noqa: SLF001 - the public one raises
    if loop is None or isinstance(loop, asyncio.BaseEventLoop):  # whose call_later goes through call_at
        install("asyncio:BaseEventLoop", _reporting, owner=asyncio.BaseEventLoop)
    else:
        install("uvloop:Loop", _reporting, "call_at", owner=loop.__class__)
        install("uvloop:Loop", functools.partial(_reporting, relative=True), "call_later", owner=loop.__class__)
    task: Task[Any] | None = None if loop is None else asyncio.current_task(loop)
    return task


def _reporting(schedule: Callable[..., Any], *, relative: bool = False) -> Callable[..., Any]:
    @functools.wraps(schedule)
    def schedule_for_job(loop: Any, *args: Any, **options: Any) -> Any:
        when, callback, *rest = args if args[1:] else (0.0, None)
        is_timeout = getattr(callback, "__qualname__", "") in _CALLBACKS
        if not is_timeout or not loop.is_running() or current_step.get() is not None or (job := job_here()) is None:
            return schedule(loop, *args, **options)
        owner = timeouts_of(job)
        timeout = Timeout(owner, callback, rest, when + loop.time() * relative)
        timeout.handle = schedule(loop, when, timeout.expire, **options)
        owner.add(timeout)
        return timeout.handle

    return schedule_for_job
