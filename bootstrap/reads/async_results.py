"""Awaiting job results. This is separate from `results.py` so that synchronous programs need not import asyncio."""

from __future__ import annotations

import asyncio
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from callboard.backends.store_threads import threads_of
from callboard.core.errors import StoreUnavailable
from callboard.reads.results import (
    POLL_S,
    AwaitedStep,
    Outage,
    check,
    deadline_of,
    ended_of,
    parts_of,
    returned_by,
    returned_by_each,
    too_late,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from datetime import timedelta

    from callboard.core.ports import JobStore, Subscription
    from callboard.core.records import JobRecord

T = TypeVar("T")


async def await_result(store: JobStore, job_id: str, timeout: float | timedelta | None,  # noqa: ASYNC109 - as in wait_result, for callers of both
                       step: AwaitedStep | None = None) -> Any:
    """Wait like `wait_result`, without blocking the event loop or a thread."""
    deadline_s = deadline_of(timeout)
    record = await _await_end(store, job_id, deadline_s, timeout, step)
    return await _with_retries(store, deadline_s, partial(returned_by, store, record)) if step is None else step.value


async def await_results(store: JobStore, job_ids: Iterable[str], timeout: float | timedelta | None, *,  # noqa: ASYNC109 - as above
                        return_exceptions: bool = False) -> list[Any]:
    """Wait like `wait_results`, without blocking the event loop or a thread."""
    deadline_s = deadline_of(timeout)
    results: list[Any] = []
    for part in parts_of(job_ids):
        while isinstance(found := await _with_retries(store, deadline_s, partial(ended_of, store, part)), str):
            await _await_end(store, found, deadline_s, timeout)
        results += await _with_retries(
            store, deadline_s, partial(returned_by_each, store, found, return_exceptions=return_exceptions))
    return results


async def _await_end(store: JobStore, job_id: str, deadline_s: float, timeout: object,  # noqa: ASYNC109 - as above
                     step: AwaitedStep | None = None) -> JobRecord:
    """Wait like `wait_end`."""
    loop, notified = asyncio.get_running_loop(), asyncio.Event()
    subscriptions: list[Subscription] = []
    over = threading.Event()

    def listen() -> None:
        subscriptions.append(store.listen(f"job-{job_id}", _into(loop, notified)))
        if over.is_set():  # cancelled meanwhile
            subscriptions[0].close()

    try:
        await threads_of(store).run(listen)
        while True:
            record, is_over = await _with_retries(store, deadline_s, partial(check, store, job_id, step))
            if is_over:
                return record
            left_s = deadline_s - time.monotonic()
            if left_s <= 0:
                raise await threads_of(store).run(partial(too_late, store, record, timeout, step))
            try:
                await asyncio.wait_for(notified.wait(), min(POLL_S, left_s, POLL_S if step is None else step.poll_s))
            except TimeoutError:
                continue
            finally:
                notified.clear()
            if step is not None and await threads_of(store).run(step.peek):
                return record
    finally:
        over.set()
        for subscription in subscriptions:
            subscription.close()  # inline: it calls no server, and a thread might never run it after a cancellation


async def _with_retries(store: JobStore, deadline_s: float, read: Callable[[], T]) -> T:
    outage = Outage(deadline_s)
    while True:
        try:
            return await threads_of(store).run(read)
        except StoreUnavailable as error:
            await asyncio.sleep(outage.pause_s(error))


def _into(loop: asyncio.AbstractEventLoop, notified: asyncio.Event) -> Callable[[], None]:
    def notify() -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(notified.set)

    return notify
