"""Batches of a function in a thread of its own.

A job's timeout or cancel raises in that job's thread, at any instruction. So no caller runs a batch for others, and
callers use only locks and queues that are written in C, which such an exception can't leave half changed.
"""

from __future__ import annotations

import queue
import threading
import time
from contextlib import nullcontext, suppress
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.aio import AsyncRunner
from callboard.backends.executors.runs.django_db import django_connections
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.backends.threads import started
from callboard.core.execution.batching import BatchQueue, Request, result_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.backends.batching.function import BatchFunction

_INTERRUPT_CHECK_S: Final = 0.1
"""A thread that waits for a lock notices a timeout or cancel only when it wakes. An answer wakes it at once."""
_STOP_CHECK_S: Final = 0.01


class ThreadBatcher:
    """The batches of one function, for callers in any thread or event loop.

    Attributes:
        keeps_thread: The thread stays while it is idle, with the connections and native thread pools that it has.
    """

    def __init__(self, function: BatchFunction) -> None:
        self.keeps_thread = False
        self._function = function
        self._queue = BatchQueue(function.options)
        self._lock = threading.Lock()
        self._call_lock = threading.Lock()  # held while the function runs
        self._wakeups: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self._target = Target()
        self._runner = AsyncRunner()

    @property
    def is_idle(self) -> bool:
        """True if no request waits or runs."""
        return self._queue.is_idle

    def call_alone(self, item: Any) -> Any:
        """Run a batch of one item in the caller's thread."""
        with self._call_lock:
            (outcome,) = Context().run(self._function.call, [item])
        return result_of(outcome)

    def call(self, item: Any) -> Any:
        """Return an item's result, or raise its exception."""
        answered = threading.Lock()
        answered.acquire()
        request = Request(item, time.monotonic(), answered.release)
        try:
            self._submit(request)
            while not answered.acquire(timeout=_INTERRUPT_CHECK_S):
                pass
        except BaseException:
            for pause_s in self._withdraw(request):
                time.sleep(pause_s)
            raise
        return result_of(request.outcome)

    async def acall(self, item: Any) -> Any:
        """Do as `call` without blocking the event loop."""
        import asyncio  # noqa: PLC0415 - costs 40 ms, and an async caller has loaded it

        from callboard.backends.batching.loop_batcher import wake  # noqa: PLC0415 - as above

        loop = asyncio.get_running_loop()
        answered = loop.create_future()

        def notify() -> None:
            with suppress(RuntimeError):  # the loop is closed, so nobody waits
                loop.call_soon_threadsafe(wake, answered)

        request = Request(item, time.monotonic(), notify)
        try:
            self._submit(request)
            await answered
        except (Exception, asyncio.CancelledError):
            for pause_s in self._withdraw(request):
                await asyncio.sleep(pause_s)
            raise
        return result_of(request.outcome)

    def _submit(self, request: Request) -> None:
        with self._lock:
            if self._thread is None:
                # The empty context keeps the thread from inheriting the caller's job.
                self._thread = Context().run(started, self._serve, "callboard-batch")
            if self._queue.add(request):
                self._wakeups.put(None)

    def _withdraw(self, request: Request) -> Iterator[float]:
        """Stop waiting, and yield the pauses that the caller must make before it goes on.

        The last caller of a batch stops it and stays until it has ended. If native code hangs, the node then sees a
        job that can't be stopped, and replaces the process. Otherwise all later batches would wait for ever.
        """
        with self._lock:
            abandoned = self._queue.withdraw(request)
            self._wakeups.put(None)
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

    def _serve(self) -> None:
        runner = AsyncRunner()
        with self._lock:
            if self._thread is not threading.current_thread():  # its starter was interrupted
                return
            self._runner = runner
        while batch := self._next_batch():
            with self._call_lock:
                outcomes = self._run(batch)
            with self._lock:
                self._queue.finish(outcomes)
            del batch, outcomes  # they may be large, and the next batch far off
        runner.close()

    def _next_batch(self) -> Sequence[Request]:
        """Wait until a batch is due. Return none if the thread should end."""
        while True:
            with self._lock:
                while not self._wakeups.empty():
                    self._wakeups.get()
                now_s = time.monotonic()
                if batch := self._queue.take(now_s):
                    return batch
                delay_s = self._queue.delay_s(now_s)
                if delay_s is None and not self.keeps_thread:
                    self._thread = None
                    return ()
            with suppress(queue.Empty):
                self._wakeups.get(timeout=delay_s)

    def _run(self, batch: Sequence[Request]) -> Any:
        """Return the outcome of each item, or what the function has raised."""
        items = [request.item for request in batch]
        try:
            if self._function.is_async:
                return self._runner.run(self._function.acall(items), Context())
            with django_connections(None) if self.keeps_thread else nullcontext():
                try:
                    self._target.arm(id(batch))
                    return Context().run(self._function.call, items)
                finally:
                    self._target.disarm()
        except BaseException as error:  # noqa: BLE001 - the callers raise it
            self._target.disarm()  # the interrupt may have struck within the first one
            return error
