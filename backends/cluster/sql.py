"""The `store` cluster on SQLite: nodes that share a job store's file elect, lock and broadcast through that same file.

Leases count on the machine's CLOCK_BOOTTIME and name the boot they were written in, so no wall clock moves one, and
none outlives a reboot.
"""

from __future__ import annotations

import logging
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

from callboard.backends.clock import SystemClock
from callboard.backends.store.sql.options import SqlStoreOptions
from callboard.backends.store.sql.sqlite.schema import prepare
from callboard.backends.store.sql.sqlite.store import SqliteStore
from callboard.backends.store.sql.statements import PREFIX
from callboard.backends.system import boot_id
from callboard.core.errors import StoreUnavailable
from callboard.core.records import Characteristics

from .base import guarded
from .kv import BOUNDS, TIMEOUT_S, KvCluster
from .subscriptions import Follower

if TYPE_CHECKING:
    from callboard.backends.store.sql.tx import StoreRow, Tx
    from callboard.core.ports import Clock

_LOG: Final = logging.getLogger(__name__)
MIGRATION_S: Final = 15.0
"""The longest wait, when opening, for another process that creates or migrates the file."""


class _BootClockKv(SqliteStore):
    """The file's key-value entries, timed from boot, because the store's own clock follows wall-clock jumps."""

    def _now_ms(self, row: StoreRow) -> int:
        del row
        return round(self._clock.boot_s() * 1000)

    def _keep_time(self, tx: Tx) -> None:
        """Do nothing: the cluster must not update the store's clock anchor."""


class SqliteCluster(KvCluster):
    """`callboard.core.ports.ClusterBackend` in a SQLite file, for all processes of one user on one machine."""

    def __init__(
        self,
        path: str,
        *,
        clock: Clock | None = None,
        timeout_s: float = TIMEOUT_S,
        machine: str | None = None,
        prefix: str = PREFIX,
    ) -> None:
        """Open the file; create it where needed.

        Args:
            path: The job store's file; its directory must exist.
            clock: The clock; None uses the system's.
            timeout_s: How long a call may wait for its turn to write, and again for other processes.
            machine: An id for this boot of the machine; None reads it from the kernel.
            prefix: The prefix of the table names, the same as the job store's.

        Raises:
            ClusterUnavailable: The file can't be opened, or is locked, full or read-only.
        """
        options = SqlStoreOptions(busy_s=timeout_s, table_prefix=prefix)
        with guarded(), ExitStack() as opened:
            prepare(path, max(timeout_s, MIGRATION_S), prefix)
            # One object serves both, since writers to a file are serialised whichever connection they use.
            self._store = _BootClockKv(path, clock or SystemClock(), options)
            opened.callback(self._store.close)
            super().__init__(path, self._store, self._store, boot_id() if machine is None else machine)
            opened.pop_all()
        self._follower = Follower(self, "callboard-store-cluster")

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return Characteristics(
            name="store",
            durable="numbers of terms and locks are synced to the disk before they are given; leases end with the boot",
            shared="by all processes of one user on one machine; never over a network file system",
            limits=(
                "a process that is stopped inside a write transaction stops the file's cluster",
                "a power loss may lose the last broadcasts",
                *BOUNDS,
            ),
        )

    def _listen(self) -> None:
        """Subscribe to other processes' notifications, or fall back to polling."""
        try:
            self._follower.start_listening(self._store.listen)
        except StoreUnavailable as error:
            _LOG.warning("no notifications between processes, changes are seen by polling: %s", error)

    def close(self) -> None:
        """Close connections and end the thread. Idempotent."""
        self._follower.close()
        self._closed = True
        self._store.close()
