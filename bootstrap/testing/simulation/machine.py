"""A simulated machine, whose nodes can see whether each other's processes have ended."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from callboard.core.cluster.process_identity import GONE, ProcessIdentity, has_ended

if TYPE_CHECKING:
    from .world import Process


class Machine:
    """A process table. It assigns the lowest free pid, so that those of dead processes are soon reused."""

    def __init__(self, number: int) -> None:
        self.space = f"{number:016x}"
        self._running: dict[int, tuple[Process, int]] = {}
        self._ticks = itertools.count()

    def run(self, process: Process) -> ProcessIdentity:
        """Register a new process, and return its identity."""
        pid = next(pid for pid in itertools.count(1) if self.started_of(pid) == GONE)
        self._running[pid] = process, next(self._ticks)
        return ProcessIdentity(self.space, pid, self._running[pid][1])

    def started_of(self, pid: int) -> int:
        """Return the start time of a pid, or GONE. A paused process is alive."""
        process, started = self._running.get(pid, (None, GONE))
        return started if process is not None and process.alive else GONE

    def has_ended(self, boot_id: str) -> bool:
        """Return True if a node on this machine can prove that the process has ended."""
        return has_ended(boot_id, self.space, self.started_of)
