"""callboard's streams, written within a step by async jobs of one worker process."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import streamwork

import callboard

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@callboard.job(timeout=600)
async def talk(start_file: str, pause_s: float, seconds: float) -> None:
    """Emit for a while."""
    job = callboard.current_job()
    await job.astep("write", streamwork.write, job.aemit, start_file, pause_s, seconds)


def setup() -> list[str]:
    """Make the tables, and return the worker's command."""
    callboard.connect(os.environ["BENCH_URL"]).close()
    return [
        "-m",
        "callboard",
        "node",
        "--app",
        __name__,
        "--executor",
        "asyncio",
        "--queue",
        f"default:{streamwork.STREAMS}",
    ]


async def push(start_file: str, pause_s: float, seconds: float) -> str:
    """Start a stream, and return its id."""
    return await callboard.connect().apush(talk.bind(start_file, pause_s, seconds))


async def values(job_id: str) -> AsyncIterator[object]:
    """Yield a stream's values."""
    async for piece in callboard.connect().astream(job_id):
        yield piece.value
