"""Jobs that leave event loops, and what belongs to them, in their thread. Each imports what it needs itself."""
# ruff: noqa: PLC0415 - so that a job is the first one to import asyncio

from __future__ import annotations

import os

import callboard


async def nothing():
    return "awaited"


@callboard.job
def pid():
    return os.getpid()


@callboard.job(max_attempts=1)
def leaves_one_running():
    import asyncio

    asyncio._set_running_loop(asyncio.new_event_loop())  # as sync_playwright().start() does, unless it is stopped


@callboard.job(max_attempts=1)
def sets_a_closed_one():
    import asyncio

    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    loop.close()


@callboard.job(max_attempts=1)
def sets_a_policy():
    import asyncio

    class Broken(asyncio.DefaultEventLoopPolicy):
        def new_event_loop(self):
            raise RuntimeError("a policy of another job's")

        def get_event_loop(self):
            return self.new_event_loop()

    asyncio.set_event_loop_policy(Broken())


@callboard.job(max_attempts=1)
async def stops_its_loop():
    import asyncio

    asyncio.get_running_loop().stop()
    return "awaited"


@callboard.job(max_attempts=1)
async def leaves_a_task_that_exits():
    import asyncio

    async def leave():
        await asyncio.sleep(0)
        raise SystemExit("a task left behind")

    asyncio.get_running_loop().kept = asyncio.ensure_future(leave())


@callboard.job(max_attempts=1)
async def awaits():
    import asyncio

    for _ in range(3):
        await asyncio.sleep(0)
    return await nothing()


@callboard.job(max_attempts=1)
def runs():
    import asyncio

    return asyncio.run(nothing())


@callboard.job(max_attempts=1)
def speaks():
    """Be the first to import a module that keeps process-wide state."""
    import locale

    return locale.setlocale(locale.LC_ALL, "C.UTF-8")


@callboard.job(max_attempts=1)
def language():
    import locale

    return locale.setlocale(locale.LC_ALL)
