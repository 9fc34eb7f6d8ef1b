"""Awaiting job results. This is separate from `results.py` so that synchronous programs need not import asyncio."""

from __future__ import annotations

import asyncio
import threading
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from callboard.backends.handoff import TaskWaiter
from callboard.backends.store_threads import threads_of
from callboard.core.errors import StoreUnavailable
from callboard.core.execution.result import packed_in, reference_in
from callboard.core.records import JobState
from callboard.core.storage.ids import FLOW_NAME
from callboard.reads.results import (
    AwaitedStep,
    Outage,
    begin_wait,
    check,
    deadline_of,
    ended_of,
    own_poll_s,
    parts_of,
    returned_by,
    returned_by_each,
    too_late,
)
from callboard.reads.shared_polls import Wait, polls_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from datetime import timedelta

    from callboard.core.ports import JobStore, Subscription
    from callboard.core.records import JobRecord


async def await_result(
    store: JobStore,
    job_id: str,
    timeout: float | timedelta | None,  # noqa: ASYNC109 - as in wait_result, for callers of both
    step: AwaitedStep | None = None,
) -> Any:
    """Wait like `wait_result`, without blocking the event loop or a thread."""
    deadline_s, wait = deadline_of(timeout), Wait(store, job_id)
    record = await _await_end(wait, deadline_s, timeout, step)
    if step is not None:
        return step.value
    # What needs neither the store nor the application's types is not worth a thread.
    if record.state is JobState.COMPLETED and record.name != FLOW_NAME:
        if record.result is None:
            if wait.now_ms is not None:
                return returned_by(store, record, wait.now_ms)
        elif reference_in(record.result) is None and not (packed := packed_in(record.result)).label:
            return packed.value
    return await _with_retries(store, deadline_s, partial(returned_by, store, record))


async def await_results(
    store: JobStore,
    job_ids: Iterable[str],
    timeout: float | timedelta | None,  # noqa: ASYNC109 - as above
    *,
    return_exceptions: bool = False,
) -> list[Any]:
    """Wait like `wait_results`, without blocking the event loop or a thread."""
    deadline_s = deadline_of(timeout)
    results: list[Any] = []
    for part in parts_of(job_ids):
        while isinstance(found := await _with_retries(store, deadline_s, partial(ended_of, store, part)), str):
            await _await_end(Wait(store, found), deadline_s, timeout)
        results += await _with_retries(
            store, deadline_s, partial(returned_by_each, store, found, return_exceptions=return_exceptions)
        )
    return results


async def _await_end(
    wait: Wait,
    deadline_s: float,
    timeout: object,  # noqa: ASYNC109 - as above
    step: AwaitedStep | None = None,
) -> JobRecord:
    """Wait like `wait_end`."""
    polls, loop = polls_of(wait.store), asyncio.get_running_loop()
    try:
        if (polled_s := begin_wait(wait, deadline_s, step)) > 0:
            if polls.poll(wait, waiter := TaskWaiter(loop)):
                timer = loop.call_later(polled_s, waiter.wake)
                try:
                    await waiter.woken
                finally:
                    timer.cancel()
            polls.stop_polling(wait)
        return wait.record or await _await_subscribed(wait, deadline_s, timeout, step)
    finally:
        polls.end(wait)


async def _await_subscribed(
    wait: Wait,
    deadline_s: float,
    timeout: object,  # noqa: ASYNC109 - as above
    step: AwaitedStep | None,
) -> JobRecord:
    store, job_id, notified = wait.store, wait.job_id, asyncio.Event()
    notify = _threadsafe_setter(asyncio.get_running_loop(), notified)
    subscriptions: list[Subscription] = []
    finished = threading.Event()

    def listen() -> None:
        subscriptions.append(store.listen(f"job-{job_id}", notify))
        if finished.is_set():  # cancelled meanwhile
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
                await asyncio.wait_for(notified.wait(), min(left_s, own_poll_s(wait, step, notify)))
            except TimeoutError:
                continue
            finally:
                notified.clear()
            if step is not None and await threads_of(store).run(step.peek):
                return record
    finally:
        finished.set()
        for subscription in subscriptions:
            subscription.close()  # inline: it calls no server, and a thread might never run it after a cancellation


async def _with_retries[T](store: JobStore, deadline_s: float, read: Callable[[], T]) -> T:
    outage = Outage(deadline_s)
    while True:
        try:
            return await threads_of(store).run(read)
        except StoreUnavailable as error:
            await asyncio.sleep(outage.pause_s(error))


def _threadsafe_setter(loop: asyncio.AbstractEventLoop, notified: asyncio.Event) -> Callable[[], None]:
    def notify() -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(notified.set)

    return notify
