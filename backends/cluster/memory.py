"""The cluster that lives in one process's memory: for the memory store, and for tests."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store.memory import MemoryStore
from callboard.core.records import Characteristics

from .follow import Follower
from .notes import BOUNDS, NotesCluster

if TYPE_CHECKING:
    from callboard.core.ports import Clock


class MemoryCluster(NotesCluster):
    """`callboard.core.ports.ClusterBackend` for the nodes of one process, who all use this object."""

    def __init__(self, clock: Clock | None = None) -> None:
        """Nobody leads, nothing is locked. clock: None is the machine's."""
        self._store = MemoryStore(clock=clock)  # its own: no act on jobs keeps a renewal waiting
        super().__init__("memory", self._store, self._store)
        self._follower = Follower(self, "callboard-memory-cluster")

    @property
    def characteristics(self) -> Characteristics:
        """What it guarantees and what not."""
        return Characteristics(
            name="memory", durable="no: it ends with the process", shared="no: one process only", limits=BOUNDS)

    def close(self) -> None:
        """End the thread; every later act raises ClusterUnavailable."""
        self._closed = True
        self._follower.close()
        self._store.close()
