"""Durable jobs whose behaviour depends on the executor: its event loop, its time limits, and its deaths."""

import asyncio
import os
import time
from pathlib import Path

import callboard
from callboard import current_job


@callboard.job(name="races.double")
def double(number):
    return 2 * number


@callboard.job(name="races.race", max_attempts=1)
async def race(number):
    job = current_job()
    async with asyncio.TaskGroup() as group:
        parts = [group.create_task(job.arun(f"part {part}", double.bind(number + part))) for part in range(2)]
    try:
        async with asyncio.timeout(0.5):
            await job.areceive("never")
    except TimeoutError:
        await job.astep("ask", callboard.driver().asend, job.job_id, "no", "no")
    done, _ = await asyncio.wait(
        [asyncio.ensure_future(job.areceive(name)) for name in ("yes", "no")], return_when=asyncio.FIRST_COMPLETED
    )
    await job.astep("ask again", callboard.driver().asend, job.job_id, "yes", "yes")
    await job.asleep("nap", 0.2)
    return [task.result() for task in (*parts, *done)]


@callboard.job(name="races.hangs", max_attempts=1)
def hangs():
    try:
        return current_job().step("call", callboard.step(time.sleep, timeout=0.1, retry_after=0), 600)
    except callboard.StepFailed as failed:
        return failed.kind


def bill(month, dies):
    if not (tried := Path(f"tried {month}")).exists():
        tried.touch()
        if dies:
            os._exit(1)
        raise ConnectionError


@callboard.job(name="races.subscription", max_attempts=2, retry_after=0)
def subscription(dies):
    for month in range(3):
        current_job().step(f"bill {month}", bill, month, dies)
        current_job().sleep(f"month {month}", 0.05)
    return current_job().attempt
