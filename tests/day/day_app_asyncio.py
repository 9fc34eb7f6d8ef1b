"""The jobs of `day_app` for the executor `asyncio`."""

import asyncio

from day_jobs import as_one_call, noted

import callboard


async def _sleep(number, part, durations_s):
    with noted(number, part):
        await asyncio.sleep(durations_s[part])


async def _run(number, durations_s, between, gap_s, children):
    job = callboard.current_job()
    if between in {None, "retry"}:
        await _sleep(number, job.attempt - 1, durations_s)
        if job.attempt < len(durations_s):
            raise callboard.RetryLater(after=gap_s)
        return
    await job.astep("first", _sleep, number, 0, durations_s)
    if children:
        await job.arun("children", as_one_call([work.bind(*child) for child in children]))
    else:
        await job.asleep("gap", gap_s)
    await _sleep(number, 1, durations_s)


@callboard.job(name="work")
async def work(number, durations_s, between, gap_s, children):
    await _run(number, durations_s, between, gap_s, children)


@callboard.job(name="other")
async def other(number, durations_s, between, gap_s, children):
    await _run(number, durations_s, between, gap_s, children)
