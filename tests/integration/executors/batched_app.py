"""Jobs that share calls of a model. The item `held` keeps its batch running while a file of that name exists."""

import asyncio
import os
import threading
import time
from pathlib import Path

import callboard
from callboard.core.job import job_here

batched = callboard.batched(size=3, wait=float(os.environ["BATCH_WAIT_S"]))


def pauses(items):
    assert job_here() is None
    with Path("calls").open("a") as file:
        print(os.getpid(), *sorted(items), file=file)
    if "bad" in items:
        raise callboard.PermanentError("too long")
    if "native" in items:
        threading.Event().wait()  # no exception interrupts this
    while "held" in items and os.access("held", os.F_OK):
        yield 0.01


@batched
def model(items):
    for pause_s in pauses(items):
        time.sleep(pause_s)
    return [item.upper() for item in items]


@batched
async def async_model(items):
    for pause_s in pauses(items):
        await asyncio.sleep(pause_s)
    return [item.upper() for item in items]


@callboard.job(name="batched.plain")
def plain(item: str):
    return model(item)


@callboard.job(name="batched.awaited")
async def awaited(item: str):
    return await async_model(item)


@callboard.job(name="batched.acall")
async def acall(item: str):
    return await model.acall(item)


@callboard.job(name="batched.blocking")
async def blocking(item: str):
    return model(item)


@callboard.job(name="batched.step", strict=True)
def step(item: str):
    return callboard.current_job().step("model", model, item)


@callboard.job(name="batched.astep", strict=True)
async def astep(item: str):
    return await callboard.current_job().astep("model", async_model, item)
