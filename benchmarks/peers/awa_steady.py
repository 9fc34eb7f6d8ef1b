"""awa under the loads of ../steady.py. As a program, this is its worker."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from typing import Any

import awa
import work
from evidence import BEGUN, MARKS, begin

WORKER = ["-m", __name__]
_client = awa.AsyncClient(os.environ["BENCH_URL"])


@dataclass
class Steady:
    """The job's arguments."""

    n: int
    job_s: float


async def setup() -> None:
    """Create its tables."""
    await _client.migrate()


async def enter() -> None:
    """Wait for the first worker, as a new installation does. After an earlier push, awa runs other statements."""
    while not MARKS[BEGUN]:  # noqa: ASYNC110 - another process sets it
        await asyncio.sleep(0.01)


async def leave() -> None:
    """Disconnect."""
    await _client.close()


async def push_steady(n: int, job_s: float) -> None:
    """Push one job."""
    await _client.insert(Steady(n, job_s))


async def _work() -> None:
    @_client.task(Steady, queue="default")
    async def steady(job: Any) -> None:
        await work.asteady(job.args.n, job.args.job_s)

    await _client.start([("default", int(work.SLOTS))])
    begin()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_work())
