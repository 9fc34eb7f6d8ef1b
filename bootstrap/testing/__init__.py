"""Tools for testing your jobs without a server, worker processes or waiting.

`memory_queue` holds jobs until `drain` runs them, with the same logic as a node. `inline` runs them as they are pushed.
`FakeClock` advances time for delays, retries and schedules, and `assert_pushed` checks what was enqueued. `simulate`
runs a deterministic simulation of a cluster with faults.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from callboard.testing.assertions import PushedJob, assert_not_pushed, assert_pushed, pushed
from callboard.testing.clock import FakeClock
from callboard.testing.queues import InlineQueue, adrain, as_default, drain, inline, memory_queue, stopping
from callboard.testing.report import Report, Run

if TYPE_CHECKING:
    from callboard.testing.simulation import simulate
else:

    def __getattr__(name: str) -> object:
        """Import the simulation on first use: it loads all actors, which tests of jobs don't need."""
        if name not in {"simulate", "simulation"}:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        simulation = import_module(f"{__name__}.simulation")
        return simulation.simulate if name == "simulate" else simulation


__all__ = [
    "FakeClock",
    "InlineQueue",
    "PushedJob",
    "Report",
    "Run",
    "adrain",
    "as_default",
    "assert_not_pushed",
    "assert_pushed",
    "drain",
    "inline",
    "memory_queue",
    "pushed",
    "simulate",
    "stopping",
]
