"""The slots of a pool that have a ready worker process, and why the others have none."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

REPLACE_S: Final = 1.0
"""Seconds for which a slot still counts after losing its process. A fork is quicker than two reports to the leader."""
SLOW_S: Final = 5.0
"""Seconds after which a start is worth an operator's notice."""
PROGRESS_S: Final = 10.0
"""The interval at which a long start is logged."""
START_TIMEOUT_S: Final = 600.0
_ERROR_MAX: Final = 300


@dataclass(frozen=True, slots=True)
class Readiness:
    """A pool's ready slots.

    Attributes:
        ready: The slots that count. Only they get jobs.
        waited_s: Seconds since all slots were ready, or since the pool's start.
        error: Why the last start of a worker process failed. Empty if none has failed in that time.
        turns: The number of lost jobs that wait for their turn in an extra process, after a crash.
    """

    slots: int
    ready: int
    waited_s: float = 0.0
    error: str = ""
    turns: int = 0

    @property
    def is_notable(self) -> bool:
        """True if slots are missing because a start has failed, or is slow."""
        return self.ready < self.slots and (bool(self.error) or self.waited_s >= SLOW_S)

    def describe(self, pool: str, *, details: bool = True) -> str:
        """Say how many slots are ready, and why. Without `details`, omit an error's message, which may hold secrets."""
        why = f"worker processes have been starting for {self.waited_s:.0f} s"
        if self.error:
            why = f"worker processes fail to start: {self.error if details else self.error.partition(': ')[0]}"
        return f"pool {pool} has {self.ready:,} of {self.slots:,} slots ready: {why}"


@dataclass(frozen=True, slots=True)
class UnreadyPool:
    """A pool whose worker processes fail to start, or are slow to.

    Attributes:
        needs_attention: A start has failed, or jobs wait while it has no ready slot.
    """

    node: str
    pool: str
    readiness: Readiness
    needs_attention: bool

    def describe(self, *, details: bool = True) -> str:
        """Return `Readiness.describe` with the node's name."""
        return f"on node {self.node}, {self.readiness.describe(self.pool, details=details)}"


class ReadySlots:
    """The count of a pool's ready slots, which ignores the quick replacement of a process."""

    def __init__(self) -> None:
        self.count = 0
        self._error = ""
        self._missing_since_s: float | None = None
        self._lost_at_s: float | None = None

    def see(self, ready: int, slots: int, now_s: float) -> bool:
        """Record that `ready` of `slots` have a process now. Return True if the count has changed."""
        if ready >= slots:
            self._missing_since_s, self._error = None, ""
        elif self._missing_since_s is None:
            self._missing_since_s = now_s
        if ready < min(self.count, slots) and not self._error:
            if self._lost_at_s is None:
                self._lost_at_s = now_s
            if now_s - self._lost_at_s < REPLACE_S:
                return False
        before, self.count, self._lost_at_s = self.count, min(ready, slots), None
        return self.count != before

    def failed(self, error: str) -> None:
        """Record why a process did not start."""
        self._error = error.partition("\n")[0][:_ERROR_MAX]

    def readiness(self, slots: int, now_s: float) -> Readiness:
        """Return the state for a status."""
        waited_s = 0.0 if self._missing_since_s is None else now_s - self._missing_since_s
        return Readiness(slots, min(self.count, slots), waited_s, self._error)
