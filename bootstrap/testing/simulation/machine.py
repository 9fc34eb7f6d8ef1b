"""A machine: its nodes see each other's processes, and when these have ended."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from callboard.core.cluster.process_identity import GONE, ProcessIdentity, has_ended

if TYPE_CHECKING:
    from .world import Process


class Machine:
    """Gives its processes pids, the lowest that is free, so that those of dead ones are soon used again."""

    def __init__(self, number: int) -> None:
        self.space = f"{number:016x}"
        self._running: dict[int, tuple[Process, int]] = {}
        self._ticks = itertools.count()

    def run(self, process: Process) -> ProcessIdentity:
        """A process has started here."""
        pid = next(pid for pid in itertools.count(1) if self.started_of(pid) == GONE)
        self._running[pid] = process, next(self._ticks)
        return ProcessIdentity(self.space, pid, self._running[pid][1])

    def started_of(self, pid: int) -> int:
        """What the system tells of a pid. A process that is paused lives."""
        process, started = self._running.get(pid, (None, GONE))
        return started if process is not None and process.alive else GONE

    def has_ended(self, boot_id: str) -> bool:
        """What a node of this machine can prove."""
        return has_ended(boot_id, self.space, self.started_of)
