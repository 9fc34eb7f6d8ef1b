"""Store calls that the jobs of one event loop make together, with one trip to a thread and to the node for all."""

from __future__ import annotations

import asyncio
import logging
import threading
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.run_state import RunState, store_threads
from callboard.backends.durable.step_history import write_together
from callboard.core.errors import in_words

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from concurrent.futures import Executor

_LOG: Final = logging.getLogger(__name__)
BATCH_MAX: Final = 64
STALL_S: Final = 0.25
"""The longest wait for the batch before, which may wait for a lock."""
_local: Final = threading.local()


async def try_batched[T](operation: Callable[[Sequence[T]], None], item: T) -> None:
    """Have a thread call `operation` with this item and those of other jobs. A cancel does not withdraw the item.

    The caller then does alone whatever is left undone, and so gets only its own errors. Outside a worker process,
    where the store depends on the caller's context, that is everything.
    """
    if (threads := store_threads()) is None:
        return
    loop = asyncio.get_running_loop()
    batcher: _Batcher | None = vars(_local).get(operation.__qualname__)
    if batcher is None or batcher.loop is not loop:
        batcher = vars(_local)[operation.__qualname__] = _Batcher(loop, threads, operation)
    await batcher.submit(item)


async def write_history(state: RunState) -> None:
    """Store the new entries of a run's history, together with those of other jobs if possible."""
    if state.history.is_dirty:
        await try_batched(write_together, state.history)
    if state.history.is_dirty:
        await state.with_retries_async(state.history.write)


class _Batcher:
    """The items of one operation. A batch has those of a turn of the loop, or all that came during the batch before."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, threads: Executor, operation: Callable[[Sequence[Any]], None]
    ) -> None:
        self.loop, self._threads, self._operation = loop, threads, operation
        self._context = Context()  # it works for no single job
        self._waiting: list[tuple[object, asyncio.Future[None]]] = []
        self._scheduled: asyncio.Handle | None = None
        self._running: asyncio.Future[None] | None = None

    def submit(self, item: object) -> asyncio.Future[None]:
        if self._scheduled is None:
            schedule = self.loop.call_soon if self._running is None else partial(self.loop.call_later, STALL_S)
            self._scheduled = schedule(self._start, context=self._context)
        future: asyncio.Future[None] = self.loop.create_future()
        self._waiting.append((item, future))
        return future

    def _start(self) -> None:
        waiting, self._waiting, self._scheduled = self._waiting, [], None
        for first in range(0, len(waiting), BATCH_MAX):
            items, futures = zip(*waiting[first : first + BATCH_MAX], strict=True)
            try:
                self._running = self.loop.run_in_executor(self._threads, self._operation, items)
            except RuntimeError as error:  # no thread can be started
                self._running = self.loop.create_future()
                self._running.set_exception(error)
            self._running.add_done_callback(partial(self._finish, futures), context=self._context)

    def _finish(self, futures: Sequence[asyncio.Future[None]], call: asyncio.Future[None]) -> None:
        for future in futures:
            if not future.done():
                future.set_result(None)
        if call is self._running:
            self._running = None
            if self._scheduled is not None:
                self._scheduled.cancel()
                self._start()
        if (error := call.exception()) is not None:
            _LOG.debug("a shared store call has failed, so each job makes its own: %s", in_words(error))
