"""Jobs of workflows, for nodes."""

from __future__ import annotations

import time
from pathlib import Path

import callboard


@callboard.job(max_attempts=2, retry_after=0)
def fetch(page: int) -> int:
    if page < 0 and callboard.current_job().attempt == 1:
        raise ValueError(page)
    return page


@callboard.job
async def total(numbers: list[int]) -> int:
    return sum(numbers)


@callboard.job
def pages(count: int) -> int:
    callboard.current_job().workflow.add("found", [fetch.bind(page) for page in range(count)])
    return count


@callboard.job(max_attempts=2, retry_after=0)
def finds_pages() -> None:
    """The second attempt finds more."""
    job = callboard.current_job()
    job.workflow.add("pages", [fetch.bind(page) for page in (1, 2, 3)[: 1 + job.attempt]])
    if job.attempt == 1:
        raise ConnectionError("again")


@callboard.job(limit="one", max_attempts=1)
def by_turns(path: str) -> None:
    """Records when it begins and ends."""
    with Path(path).open("a", encoding="utf-8") as file:
        file.write("+\n")
        file.flush()
        time.sleep(0.05)
        file.write("-\n")
