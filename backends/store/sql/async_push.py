"""A push from asyncio that joins the transaction of an async connection.

It takes several statements, and between them plain code that may wait. So it runs in a thread, as every `apush` does,
and has the loop run each statement: the loop is never held up, and no driver is patched.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any, TypeVar

from callboard.core.errors import InvalidArgument

from .caller_transaction import LoopConnection, loop_driver

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from callboard.backends.store_threads import StoreThreads

T = TypeVar("T")


async def within(given: object, act: Callable[[LoopConnection], T], threads: StoreThreads) -> T:
    """Do this in a thread, within the transaction that the caller's connection is in.

    Args:
        given: an AsyncSession or AsyncConnection of SQLAlchemy's, or the connection of an asyncio driver.
        act: is given the driver's connection.
        threads: of the store.

    Raises:
        InvalidArgument: Raised when it is neither.
    """
    raw = await _raw_of(given)
    if not (driver := loop_driver(raw)):
        raise InvalidArgument(
            f"{type(given).__module__}.{type(given).__qualname__} is no connection of asyncio's: push(connection=) "
            "goes on in the thread whose transaction it is, not from apush; apush takes SQLAlchemy's AsyncSession or "
            "AsyncConnection, or an asyncio driver's connection")
    loop = _Loop()
    pushing = asyncio.ensure_future(threads.run(lambda: act(LoopConnection(raw, driver, loop.wait))))
    try:
        return await asyncio.shield(pushing)
    except asyncio.CancelledError:
        loop.cancel()
        while not pushing.done():  # the caller rolls back next: nobody else may be at its connection then
            with suppress(asyncio.CancelledError):  # anyio cancels each further await; the first is raised below
                await asyncio.wait([pushing])
        if not pushing.cancelled():
            pushing.exception()  # seen: it is of no interest any more
        raise


class _Loop:
    """The loop that runs here, for another thread. All but `wait` happens in the loop's own."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._running: asyncio.Task[Any] | None = None
        self._cancelled = False

    def wait(self, act: Callable[[], Awaitable[T]]) -> T:
        """Have it do this, and wait for it."""
        return asyncio.run_coroutine_threadsafe(self._run(act), self._loop).result()

    async def _run(self, act: Callable[[], Awaitable[T]]) -> T:
        if self._cancelled:
            self._cancelled = False  # only once: what was done is still to be undone
            raise asyncio.CancelledError
        self._running = asyncio.current_task()
        try:
            return await act()
        finally:
            self._running = None

    def cancel(self) -> None:
        """End the statement that runs, else the next one."""
        if self._running is None:
            self._cancelled = True
        else:
            self._running.cancel()


async def _raw_of(given: Any) -> object:
    """The driver's connection. Where it is SQLAlchemy's, its transaction has begun by then: so its commit commits."""
    if not hasattr(type(given), "get_raw_connection") and iscoroutinefunction(
            getattr(type(given), "connection", None)):
        given = await given.connection()  # of an AsyncSession
    if not hasattr(type(given), "get_raw_connection"):
        return given
    await given.exec_driver_sql("SELECT 1")  # some of its drivers begin with the first statement
    return (await given.get_raw_connection()).driver_connection
