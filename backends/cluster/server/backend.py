"""The `store` cluster on a database server: nodes that share a job store's database elect, lock and broadcast there.

Leases count on the server's clock. Acts take turns on one connection; a leader has a second one for its renewals.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Any, Protocol, Self, cast

from callboard.backends.cluster.follow import Follower
from callboard.backends.cluster.notes import BOUNDS, NotesCluster
from callboard.backends.store.sql.standing import StandingStore
from callboard.core.records import Characteristics

if TYPE_CHECKING:
    from callboard.backends.store.sql.pool import Pool


class _Pooled(Protocol):
    """A server's `Database`."""

    pool: Pool[Any]


class Link(StandingStore):
    """A server's notes, on one connection that is opened when it is needed."""

    @property
    def pool(self) -> Pool[Any]:
        """Holds that connection."""
        return cast("_Pooled", self._database).pool

    def apart(self) -> Self:
        """Return the same notes and bells, on another connection."""
        other, database = copy(self), copy(self._database)
        cast("_Pooled", database).pool = self.pool.another()
        other._database = database  # noqa: SLF001 - of this class
        return other


class ServerCluster(NotesCluster):
    """`callboard.core.ports.ClusterBackend` in a server's database, for all who can reach it."""

    _keeps_member = True

    def __init__(self, name: str, link: Link, poll_s: float) -> None:
        """Read which cluster it is.

        Args:
            name: the database's, for messages, without a password.
            link: to its notes; closed with the cluster.
            poll_s: how late a change is seen that no bell told of.

        Raises:
            ClusterUnavailable: Raised when the server can't be reached, or the cluster's notes are damaged.
        """
        self._links = link, link.apart()  # for acts, and for renewals
        try:
            super().__init__(name, *self._links)
        except BaseException:
            link.close()
            raise
        self._follower = Follower(self, "callboard-store-cluster", poll_s, link.rings_surely)

    @property
    def characteristics(self) -> Characteristics:
        """What it guarantees and what not."""
        return Characteristics(
            name="store",
            durable="as durable as the database's commits",
            shared="by all who reach the database",
            limits=(
                "leases count on the server's clock: where it is set, a term can end early (the epoch fences)",
                "a failover of the database that loses commits can give a number again",
                *BOUNDS,
            ),
        )

    def _began_to_lead(self) -> None:
        """The connection that has won is the one for renewals: none has to wait for a new one, or may find none."""
        renewals, acts = self._links
        self._links = acts, renewals
        self._acts, self._renewals = acts, renewals

    def _ceased_to_lead(self) -> None:
        self._links[1].pool.drop_idle()

    def _listen(self) -> None:
        self._follower.hear(self._links[0].listen)

    def close(self) -> None:
        """Close connections and end the threads; harmless when repeated."""
        self._follower.close()
        self._closed = True
        for link in self._links:
            link.close()
