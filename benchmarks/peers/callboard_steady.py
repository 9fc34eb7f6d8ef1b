"""callboard under the loads of ../steady.py.

It imports no other job: a node preloads the code of steps if its app has any, and that would count as its memory.
"""

from __future__ import annotations

import os

import work

import callboard

URL, POOL = os.environ["BENCH_URL"], os.environ["BENCH_POOL"]
WORKER = ["-m", "callboard", "node", "--app", __name__, "--executor", POOL, "--queue", f"default:{work.SLOTS}"]
_opened: list[callboard.Queue] = []
_steady = callboard.job(work.asteady if POOL == "asyncio" else work.steady)


def setup() -> None:
    """Connect, which creates the tables."""
    _opened.append(callboard.connect(URL))


def leave() -> None:
    """Disconnect."""
    for queue in _opened:
        queue.close()


async def push_steady(n: int, job_s: float, tenant: str | None = None) -> None:
    """Push one job."""
    await _opened[0].apush(_steady.bind(n, job_s), tenant=tenant)
