"""A Celery app under the loads of ../steady.py.

BENCH_POOL says what runs it: Celery's worker with the broker "redis", the same "worker" on callboard://, or a "node".
"""

from __future__ import annotations

import asyncio
import os

import work
from celery import Celery

_RUNS_ON = os.environ["BENCH_POOL"]
if _RUNS_ON == "node":
    WORKER = ["-m", "callboard", "node", "--celery", __name__]
else:
    WORKER = ["-m", "celery", "-A", __name__, "worker", "--hostname", "{node}"]
app = Celery("bench", broker=os.environ["BENCH_URL"] if _RUNS_ON == "redis" else "callboard://")
app.conf.update(worker_concurrency=int(work.SLOTS))
_steady = app.task(work.steady, name="steady")


async def push_steady(n: int, job_s: float) -> None:
    """Send one task from a thread, as a threaded web server does."""
    await asyncio.to_thread(_steady.delay, n, job_s)
