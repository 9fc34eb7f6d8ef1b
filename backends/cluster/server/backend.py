"""The `store` cluster on a database server: nodes that share a job store's database elect, lock and broadcast there.

Leases expire by the server's clock. Operations share one connection, and a leader has a second for renewals.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Any, Final, Protocol, Self, cast

from callboard.backends.cluster.kv import BOUNDS, KvCluster
from callboard.backends.cluster.subscriptions import Follower
from callboard.backends.store.sql.direct_dispatch import DirectDispatchStore
from callboard.core.records import Characteristics

if TYPE_CHECKING:
    from callboard.backends.store.pool import Pool

CHARACTERISTICS: Final = Characteristics(
    name="store",
    durable="as durable as the database's commits",
    shared="by all who reach the database",
    limits=(
        "leases count on the server's clock: where it is set, a term can end early (the epoch fences)",
        "a failover of the database that loses commits can give a number again",
        *BOUNDS,
    ),
)


class _Pooled(Protocol):
    """A server's `Database`."""

    pool: Pool[Any]


class Link(DirectDispatchStore):
    """A server's key-value entries, on one connection that is opened on demand."""

    @property
    def pool(self) -> Pool[Any]:
        """The pool that holds that connection."""
        return cast("_Pooled", self._database).pool

    def apart(self) -> Self:
        """Return a copy with its own connection, which shares the entries and notifications."""
        other, database = copy(self), copy(self._database)
        cast("_Pooled", database).pool = self.pool.another()
        other._database = database  # noqa: SLF001 - same class
        return other


class ServerCluster(KvCluster):
    """`callboard.core.ports.ClusterBackend` in a server's database, for all who can reach it."""

    _keeps_member = True

    def __init__(self, name: str, link: Link, poll_s: float) -> None:
        """Read the cluster's id.

        Args:
            name: The database's name for messages, without a password.
            link: The connection to its entries, which is closed with the cluster.
            poll_s: The poll interval, which bounds the delay after a lost notification.

        Raises:
            ClusterUnavailable: The server is unreachable, or the cluster's entries are damaged.
        """
        self._links = link, link.apart()  # for ordinary operations, and for renewals
        try:
            super().__init__(name, *self._links)
        except BaseException:
            link.close()
            raise
        self._follower = Follower(self, "callboard-store-cluster", poll_s, link.notifications_reliable)

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return CHARACTERISTICS

    def _began_to_lead(self) -> None:
        """Use the connection that won for renewals, so that none has to open a new one, which could fail."""
        renewals, kv = self._links
        self._links = kv, renewals
        self._kv, self._renewals = kv, renewals

    def _ceased_to_lead(self) -> None:
        self._links[1].pool.drop_idle()

    def _listen(self) -> None:
        self._follower.start_listening(self._links[0].listen)

    def close(self) -> None:
        """Close connections and end the threads. Idempotent."""
        self._follower.close()
        self._closed = True
        for link in self._links:
            link.close()
