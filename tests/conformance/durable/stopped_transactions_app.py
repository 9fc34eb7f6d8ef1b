"""Jobs whose transactional step writes a row, and is then stopped within a statement that does not end by itself."""

from __future__ import annotations

import asyncio
import os

from transactionkit import INSERT, Library

import callboard

STORE, LIMIT_S = os.environ["SEATS_STORE"], float(os.environ["SEATS_LIMIT_S"])
LIBRARIES = {name: Library(STORE, os.environ["SEATS_URL"], name) for name in os.environ["SEATS_LIBRARIES"].split(",")}
ENDLESS = (
    "WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n FROM t) SELECT count(*) FROM t"
    if STORE == "sqlite"
    else "UPDATE seats SET n = 0 WHERE n = 0"
)  # the test holds that row


def step_of(library, stop, number):
    async def book(db, _library):
        await db(INSERT.replace("7", str(number)))
        await db(f"{ENDLESS} /* {job_id} */")

    job_id = callboard.current_job().job_id
    # An async engine belongs to one event loop, and each thread of a node has its own.
    chosen = Library(STORE, LIBRARIES[library].address, library) if LIBRARIES[library].is_async else LIBRARIES[library]
    return chosen.step(book, **{"timeout": LIMIT_S} if stop == "step timeout" else {})


@callboard.job(name="stopped_sync", max_attempts=1)
def stopped_sync(library, stop, number):
    try:
        return callboard.current_job().step("book", step_of(library, stop, number))
    except callboard.StepFailed as error:
        return callboard.current_job().step("fallback", str, error.kind)


@callboard.job(name="stopped_async", max_attempts=1)
async def stopped_async(library, stop, number):
    job = callboard.current_job()
    try:
        return await asyncio.wait_for(
            job.astep("book", step_of(library, stop, number)), LIMIT_S if stop == "wait_for" else None
        )
    except (callboard.StepFailed, TimeoutError) as error:
        return await job.astep("fallback", str, getattr(error, "kind", "Timeout"))
