"""Batches of a function in a thread of its own.

A job's timeout or cancel raises in that job's thread, at any instruction. So no caller runs a batch for others, and
callers use only locks and queues that are written in C, which such an exception can't leave half changed.
"""

from __future__ import annotations

import queue
import threading
import time
import weakref
from contextlib import nullcontext, suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.batching.function import released
from callboard.backends.batching.stops import give_up, next_check_s
from callboard.backends.executors.runs.aio import AsyncRunner
from callboard.backends.executors.runs.batch_host import batch_host
from callboard.backends.executors.runs.django_db import django_connections
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.backends.locks import new_lock
from callboard.backends.threads import started
from callboard.core.errors import TimeLimitExceeded
from callboard.core.execution.batching import BatchQueue, Request

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.backends.batching.function import BatchFunction
    from callboard.core.execution.batch_timeouts import Caller

_INTERRUPT_CHECK_S: Final = 0.1
"""A thread that waits for a lock notices a timeout or cancel only when it wakes. An answer wakes it at once."""
_STOP_CHECK_S: Final = 0.01
_IDLE_S: Final = 3_600.0
_OVERDUE_CHECKS: Final = 10


class ThreadBatcher:
    """The batches of one function, for callers in any thread or event loop.

    Attributes:
        keeps_thread: The thread stays while it is idle, with the connections and native thread pools that it has.
    """

    def __init__(self, function: BatchFunction) -> None:
        self.keeps_thread = False
        self._function = function
        self._queue = BatchQueue(function.options)
        self._lock = new_lock()
        self._call_lock = new_lock()  # held while the function runs
        self._wakeups: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self._target = Target()
        self._runner = AsyncRunner()

    @property
    def is_idle(self) -> bool:
        """True if no request waits or runs."""
        return self._queue.is_idle

    @property
    def is_abandoned(self) -> bool:
        """True while a batch runs that no caller waits for."""
        return self._queue.is_abandoned

    def call_alone(self, item: Any) -> Any:
        """Run a batch of one item in the caller's thread."""
        request = Request(item, 0.0, lambda: None)
        with self._call_lock:
            (request.outcome,) = Context().run(self._function.call, [request])
        return request.result()

    def call(self, item: Any, caller: Caller | None, is_overdue: Callable[[], bool]) -> Any:
        """Return an item's result, or raise its exception. Raises TimeLimitExceeded once `is_overdue` says so."""
        answered = threading.Lock()
        answered.acquire()
        request = Request(item, time.monotonic(), answered.release, caller)
        try:
            self._submit(request)
            _wait(answered, is_overdue)
        except BaseException:
            for pause_s in self._withdraw(request):
                time.sleep(pause_s)
            raise
        return request.result()

    async def acall(self, item: Any, caller: Caller | None) -> Any:
        """Do as `call` without blocking the event loop."""
        import asyncio  # noqa: PLC0415 - costs 40 ms, and an async caller has loaded it

        from callboard.backends.batching.loop_batcher import wake  # noqa: PLC0415 - as above

        loop = asyncio.get_running_loop()
        answered = loop.create_future()

        def notify() -> None:
            with suppress(RuntimeError):  # the loop is closed, so nobody waits
                loop.call_soon_threadsafe(wake, answered)

        request = Request(item, time.monotonic(), notify, caller)
        try:
            self._submit(request)
            await answered
        except Exception, asyncio.CancelledError:
            for pause_s in self._withdraw(request):
                await asyncio.sleep(pause_s)
            raise
        return request.result()

    def _submit(self, request: Request) -> None:
        with self._lock:
            if self._thread is None:
                wakeups = self._wakeups
                serve = partial(_serve, weakref.ref(self, lambda _: wakeups.put(None)), wakeups)
                # The empty context keeps the thread from inheriting the caller's job.
                self._thread = Context().run(started, serve, "callboard-batch")
            if self._queue.add(request):
                self._wakeups.put(None)

    def _withdraw(self, request: Request) -> Iterator[float]:
        """Stop waiting, and yield the pauses that the caller must make before it goes on.

        The last caller of a batch stops it, and stays until it has ended, as in a call of its own. Where jobs share
        the process, it may not be at fault, so another thread does that.
        """
        with self._lock:
            abandoned = self._queue.withdraw(request, time.monotonic())
            self._wakeups.put(None)
        if batch_host.replace_process is None:
            yield from self._stop(abandoned)
        elif abandoned:
            Context().run(started, partial(self._stop_or_give_up, abandoned), "callboard-batch-stop")

    def _stop_or_give_up(self, abandoned: Sequence[Request]) -> None:
        deadline_s = time.monotonic() + batch_host.kill_grace_s
        for pause_s in self._stop(abandoned):
            time.sleep(pause_s)
            with self._lock:
                if self._queue.running is abandoned and time.monotonic() > deadline_s:
                    give_up(self._queue, self._function.options.name)
                    return

    def _stop(self, abandoned: Sequence[Request]) -> Iterator[float]:
        """Interrupt a batch, and yield pauses until it has ended."""
        is_stopping = False
        while abandoned:
            with self._lock:
                if self._queue.running is not abandoned:
                    return
                is_stopping = is_stopping or self._interrupt(abandoned)
            yield _STOP_CHECK_S

    def _interrupt(self, batch: Sequence[Request]) -> bool:
        """Stop the running batch. Return False if the function has not begun yet."""
        if self._function.is_async:
            return self._runner.cancel("no caller waits for this batch any more")
        return self._target.interrupt(id(batch))

    def run_next(self, runner: AsyncRunner) -> float | None:
        """Run a batch if one is due. Return the time that the thread may then sleep, or None if it should end."""
        with self._lock:
            if self._thread is not threading.current_thread():  # its starter was interrupted
                return None
            self._runner = runner
            while not self._wakeups.empty():
                self._wakeups.get()
            now_s = time.monotonic()
            batch = self._queue.take(now_s)
            if not batch:
                delay_s = next_check_s(self._queue, now_s)
                if delay_s is None and not self.keeps_thread:
                    self._thread = None
                    return None
                return _IDLE_S if delay_s is None else delay_s
        with self._call_lock:
            outcomes = released(self._run(batch))
        with self._lock:
            self._queue.finish(outcomes, time.monotonic())
        del batch, outcomes  # an error's traceback keeps this frame
        return 0.0

    def _run(self, batch: Sequence[Request]) -> Any:
        """Return the outcome of each item, or what the function has raised."""
        try:
            if self._function.is_async:
                return self._runner.run(self._function.acall(batch), Context())
            with django_connections(None) if self.keeps_thread else nullcontext():
                try:
                    self._target.arm(id(batch))
                    return Context().run(self._function.call, batch)
                finally:
                    self._target.disarm()
        except BaseException as error:  # noqa: BLE001 - the callers raise it
            self._target.disarm()  # the interrupt may have struck within the first one
            return error


def _serve(reference: weakref.ref[ThreadBatcher], wakeups: queue.SimpleQueue[None]) -> None:
    """Run a function's batches. While it sleeps, the thread does not keep the function and its model alive."""
    runner = AsyncRunner()
    while (batcher := reference()) is not None and (delay_s := batcher.run_next(runner)) is not None:
        del batcher
        with suppress(queue.Empty):
            wakeups.get(timeout=delay_s)
    runner.close()


def _wait(answered: threading.Lock, is_overdue: Callable[[], bool]) -> None:
    """Wait for an answer. No timeout reaches a thread that a job has started, so that leaves a little later."""
    overdue_checks = 0
    while not answered.acquire(timeout=_INTERRUPT_CHECK_S):
        overdue_checks += is_overdue()
        if overdue_checks > _OVERDUE_CHECKS:
            raise TimeLimitExceeded
