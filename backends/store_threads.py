"""Thread pools for store calls made from asyncio.

asyncio's default executor is small, and the program needs it for DNS lookups. Here a few threads do the work while the
store responds. If no call has finished for a second, more are added, so that calls to a hung store time out
concurrently rather than one after another.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections import deque
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.handoff import PerStore
from callboard.backends.locks import new_lock
from callboard.backends.thread_pools import ThreadPoolExecutor
from callboard.backends.threads import started
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable


FEW: Final = 8
"""The normal number of threads, equal to a store's number of connections."""
FOR_PUSHES: Final = 32
"""The number of threads for pushes that hold one while they wait for a shared write."""
MORE: Final = 56
STALL_S: Final = 1.0
"""Seconds without a finished call after which more threads are added."""
PATIENCE_S: Final = 9.0
"""A call that has been queued this long fails, if the store has answered no call meanwhile.

It is less than a store's longest timeout, as a call started after its predecessors timed out would take as long again.
"""


class _Call(NamedTuple):
    """A queued call and its future."""

    operation: Callable[[], Any]
    outcome: Future[Any]
    asked_s: float


def _submit(pool: ThreadPoolExecutor, work: Callable[[], None]) -> None:
    """Have a thread call `work` at least once. Raises RuntimeError if none can be started.

    Python shuts all pools down when the main thread ends, though other threads and `atexit` handlers still run.
    """
    try:
        pool.submit(work)
    except RuntimeError:
        started(work, "callboard-store-late")


def _do_once(calls: list[_Call]) -> None:
    """Run the list's one call, unless it is cancelled or another thread has taken it."""
    try:
        call = calls.pop()
    except IndexError:
        return
    if call.outcome.set_running_or_notify_cancel():
        try:
            call.outcome.set_result(call.operation())
        except BaseException as error:  # noqa: BLE001 - it is raised where the call is awaited
            call.outcome.set_exception(error)
            del call  # break the reference cycle through the error's traceback


class StoreThreads:
    """One store's threads, for any number of event loops. They end with this object, and restart after a fork."""

    def __init__(self, name: str, threads: int | None = None) -> None:
        """Create the pools without starting threads. `name` is the store's, for messages."""
        self._name, self._threads = name, threads or FEW
        self._begin()
        renew_in_children(self)

    def _begin(self) -> None:
        self._few = ThreadPoolExecutor(self._threads, "callboard-store")
        self._more = ThreadPoolExecutor(MORE + 1, "callboard-store-more")  # one watches
        self._unqueued = ThreadPoolExecutor(sys.maxsize, "callboard-store-caller")
        self._waiting: deque[_Call] = deque()
        self._running = 0
        self._lock = new_lock()
        self._watched = False
        self._none_waits = threading.Event()
        self._ended_s = self._answered_s = time.monotonic()

    def after_fork(self) -> None:
        """Replace the parent's pools in a forked child."""
        self._begin()

    async def run[T](self, operation: Callable[[], T]) -> T:
        """Call a function in a thread with the caller's context variables, and return or raise its outcome.

        A call cancelled while queued never runs. One that has started continues.

        Raises:
            StoreUnavailable: The call never started, because the store is not responding.
        """
        notice_fork()
        call = _Call(partial(copy_context().run, operation), Future(), time.monotonic())
        self._waiting.append(call)
        try:
            _submit(self._few, self._do_next)
        except RuntimeError:  # out of threads, or in an `atexit` handler
            self._do_next()
        if not self._watched and len(self._waiting) + self._running > self._threads:
            with suppress(RuntimeError):  # likewise; no more threads could be added
                self._begin_watch()
        outcome: T = await asyncio.wrap_future(call.outcome)
        return outcome

    async def run_unqueued[T](self, operation: Callable[[], T]) -> T:
        """Do as `run` for a call within a caller's transaction, whose locks all the other threads may be waiting for.

        These threads are no more than the caller's connections.
        """
        notice_fork()
        call = _Call(partial(copy_context().run, operation), Future(), time.monotonic())
        try:
            _submit(self._unqueued, partial(_do_once, [call]))
        except RuntimeError:  # it needs a thread, since it waits for this loop
            if call.outcome.cancel():
                raise
        outcome: T = await asyncio.wrap_future(call.outcome)
        return outcome

    def _begin_watch(self) -> None:
        with self._lock:
            if self._watched:
                return
            self._watched = True
        self._more.submit(self._watch)

    def _watch(self) -> None:
        """Add threads whenever calls stall, until the queue is empty."""
        while True:
            self._none_waits.wait(STALL_S)
            with self._lock:
                self._none_waits.clear()
                if not self._waiting:
                    self._watched = False
                    return
            if time.monotonic() - self._ended_s >= STALL_S:
                for _ in range(min(len(self._waiting), MORE)):
                    self._more.submit(self._do_next)

    def _do_next(self) -> None:
        """Run the oldest queued call, if any."""
        try:
            call = self._waiting.popleft()
        except IndexError:
            return
        if self._watched and not self._waiting:
            self._none_waits.set()
        if not call.outcome.set_running_or_notify_cancel():
            return
        if time.monotonic() - max(call.asked_s, self._answered_s) > PATIENCE_S:
            call.outcome.set_exception(
                StoreUnavailable(
                    f"job store ({self._name}): it has answered nobody for {PATIENCE_S:g} s, and others wait for it; "
                    "nothing was sent"
                )
            )
            return
        self._count(1)
        try:
            outcome = call.operation()
        except BaseException as error:  # noqa: BLE001 - it is raised where the call is awaited
            self._count(-1, answered=not isinstance(error, StoreUnavailable))
            call.outcome.set_exception(error)
            del call  # break the reference cycle through the error's traceback
        else:
            self._count(-1, answered=True)
            call.outcome.set_result(outcome)

    def _count(self, more: int, *, answered: bool = False) -> None:
        with self._lock:
            self._running += more
            if more < 0:
                self._ended_s = time.monotonic()
            if answered:
                self._answered_s = time.monotonic()


threads_of: Final = PerStore(lambda store: StoreThreads(store.characteristics.name))
"""The store's threads, which all queues on it share."""
push_threads_of: Final = PerStore(lambda store: StoreThreads(store.characteristics.name, FOR_PUSHES))
