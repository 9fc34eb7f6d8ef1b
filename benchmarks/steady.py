"""The loads of an ordinary day: jobs arrive one by one at random times, and several nodes have slots to spare."""

from __future__ import annotations

import random
from dataclasses import dataclass

NODES = 3
SLOTS = 8
"""Of each node."""
_SEED = 7


@dataclass(frozen=True)
class Load:
    """One stream of arrivals.

    Attributes:
        name: for `--measures`, and the prefix of its results.
        rate: the mean number of jobs a second.
        duration_s: its length at a `--drain-s` of 1.
        tenants: the number of tenants that take turns, if its jobs have any.
        job_s: how long each job sleeps.
        quiet_s: the time without jobs before it, at a `--drain-s` of 1.
    """

    name: str
    rate: float
    duration_s: float = 5.0
    tenants: int = 0
    job_s: float = 0.02
    quiet_s: float = 0.0

    def arrivals_s(self) -> list[float]:
        """Return the times of the pushes, which are the same for every contender."""
        draw = random.Random(_SEED)  # noqa: S311 - a benchmark's arrivals are no secret
        count = max(1, round(self.rate * self.duration_s))
        return sorted(draw.uniform(0, self.duration_s) for _ in range(count))  # a Poisson process with a fixed count


LIGHT = Load("light", 100)
BURST = Load("burst", 100, quiet_s=60.0)
TENANTS = Load("tenants", 100, tenants=50)
BUSY = Load("busy", 400, duration_s=4.0)
LOADS = (LIGHT, BURST, TENANTS, BUSY)
BEFORE_SNAPSHOT = Load("before snapshot", 50, duration_s=20.0)
SNAPSHOT = Load("snapshot", 50, duration_s=30.0)
"""The measured end of the time for which a snapshot stays open."""
SNAPSHOT_OPEN_S = 300.0
MEASURES = frozenset(load.name for load in (*LOADS, SNAPSHOT))
COLUMNS = {
    "p50": "wait, p50, ms",
    "p99": "wait, p99, ms",
    "statements": "statements",
    "commits": "commits",
    "server cpu": "server's CPU, ms",
    "worker cpu": "workers' CPU, ms",
    "push cpu": "program's CPU, ms",
    "pss": "MiB a node",
}
"""The titles of what each load measures. Less is better in all."""
