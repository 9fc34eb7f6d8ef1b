"""awa, with empty jobs. As a program, this is its worker. BENCH_BATCH sets its slots and its batch size."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any

import awa
import work

if TYPE_CHECKING:
    from collections.abc import Iterable

TOGETHER = 500
URL = os.environ["BENCH_URL"]
WORKER = ["-m", __name__]
_client = awa.AsyncClient(URL)


@dataclass
class Noop:
    """The job's arguments."""

    n: int


async def setup() -> None:
    """Create its tables, and start a worker once. Jobs that come before the first worker get its older storage."""
    await _client.migrate()
    worker = await _started()
    await worker.shutdown()
    await worker.close()


async def leave() -> None:
    """Disconnect."""
    await _client.close()


async def push(_name: str, arguments: work.Arguments) -> None:
    """Push one job."""
    await _client.insert(Noop(**arguments))


async def push_many(_name: str, every: Iterable[work.Arguments]) -> None:
    """Push 500 by one COPY."""
    waiting = iter(every)
    while jobs := [Noop(**arguments) for arguments in islice(waiting, TOGETHER)]:
        await _client.enqueue_many_copy(jobs)


async def _started() -> awa.AsyncClient:
    worker = awa.AsyncClient(URL)

    @worker.task(Noop, queue="default")
    async def noop(job: Any) -> None:
        work.noop(job.args.n)

    queue = {"name": "default", "max_workers": int(work.SLOTS)}
    if work.BATCH:
        queue |= {"max_workers": work.BATCH, "claim_batch_size": work.BATCH}
    await worker.start([queue])
    return worker


async def _work() -> None:
    _worker = await _started()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_work())
