"""The jobs of fleet.py. Each has one attempt, so that any error shows."""

from __future__ import annotations

import time

import callboard


@callboard.job(max_attempts=1)
def started() -> float:
    """Return the time of the start."""
    return time.time()


@callboard.step
def work(number: int) -> int:
    """Keep a slot busy for a moment."""
    time.sleep(0.05)
    return number


@callboard.job(max_attempts=1)
def order(number: int) -> int:
    """Run two steps around a sleep, and push a job."""
    work(number)
    callboard.current_job().sleep("pause", 1.5)
    started.push()
    return work(number + 1)
