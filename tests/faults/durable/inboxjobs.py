"""Jobs that record each message that they take: in their result, or in their key's state."""

import callboard
from callboard import current_job

OPTIONS = {"max_attempts": 20, "retry_after": 0.2}


@callboard.job(name="inboxes.own", **OPTIONS)
def own(count):
    return [current_job().take(f"message {number}") for number in range(count)]


@callboard.job(name="inboxes.async_own", **OPTIONS)
async def async_own(count):
    return [await current_job().atake(f"message {number}") for number in range(count)]


@callboard.job(name="inboxes.batch", serial="inbox:{number}", **OPTIONS)
def batch(number):
    del number
    current_job().state.setdefault("taken", []).extend(current_job().take_many("batch", 20, timeout=0.5))


@callboard.job(name="inboxes.endless", serial="inbox:{number}", **OPTIONS)
async def endless(number, count):
    del number
    job = current_job()
    job.state.setdefault("taken", []).extend(await job.atake_many("batch", 4))
    if len(job.state["taken"]) < count:
        job.continue_as_new()
