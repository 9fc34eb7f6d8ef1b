"""Calls from asyncio code to the thread that has its Django connections."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING

from asgiref.sync import AsyncToSync, SyncToAsync, sync_to_async

from callboard.django.databases import connections

if TYPE_CHECKING:
    from collections.abc import Callable, Generator


async def on_djangos_thread[**P, T](call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function as `sync_to_async` does.

    If synchronous code has started this loop, as with `asyncio.run` in a view, that thread is the current one.
    `sync_to_async` would then wait for it for ever, or miss its transaction.
    """
    is_serving = _serves_sync_calls()
    with _outside_loop():
        if is_serving or any(one.in_atomic_block for one in connections.all(initialized_only=True)):
            return call(*args, **kwargs)
    return await sync_to_async(call)(*args, **kwargs)


def _serves_sync_calls() -> bool:
    """Return True if asgiref runs synchronous code on this thread. It has no public test for that."""
    if (executor := getattr(AsyncToSync.executors, "current", None)) is not None:
        return executor._work_thread is threading.current_thread()  # noqa: SLF001 - see above
    return hasattr(SyncToAsync.threadlocal, "main_event_loop")


@contextmanager
def _outside_loop() -> Generator[None]:
    """Hide the running loop, since Django hides the thread's connections from it."""
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)  # noqa: SLF001 - asyncio exports it
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)  # noqa: SLF001 - as above
