"""A node's entries in the list of changes: its app's version, and its leadership."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.threads import started
from callboard.core.errors import QueueError
from callboard.core.monitoring.changes import record_leader
from callboard.core.monitoring.versions import Started, record_version

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable

    from callboard.core.ports import JobStore
    from callboard.core.records import NodeInfo

_CLOSE_S: Final = 2.0


class ChangeRecorder:
    """A best-effort recorder. No decision depends on it: a failed write is logged, and the node goes on."""

    def __init__(self, store: JobStore, info: NodeInfo, emit: Callable[..., None]) -> None:
        self._store = store
        self._info = info
        self._emit = emit
        self._thread: threading.Thread | None = None

    def started(self, program: str, version: str) -> None:
        """Record the app's version. Called after its import, before any job runs."""
        try:
            live = {view.info.boot_id for view in self._store.sessions()}
            record_version(self._store, Started(self._info.boot_id, self._info.node, program, version), live)
        except QueueError as error:
            self._lost("deploy", error)

    def leads(self, epoch: int) -> None:
        """Record a new term, on a separate thread so that the leader's first round does not wait."""
        try:
            self._thread = started(lambda: self._record_leader(epoch), "callboard-changes")
        except RuntimeError as error:  # the system is out of threads
            self._lost("leader", error)

    def _record_leader(self, epoch: int) -> None:
        try:
            record_leader(self._store, self._info.node, epoch)
        except QueueError as error:
            self._lost("leader", error)

    def _lost(self, change: str, error: Exception) -> None:
        self._emit("node", "node.change_lost", change=change, error=str(error))

    def close(self) -> None:
        """Wait briefly for a pending write. Call before the store is closed."""
        if self._thread is not None:
            self._thread.join(_CLOSE_S)
