"""The cluster that lives in one process's memory: for the memory store, and for tests."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store.memory import MemoryStore
from callboard.core.records import Characteristics

from .kv import BOUNDS, KvCluster
from .subscriptions import Follower

if TYPE_CHECKING:
    from callboard.core.ports import Clock


class MemoryCluster(KvCluster):
    """`callboard.core.ports.ClusterBackend` for the nodes of one process, who all use this object."""

    def __init__(self, clock: Clock | None = None) -> None:
        """Create an empty cluster. `clock` defaults to the system's."""
        self._store = MemoryStore(clock=clock)  # a separate store, so that job operations never delay a renewal
        super().__init__("memory", self._store, self._store)
        self._follower = Follower(self, "callboard-memory-cluster")

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return Characteristics(
            name="memory", durable="no: it ends with the process", shared="no: one process only", limits=BOUNDS
        )

    def close(self) -> None:
        """Stop the thread. Later calls raise ClusterUnavailable."""
        self._closed = True
        self._follower.close()
        self._store.close()
