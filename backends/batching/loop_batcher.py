"""Batches of an async function in its callers' event loop, to which clients and connections are often bound."""

from __future__ import annotations

import asyncio
from contextvars import Context
from typing import TYPE_CHECKING, Any

from callboard.backends.batching.function import released
from callboard.backends.batching.stops import give_up, next_check_s
from callboard.backends.executors.runs.batch_host import batch_host
from callboard.core.errors import QueueError
from callboard.core.execution.batching import BatchQueue, Request

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.batching.function import BatchFunction
    from callboard.core.execution.batch_timeouts import Caller


def wake(answered: asyncio.Future[None]) -> None:
    """Wake an async caller, unless it has been cancelled."""
    if not answered.done():
        answered.set_result(None)


class LoopBatcher:
    """The batches of one function in the running loop. Each has its own task, so a caller's cancel spares it."""

    def __init__(self, function: BatchFunction, on_idle: Callable[[], object]) -> None:
        self._function = function
        self._on_idle = on_idle
        self._queue = BatchQueue(function.options)
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[Any] | None = None
        self._timer: asyncio.Handle | None = None

    @property
    def is_abandoned(self) -> bool:
        """True while a batch runs that no caller waits for."""
        return self._queue.is_abandoned

    async def acall(self, item: Any, caller: Caller | None) -> Any:
        """Return an item's result, or raise its exception."""
        answered = self._loop.create_future()
        request = Request(item, self._loop.time(), lambda: wake(answered), caller)
        if self._queue.add(request):
            self._schedule()
        try:
            await answered
        except asyncio.CancelledError:
            await self._withdraw(request)
            raise
        return request.result()

    async def _withdraw(self, request: Request) -> None:
        """Stop waiting. The last caller of a batch cancels it; see `ThreadBatcher._withdraw`."""
        if self._queue.is_idle:  # the answer has crossed the cancel
            return
        if not self._queue.withdraw(request, self._loop.time()) or self._task is None:
            self._schedule()
            return
        self._task.cancel()
        if batch_host.replace_process is None:
            await asyncio.wait([self._task])
        else:
            name = self._function.options.name
            timer = self._loop.call_later(batch_host.kill_grace_s, give_up, self._queue, name, context=Context())
            self._task.add_done_callback(lambda _: timer.cancel())

    def _schedule(self) -> None:
        """Set the timer of the next batch. Even without a delay, the tasks that are ready add their items first."""
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            return
        delay_s = next_check_s(self._queue, self._loop.time())
        if delay_s is None:
            self._on_idle()
        else:
            self._timer = self._loop.call_later(delay_s, self._start_batch, context=Context())

    def _start_batch(self) -> None:
        if batch := self._queue.take(self._loop.time()):
            call = self._function.acall(batch)
            self._task = self._loop.create_task(call, name="callboard-batch", context=Context())
            self._task.add_done_callback(self._finish_batch)
        self._schedule()

    def _finish_batch(self, task: asyncio.Task[Any]) -> None:
        self._task = None
        if task.cancelled():  # a CancelledError would tell the remaining callers that they were cancelled
            self._queue.finish(
                QueueError(f"the call of {self._function.options.name} was cancelled"), self._loop.time()
            )
        else:
            self._queue.finish(released(task.exception() or task.result()), self._loop.time())
        self._start_batch()
