"""PgQueuer on asyncpg, under the loads of ../steady.py. As a program, this is its worker."""

from __future__ import annotations

import json

import asyncpg
import uvloop
import work
from pgqueuer import AsyncpgDriver, Job, PgQueuer
from pgqueuer_peer import URL, leave, opened, setup

__all__ = ["leave", "setup"]
WORKER = ["-m", __name__]


async def push_steady(n: int, job_s: float) -> None:
    """Push one job."""
    await opened[1].enqueue("steady", json.dumps([n, job_s]).encode())


async def _work() -> None:
    queuer, slots = PgQueuer(AsyncpgDriver(await asyncpg.connect(URL))), int(work.SLOTS)

    @queuer.entrypoint("steady")
    async def steady(job: Job) -> None:
        await work.asteady(*json.loads(job.payload))

    await queuer.run(batch_size=slots // 2, max_concurrent_tasks=slots)  # it allows no larger batch


if __name__ == "__main__":
    uvloop.run(_work())
