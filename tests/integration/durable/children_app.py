"""The jobs of `test_async_children.py`."""

import asyncio
import os
import signal
from pathlib import Path

import callboard
from callboard.core.durable import slot_wait

slot_wait.SPARE_WAIT_S = slot_wait.SPARE_WAIT_MAX_S = 300.0  # however busy the machine is


@callboard.job(name="children_app.child")
async def child(value):
    if value == "fails":
        raise callboard.PermanentError(value)
    if value == "adds":
        await asyncio.to_thread(callboard.current_job().workflow.add, "more", child.bind(0))
    return value


@callboard.job(name="children_app.parent", timeout=3_000, strict=True)
async def parent(values: list, options: dict | None = None):
    job = callboard.current_job()
    calls = [job.arun(f"child {n}", child.bind(value), **options or {}) for n, value in enumerate(values)]
    try:
        return [await calls[0]] if len(calls) == 1 else await asyncio.gather(*calls)
    except (callboard.JobFailed, callboard.QueueFull) as error:
        return type(error).__name__


def die_once():
    if not Path("died").exists():
        Path("died").touch()
        os.kill(os.getpid(), signal.SIGKILL)


@callboard.job(name="children_app.dying", timeout=3_000, strict=True)
async def dying(count: int):
    async def one(n):
        result = await callboard.current_job().arun(f"child {n}", child.bind(n))
        die_once()
        return result

    return await asyncio.gather(*map(one, range(count)))
