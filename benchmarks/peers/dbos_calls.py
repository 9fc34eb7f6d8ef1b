"""DBOS under the loads of ../calls.py: in the caller's process and without a queue, which is its fastest way."""

from __future__ import annotations

import os

from callers import STEPS, increment
from dbos import DBOS

_increment = DBOS.step()(increment)


def setup() -> None:
    """Make its tables, and launch it."""
    DBOS(config={"name": "bench", "system_database_url": os.environ["BENCH_URL"], "log_level": "WARNING"})
    DBOS.launch()


def leave() -> None:
    """Stop it."""
    DBOS.destroy()


@DBOS.workflow()
async def call_plain(n: int) -> int:
    """Return the argument."""
    return n


@DBOS.workflow()
async def call_steps(n: int) -> int:
    """Add 1 in each step."""
    for _ in range(STEPS):
        n = await _increment(n)
    return n


@DBOS.workflow()
async def call_child(n: int) -> int:
    """Return a child's result."""
    return await call_plain(n)


@DBOS.workflow()
async def call_fanout(numbers: list[int]) -> list[int]:
    """Start a child for each number, and return their results."""
    handles = [await DBOS.start_workflow_async(call_plain, n) for n in numbers]
    return [await handle.get_result() for handle in handles]
