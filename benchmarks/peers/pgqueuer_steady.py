"""PgQueuer on asyncpg, under the loads of ../steady.py. As a program, this is its worker.

`pgq run` fails on its log level with the pinned Typer. This runs on uvloop, as that command does.
"""

from __future__ import annotations

import json
import os
from typing import Any

import asyncpg
import uvloop
import work
from pgqueuer import AsyncpgDriver, AsyncpgPoolDriver, Job, PgQueuer, Queries

URL = os.environ["BENCH_URL"]
WORKER = ["-m", __name__]
_opened: list[Any] = []


async def setup() -> None:
    """Connect, and create its tables."""
    pool = await asyncpg.create_pool(URL, min_size=1)
    _opened.extend([pool, Queries(AsyncpgPoolDriver(pool))])
    await _opened[1].install()


async def leave() -> None:
    """Disconnect."""
    for pool in _opened[:1]:
        await pool.close()


async def push_steady(n: int, job_s: float) -> None:
    """Push one job."""
    await _opened[1].enqueue("steady", json.dumps([n, job_s]).encode())


async def _work() -> None:
    queuer, slots = PgQueuer(AsyncpgDriver(await asyncpg.connect(URL))), int(work.SLOTS)

    @queuer.entrypoint("steady")
    async def steady(job: Job) -> None:
        await work.asteady(*json.loads(job.payload))

    await queuer.run(batch_size=slots // 2, max_concurrent_tasks=slots)  # it allows no larger batch


if __name__ == "__main__":
    uvloop.run(_work())
