"""oban-py on PostgreSQL. It fetches a job for each free slot: of ten, or of BENCH_BATCH."""

from __future__ import annotations

import os
from itertools import islice
from typing import TYPE_CHECKING, Any

import work
from oban import Oban, worker
from oban.schema import install
from psycopg_pool import AsyncConnectionPool

if TYPE_CHECKING:
    from collections.abc import Iterable

TOGETHER = 500
URL = os.environ["BENCH_URL"]
WORKER = [
    "-m",
    "oban",
    "start",
    "--dsn",
    URL,
    "--queues",
    f"default:{work.BATCH or work.SLOTS}",
    "--cron-modules",
    "oban_peer",
    "--log-level",
    "WARNING",
]
opened: list[Any] = []


@worker()
class noop:  # noqa: N801 - named as the work is
    """As work.noop."""

    async def process(self, job: Any) -> None:
        """One job."""
        work.noop(**job.args)


@worker()
class cpu:  # noqa: N801 - as noop
    """As work.cpu."""

    async def process(self, job: Any) -> None:
        """One job."""
        work.cpu(**job.args)


@worker()
class sleep:  # noqa: N801 - as noop
    """As work.asleep."""

    async def process(self, job: Any) -> None:
        """One job."""
        await work.asleep(**job.args)


@worker()
class payload:  # noqa: N801 - as noop
    """As work.payload."""

    async def process(self, job: Any) -> None:
        """One job."""
        work.payload(**job.args)


WORKERS = {"noop": noop, "cpu": cpu, "sleep": sleep, "payload": payload}


async def setup() -> None:
    """Its tables."""
    await enter()
    await install(opened[0])


async def enter() -> None:
    """Connect, once; without queues it only pushes."""
    if not opened:
        pool = AsyncConnectionPool(URL, min_size=1, max_size=10, open=False)
        await pool.open()
        opened.extend([pool, Oban(pool=pool)])


async def leave() -> None:
    """Disconnect."""
    for pool in opened[:1]:
        await pool.close()


async def push(name: str, arguments: work.Arguments) -> None:
    """One job."""
    await opened[1].enqueue(WORKERS[name].new(arguments))


async def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """500 in a statement."""
    waiting = iter(every)
    while part := list(islice(waiting, TOGETHER)):
        await opened[1].enqueue_many([WORKERS[name].new(arguments) for arguments in part])


async def later(numbers: Iterable[int], delay_s: float) -> None:
    """500 in a statement, scheduled."""
    await opened[1].enqueue_many([noop.new({"n": n}, scheduled_in=delay_s) for n in numbers])
