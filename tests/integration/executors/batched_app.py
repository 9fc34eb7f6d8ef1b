"""Jobs that share calls of a model. The item `held` keeps its batch running while a file of that name exists."""

import asyncio
import contextlib
import gc
import os
import threading
import time
import weakref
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
    while "deaf" in items:
        list(pauses(items))
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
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


@callboard.step(max_attempts=1)
def model_once(item: str):
    return model(item)


@callboard.job(name="batched.once", strict=True)
def once(item: str):
    return callboard.current_job().step("model", model_once, item)


@callboard.job(name="batched.to_thread")
async def to_thread(item: str):
    return await asyncio.to_thread(model, item)


@callboard.job(name="batched.impatient")
async def impatient(item: str):
    async with asyncio.timeout(1):
        return await model.acall(item)


loaded = weakref.WeakSet()


class Model:
    def __init__(self):
        loaded.add(self)
        self.predict = callboard.batched(self.forward)

    def forward(self, items):
        return items


@callboard.job(name="batched.load")
def load(item: str):
    return Model().predict(item)


@callboard.job(name="batched.count")
def count(item: str):
    gc.collect()
    return len(loaded) + sum(thread.name == item for thread in threading.enumerate())
