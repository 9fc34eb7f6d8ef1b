"""taskiq on a Redis stream: one process, BENCH_SLOTS tasks at a time, no results."""

from __future__ import annotations

import asyncio
import os
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import TYPE_CHECKING, Any

import work
from taskiq_redis import ListRedisScheduleSource, RedisStreamBroker

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

TOGETHER = 100
broker = RedisStreamBroker(os.environ["BENCH_URL"])
schedules = ListRedisScheduleSource(os.environ["BENCH_URL"])


def _task(name: str, body: Callable[..., Awaitable[None] | None]) -> object:
    """A coroutine function: what taskiq does best (others go to a pool of threads)."""

    async def task(**arguments: Any) -> None:
        made = body(**arguments)
        if made is not None:
            await made

    return broker.register_task(task, task_name=name)


TASKS = {name: _task(name, body) for name, body in work.ASYNC.items()}
WORKER = [
    "-m",
    "taskiq",
    "worker",
    "taskiq_peer:broker",
    "--workers",
    "1",
    "--max-async-tasks",
    work.SLOTS,
    "--log-level",
    "WARNING",
]
_open = False


async def enter() -> None:
    """Connect, once: this makes the stream's group, too."""
    global _open  # noqa: PLW0603 - a module is what the agent knows
    if not _open:
        _open = True
        await broker.startup()
        await schedules.startup()


async def leave() -> None:
    """Disconnect."""
    await broker.shutdown()
    await schedules.shutdown()


async def push(name: str, arguments: work.Arguments) -> None:
    """One task."""
    await TASKS[name].kiq(**arguments)


async def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """A hundred at a time: it has no form for many."""
    waiting = iter(every)
    while part := list(islice(waiting, TOGETHER)):
        await asyncio.gather(*(push(name, arguments) for arguments in part))


async def later(numbers: Iterable[int], delay_s: float) -> None:
    """Into its schedule, which a scheduler of its own would send on."""
    at = datetime.now(UTC) + timedelta(seconds=delay_s)
    waiting = iter(numbers)
    while part := list(islice(waiting, TOGETHER)):
        await asyncio.gather(*(TASKS["noop"].schedule_by_time(schedules, at, n=n) for n in part))
