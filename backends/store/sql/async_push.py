"""Transactional enqueue from asyncio, on the caller's async connection.

A push may take several statements, with synchronous code that may block between them. Like every `apush` it runs in a
thread, and submits each statement to the event loop. The loop is never blocked, and no driver is patched.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any

from callboard.core.errors import InvalidArgument

from .caller_transaction import LoopConnection, bind_arguments, loop_driver

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from callboard.backends.store_threads import StoreThreads


async def within[T](given: object, operation: Callable[[LoopConnection], T], threads: StoreThreads) -> T:
    """Call `operation` in a thread, within the transaction of the caller's connection.

    Args:
        given: A SQLAlchemy AsyncSession or AsyncConnection, or an asyncio driver's connection.
        operation: Called with the driver's connection.
        threads: The store's thread pool.

    Raises:
        InvalidArgument: `given` is not an async connection.
    """
    raw, alchemy = await _unwrap(given)
    if not (driver := loop_driver(raw)):
        raise InvalidArgument(
            f"{type(given).__module__}.{type(given).__qualname__} is not an async connection: push(connection=) "
            "must be called in the thread of its transaction, not from apush; apush takes SQLAlchemy's AsyncSession or "
            "AsyncConnection, or an asyncio driver's connection"
        )
    loop = _Loop()
    connection = LoopConnection(raw, driver, loop.wait, alchemy)
    pushing = asyncio.ensure_future(threads.run_unqueued(lambda: operation(connection)))
    try:
        return await asyncio.shield(pushing)
    except asyncio.CancelledError:
        loop.cancel()
        while not pushing.done():  # the caller rolls back next, so the thread must be done with the connection
            with suppress(asyncio.CancelledError):  # anyio cancels each further await; the first is raised below
                await asyncio.wait([pushing])
        if not pushing.cancelled():
            pushing.exception()  # mark the exception as retrieved
        raise


class _Loop:
    """A handle on the running event loop for another thread. All methods but `wait` run in the loop's thread."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._running: asyncio.Task[Any] | None = None
        self._cancelled = False

    def wait[T](self, operation: Callable[[], Awaitable[T]]) -> T:
        """Run `operation` on the loop and wait for its result."""
        return asyncio.run_coroutine_threadsafe(self._run(operation), self._loop).result()

    async def _run[T](self, operation: Callable[[], Awaitable[T]]) -> T:
        if self._cancelled:
            self._cancelled = False  # only once, because the rollback still has to run
            raise asyncio.CancelledError
        self._running = asyncio.current_task()
        try:
            return await operation()
        finally:
            self._running = None

    def cancel(self) -> None:
        """Cancel the running statement, or else the next one."""
        if self._running is None:
            self._cancelled = True
        else:
            self._running.cancel()


async def _unwrap(given: Any) -> tuple[object, object]:
    """Return the driver's connection, and SQLAlchemy's or None. Begin its transaction, so that its commit counts."""
    if not hasattr(type(given), "get_raw_connection") and iscoroutinefunction(getattr(type(given), "connection", None)):
        session = given if hasattr(given, "sync_session") else given()  # an AsyncSession, or a scoped one
        given = await session.connection(bind_arguments=bind_arguments(session.sync_session))
    if not hasattr(type(given), "get_raw_connection"):
        return given, None
    raw = (await given.get_raw_connection()).driver_connection
    if not (given.in_transaction() and _needs_no_begin(raw)):
        await given.exec_driver_sql("SELECT 1")  # some drivers begin only with the first statement
    return raw, given.sync_connection


def _needs_no_begin(raw: Any) -> bool:
    """Return True if the driver is known to be in a transaction, or to begin one by itself."""
    driver = loop_driver(raw)
    return driver == "psycopg" or (driver == "asyncpg" and bool(raw.is_in_transaction()))
