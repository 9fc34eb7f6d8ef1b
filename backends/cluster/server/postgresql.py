"""The `store` cluster on PostgreSQL. Its transactions send NOTIFY when they commit."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.cluster.base import guarded
from callboard.backends.cluster.kv import TIMEOUT_S, KvCluster
from callboard.backends.cluster.subscriptions import POLL_S, Follower
from callboard.backends.store.sql.options import SqlStoreOptions
from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.backends.store.sql.postgresql.store import PostgresqlStore
from callboard.backends.store.sql.statements import PREFIX
from callboard.backends.threads import started
from callboard.core.errors import QueueError

from .backend import CHARACTERISTICS, Link, ServerCluster

if TYPE_CHECKING:
    import threading

    from callboard.backends.store.sql.postgresql.database import Database
    from callboard.core.records import Characteristics, Term

CONNECT_TIMES: Final = 2.5
"""The connect timeout as a multiple of the reply timeout. Connecting takes up to six round trips."""


class _Link(Link, PostgresqlStore):
    """`Link` of PostgreSQL."""

    _database: Database

    def __init__(self, address: PostgresqlAddress, prefix: str, timeout_s: float) -> None:
        super().__init__(address, SqlStoreOptions(busy_s=timeout_s, table_prefix=prefix))
        self.pool.resize(1)
        self._database.set_up = lambda _connection: None  # key-value entries use no sequence
        self._database.silent_s = timeout_s


class PostgresqlCluster(ServerCluster):
    """The cluster in a PostgreSQL database."""

    def __init__(self, url: str, *, prefix: str = PREFIX, timeout_s: float = TIMEOUT_S, poll_s: float = POLL_S) -> None:
        """Connect, and create the tables if necessary.

        Args:
            url: postgresql://USER:PASSWORD@HOST:PORT/DATABASE, as for the job store.
            prefix: The prefix of table names, as for the job store.
            timeout_s: The statement timeout, which should be well below a term's TTL.
            poll_s: The poll interval, which bounds the delay after a lost notification.

        Raises:
            InvalidArgument: The address can't be read.
            ClusterUnavailable: The server can't be reached, or this user can't make the tables.
        """
        address = PostgresqlAddress(url, CONNECT_TIMES * timeout_s)
        with guarded():
            link = _Link(address, prefix, timeout_s)
        super().__init__(address.name, link, poll_s)


class NodeCluster(KvCluster):
    """The cluster of a node in its own job store, on that store's connections. Only a leader opens one more.

    Until that one is open, and while the server has none left, renewals use the store's too.
    """

    in_node_store = True

    def __init__(self, store: PostgresqlStore) -> None:
        """Use an open store, which the caller closes. Raises ClusterUnavailable."""
        super().__init__(store.name, store, store)
        self._store, self._own = store, store.with_own_connection(TIMEOUT_S)
        self._connecting: threading.Thread | None = None
        self._leads = False
        self._follower = Follower(self, "callboard-store-cluster", is_listening=store.notifications_reliable)

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return CHARACTERISTICS

    def _renew(self, term: Term, ttl_s: float) -> bool:
        self._renewals = self._own if self._own.pool.has_idle else self._store
        if self._renewals is self._store:
            self._began_to_lead()
        return super()._renew(term, ttl_s)

    def _began_to_lead(self) -> None:
        """Connect in the background: that takes up to six round trips, which a term can't wait for."""
        self._leads = True
        if self._connecting is None or not self._connecting.is_alive():
            with suppress(RuntimeError):  # out of threads; the next renewal tries again
                self._connecting = started(self._connect, "callboard-cluster-connect")

    def _connect(self) -> None:
        with suppress(QueueError):  # as above; an outage also fails the renewal, which reports it
            self._own.store_now_ms()
        if not self._leads:
            self._own.pool.drop_idle()

    def _ceased_to_lead(self) -> None:
        self._leads, self._renewals = False, self._store
        self._own.pool.drop_idle()

    def _listen(self) -> None:
        self._follower.start_listening(self._store.listen)

    def close(self) -> None:
        """Close the leader's connection and end the thread. Idempotent."""
        self._follower.close()
        self._closed = True
        self._own.pool.close()
