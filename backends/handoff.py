"""Work that threads and asyncio tasks hand to a background thread.

A caller may be interrupted anywhere (see `interrupts.py`), so it takes no lock that others need.
"""

from __future__ import annotations

import math
import sys
import threading
import time
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.greenlets import has_green_sockets_only, yield_until
from callboard.backends.threads import started

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from collections.abc import Callable, Iterable

    from callboard.core.ports import JobStore

IDLE_S: Final = 0.5
_INTERRUPT_S: Final = 0.25
"""The longest single wait. A time limit can be raised in a thread only between waits."""


class ThreadWaiter:
    """A thread's wait for `wake`."""

    def __init__(self) -> None:
        self._asleep = threading.Lock()
        self._asleep.acquire()

    @property
    def is_woken(self) -> bool:
        """True if `wait` would return at once."""
        return not self._asleep.locked()

    def wake(self) -> None:
        """End the current or the next wait, from any thread."""
        with suppress(RuntimeError):  # it is woken already
            self._asleep.release()

    def wait(self, timeout_s: float = math.inf) -> bool:
        """Return True once woken, or False after the timeout."""
        timeout_s = yield_until(lambda: self.is_woken, timeout_s)
        end_s = time.monotonic() + timeout_s
        while not self._asleep.acquire(timeout=min(max(end_s - time.monotonic(), 0.0), _INTERRUPT_S)):
            if time.monotonic() >= end_s:
                return False
        return True


class TaskWaiter:
    """A task's wait for `wake`: it awaits `woken`."""

    def __init__(self, loop: AbstractEventLoop) -> None:
        self.woken = loop.create_future()

    def wake(self) -> None:
        """End the wait, from the loop's thread."""
        if not self.woken.done():
            self.woken.set_result(None)


Waiter = ThreadWaiter | TaskWaiter


def wake_all(waiters: Iterable[Waiter]) -> None:
    """Wake waiters from any thread, with one callback for each event loop."""
    by_loop: dict[AbstractEventLoop, list[TaskWaiter]] = {}
    for waiter in waiters:
        if isinstance(waiter, TaskWaiter):
            by_loop.setdefault(waiter.woken.get_loop(), []).append(waiter)
        else:
            waiter.wake()
    for loop, tasks in by_loop.items():
        with suppress(RuntimeError):  # the loop is closed, so nobody waits there
            loop.call_soon_threadsafe(_wake_tasks, tasks)


def _wake_tasks(waiters: Iterable[TaskWaiter]) -> None:
    for waiter in waiters:
        waiter.wake()


class OnDemandThread:
    """A thread that exists only while it has work."""

    def __init__(self, name: str, work: Callable[[], float | None]) -> None:
        """Start nothing. `work` returns the seconds until its next call, or None if only `wake` calls for one."""
        self._name, self._work = name, work
        self._waiter = ThreadWaiter()
        self._running = threading.Lock()

    def wake(self) -> bool:
        """Have `work` called soon. Return False if no thread can run, or use the store's connections."""
        if sys.is_finalizing() or has_green_sockets_only():
            return False
        self._waiter.wake()
        if not self._running.locked():
            try:
                Context().run(started, self._run, self._name)  # in a context of its own: it works for no single job
            except RuntimeError:
                return False
        return True

    def _run(self) -> None:
        while self._waiter.is_woken and self._running.acquire(blocking=False):  # a wake may precede the release
            try:
                pause_s: float | None = 0.0
                while self._waiter.wait(IDLE_S if pause_s is None else pause_s) or pause_s is not None:
                    pause_s = self._work()
            finally:
                self._running.release()


class PerStore[T]:
    """One object for each store, which it must not keep alive. A forked child gets new ones."""

    def __init__(self, create: Callable[[JobStore], T]) -> None:
        self._create = create
        self._objects: WeakKeyDictionary[JobStore, T] = WeakKeyDictionary()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Forget the parent's objects."""
        self._objects.clear()

    def __call__(self, store: JobStore) -> T:
        """Return the store's object."""
        notice_fork()
        found = self._objects.get(store)
        return self._objects.setdefault(store, self._create(store)) if found is None else found
