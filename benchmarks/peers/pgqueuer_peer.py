"""PgQueuer on asyncpg. As a program, this is its worker, which fetches BENCH_BATCH jobs at a time if that is set.

`pgq run` fails on its log level with the pinned Typer. This runs on uvloop, as that command does. By default it does
not limit the jobs that run at once, so it takes part with empty jobs only.
"""

from __future__ import annotations

import json
import os
from itertools import islice
from typing import TYPE_CHECKING, Any

import asyncpg
import uvloop
import work
from pgqueuer import AsyncpgDriver, AsyncpgPoolDriver, Job, PgQueuer, Queries

if TYPE_CHECKING:
    from collections.abc import Iterable

TOGETHER = 500
URL = os.environ["BENCH_URL"]
WORKER = ["-m", __name__]
opened: list[Any] = []


async def setup() -> None:
    """Connect, and create its tables."""
    pool = await asyncpg.create_pool(URL, min_size=1)
    opened.extend([pool, Queries(AsyncpgPoolDriver(pool))])
    await opened[1].install()


async def leave() -> None:
    """Disconnect."""
    for pool in opened[:1]:
        await pool.close()


async def push(name: str, arguments: work.Arguments) -> None:
    """Push one job."""
    await opened[1].enqueue(name, json.dumps(arguments).encode())


async def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """Push 500 in a statement."""
    waiting = iter(every)
    while payloads := [json.dumps(arguments).encode() for arguments in islice(waiting, TOGETHER)]:
        await opened[1].enqueue([name] * len(payloads), payloads, [0] * len(payloads))


async def _work() -> None:
    queuer = PgQueuer(AsyncpgDriver(await asyncpg.connect(URL)))

    @queuer.entrypoint("noop")
    async def noop(job: Job) -> None:
        work.noop(**json.loads(job.payload))

    await (queuer.run(batch_size=work.BATCH) if work.BATCH else queuer.run())


if __name__ == "__main__":
    uvloop.run(_work())
