"""callboard under the loads of ../steady.py."""

from __future__ import annotations

import os

import callboard_peer
import work
from callboard_peer import enter, leave, opened, setup

import callboard

__all__ = ["enter", "leave", "setup"]
WORKER = [__name__ if word == "callboard_peer" else word for word in callboard_peer.WORKER]
_steady = callboard.job(work.asteady if os.environ["BENCH_POOL"] == "asyncio" else work.steady)


async def push_steady(n: int, job_s: float, tenant: str | None = None) -> None:
    """Push one job."""
    await opened[0].apush(_steady.bind(n, job_s), tenant=tenant)
