"""The cluster of a node on the connections of its own job store."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from callboard.backends.cluster.kv import TIMEOUT_S, KvCluster
from callboard.backends.cluster.subscriptions import Follower
from callboard.backends.threads import started
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    import threading

    from callboard.backends.store.redis.store import RedisStore
    from callboard.backends.store.sql.mariadb.store import MariadbStore
    from callboard.backends.store.sql.postgresql.store import PostgresqlStore
    from callboard.core.records import Characteristics, Term

    ServerStore = PostgresqlStore | MariadbStore | RedisStore


class NodeCluster(KvCluster):
    """The cluster of a node in its own job store, on that store's connections. Only a leader opens one more.

    Until that one is open, and while the server has none left, renewals use the store's too.
    """

    in_node_store = True

    def __init__(self, store: ServerStore) -> None:
        """Use an open store, which the caller closes. Raises ClusterUnavailable."""
        super().__init__(store.name, store, store)
        self._store, self._own = store, store.with_own_connection(TIMEOUT_S)
        self._connecting: threading.Thread | None = None
        self._leads = False
        self._follower = Follower(self, "callboard-store-cluster", is_listening=store.notifications_reliable)

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        from .backend import CHARACTERISTICS  # noqa: PLC0415 - a node on Redis does without the SQL stores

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
