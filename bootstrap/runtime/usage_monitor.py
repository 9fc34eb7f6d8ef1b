"""Periodic readings of the CPU and memory of a node's processes, for its status. Linux only."""

from __future__ import annotations

import os
import threading
import time
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.runs.programs import programs_of
from callboard.backends.system import LINUX, process_usage, proportional_bytes, usable_cores
from callboard.backends.threads import join_thread, started
from callboard.core.cluster.node_usage import INTERVAL_MIN_S, NodeUsage, Reading, interval_s, usage_between

if TYPE_CHECKING:
    from callboard.core.ports import Clock

_FIRST_S: Final = 1.0
"""The first interval. It is short, so that a new node soon has a figure."""


class UsageMonitor:
    """A background reader. It has its own thread, as a reading can take too long for an actor."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._thread: threading.Thread | None = None
        self._closed = threading.Event()
        self._before: Reading | None = None
        self._latest: tuple[NodeUsage | None, float] = None, 0.0  # and until when it is current

    def start(self) -> None:
        """Begin to take readings, where the system offers them."""
        if LINUX:
            self._thread = started(self._run, "callboard-usage")

    def current(self) -> NodeUsage | None:
        """Return the latest usage, or None if there is none or the next reading is overdue. Does not block."""
        usage, until_s = self._latest
        return usage if self._clock.boot_s() < until_s else None

    def read(self) -> float:
        """Take a reading on the calling thread, and return the seconds until the next one is due."""
        began_s = time.thread_time()
        now = self._reading(with_memory=True)
        usage, wait_s = usage_between(self._before, now), interval_s(time.thread_time() - began_s)
        has_missed_one = self._before is not None and now.cpu_ms < self._before.cpu_ms
        self._before = None if has_missed_one else now
        self._latest = usage, now.at_s + wait_s + 2 * INTERVAL_MIN_S
        return _FIRST_S if usage.cpu_percent is None else wait_s

    def close(self) -> None:
        """Stop taking readings."""
        self._closed.set()
        join_thread(self._thread)

    def _reading(self, *, with_memory: bool) -> Reading:
        own = os.getpid()
        # Parents come first as a rule, so a child that ends meanwhile is not counted twice.
        pids = [own, *sorted(programs_of(own, own))]
        at_s, cpu_ms = self._clock.boot_s(), sum(process_usage(pid)[0] or 0 for pid in pids)
        return Reading(at_s, cpu_ms, usable_cores(), sum(map(proportional_bytes, pids)) if with_memory else 0)

    def _run(self) -> None:
        # Memory is nearly all of a reading's cost, and only the CPU needs an earlier reading.
        self._before = self._reading(with_memory=False)
        wait_s = _FIRST_S
        while not self._closed.wait(wait_s):
            wait_s = self.read()
