"""oban-py under the loads of ../steady.py."""

from __future__ import annotations

from typing import Any

import work
from oban import worker
from oban_peer import URL, enter, leave, opened, setup

__all__ = ["enter", "leave", "setup"]
WORKER = [
    *("-m", "oban", "start", "--dsn", URL, "--queues", f"default:{work.SLOTS}"),
    *("--cron-modules", __name__, "--log-level", "WARNING", "--node", "{node}"),
]


@worker()
class Steady:
    """The job."""

    async def process(self, job: Any) -> None:
        """Run it."""
        await work.asteady(**job.args)


async def push_steady(n: int, job_s: float) -> None:
    """Push one job."""
    await opened[1].enqueue(Steady.new({"n": n, "job_s": job_s}))
