"""The jobs of `test_upgrade_side_by_side.py`, for both versions. Each tells which version runs it.

They note in reports.txt what they do, so that what is done twice, or never, is seen.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from pathlib import Path

import callboard


def version() -> str:
    """Old or new, by the files from which this process has loaded callboard's modules."""
    files = [module.__file__ for name, module in tuple(sys.modules.items()) if name.partition(".")[0] == "callboard"]
    old = {file.startswith(os.environ["OLD_SOURCE"]) for file in files}
    assert len(old) == 1, f"two versions in one process: {files}"
    return "old" if old.pop() else "new"


def report(what: str) -> str:
    line = f"{what} on {version()}"
    with Path("reports.txt").open("a") as file:
        file.write(f"{line}\n")
    return line


@callboard.job(max_attempts=1)
def echo(name: str, given: object = None) -> list:
    return [report(name), given]


@callboard.job(max_attempts=1)
def hold(name: str, gate: str) -> str:
    """Keeps its key until there is a file of that name."""
    report(f"+{name}")
    while not Path(gate).exists():
        time.sleep(0.05)
    return report(f"-{name}")


@callboard.job(max_attempts=1)
def sleeper(name: str) -> list:
    job = callboard.current_job()
    before = [job.step(step, report, f"{name}/{step}") for step in ("reserve", "charge")]
    answer = job.receive("go", timeout=86_400)
    return [*before, answer, job.step("ship", report, f"{name}/ship")]


@callboard.job(max_attempts=1)
def saga_with_typo(name: str) -> str:
    """Has a bug after its event, while there is a file `typo`."""
    job = callboard.current_job()
    job.compensate("refund", echo.bind(f"{name}/refund"))
    job.receive("go")
    if Path("typo").exists():
        raise NameError(name)
    return job.step("ship", report, f"{name}/ship")


@callboard.job(max_attempts=1)
async def long_sleeper(name: str) -> list:
    """Sleeps in the way that its name says."""
    job = callboard.current_job()
    before = await job.astep("before", report, f"{name}/before")
    if name == "timed":
        await job.asleep("nap", 5)
    elif name == "parent":
        await job.arun("child", echo.bind("child"), queue="new")
    elif name == "gathered":
        await asyncio.gather(job.areceive("go"), job.areceive("too"))
    else:
        await job.astep("ask", job.areceive, "go")
    await job.areceive("end")
    return [before, await job.astep("after", report, f"{name}/after")]


@callboard.job(max_attempts=1)
async def gatherer(name: str) -> list:
    """Its first three children end at once, and the others when there is a file of its name."""
    job = callboard.current_job()
    children = [*(echo.bind(f"{name}/{n}") for n in range(3)), *(hold.bind(f"{name}/{n}", name) for n in range(3, 6))]
    results = await asyncio.gather(*(job.arun(f"child {n}", child) for n, child in enumerate(children)))
    return [[result[0] for result in results[:3]] + results[3:], version()]
