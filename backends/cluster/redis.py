"""The cluster on Redis: nodes that reach one server elect, lock and broadcast through it.

Leases expire by the server's clock, and a holder trusts one no longer than its own clock allows. Fencing numbers are as
durable as the server's `appendonly` setting makes them.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Final, Self

from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient
from callboard.backends.store.redis.options import RedisStoreOptions
from callboard.backends.store.redis.server_check import ServerCheck
from callboard.backends.store.redis.store import RedisStore
from callboard.core.records import Characteristics

from .base import guarded
from .kv import BOUNDS, TIMEOUT_S, KvCluster
from .subscriptions import Follower

if TYPE_CHECKING:
    from callboard.core.kv.store import KvStore

CONNECTIONS_MAX: Final = 2
"""The pool size for everything but renewals and notifications, which have one connection each."""
_OPTIONS: Final = RedisStoreOptions(goes_on=True)
"""After a replica took over that lacks the last writes, the cluster goes on: the store's epochs fence."""


class _Kv(RedisStore):
    """The server's key-value entries."""

    def __init__(self, client: RedisClient, renewals: RedisClient, check: ServerCheck) -> None:
        """Need neither persistence nor replicas: the job store's epochs fence, whatever this server forgets."""
        super().__init__(client, renewals, _OPTIONS, client.address.store_key, check)
        self._replicas = None

    def apart(self) -> Self:
        """Return a copy that uses the connection reserved for heartbeats."""
        other = copy(self)
        other._client = self._beats  # noqa: SLF001 - same class
        return other


class RedisCluster(KvCluster):
    """`callboard.core.ports.ClusterBackend` on a Redis server."""

    _preposition = "on"
    _keeps_member = True

    def __init__(self, name: str, store: RedisStore, renewals: KvStore) -> None:
        """Use these stores; see `open_redis_cluster`."""
        super().__init__(name, store, renewals)
        self._store = store
        self._follower = Follower(self, "callboard-redis-cluster", is_listening=store.notifications_reliable)

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return Characteristics(
            name="redis",
            durable=self._store.characteristics.durable,
            shared="by all machines that reach the server",
            limits=(
                "leases follow jumps of the server's clock: two nodes may then lead at once; the store obeys the newer",
                "a replica that takes over may give a number twice: the store's epochs still tell two leaders apart",
                *BOUNDS,
            ),
        )

    def _listen(self) -> None:
        self._follower.start_listening(self._store.listen)

    def close(self) -> None:
        """Close connections and end the threads. Idempotent."""
        self._follower.close()
        self._closed = True
        self._store.close()


def open_redis_cluster(url: str, timeout_s: float = TIMEOUT_S, *, holds_leases: bool = True) -> RedisCluster:
    """Open the cluster on a Redis server, creating it if necessary.

    Args:
        url: See `callboard.backends.store.redis.address.parse_address`.
        timeout_s: How long connecting, and each answer, may take.
        holds_leases: Refuse a server that may evict them. Commands to nodes need none.

    Raises:
        InvalidArgument: The address is not a valid Redis address.
        ClusterUnavailable: The server is unreachable or refuses access. The message says why.
    """
    address = parse_address(url)
    client = RedisClient(address, connect_s=timeout_s, answer_s=timeout_s, most=CONNECTIONS_MAX)
    renewals = RedisClient(address, connect_s=timeout_s, answer_s=timeout_s, most=1)
    try:
        with guarded("on"):
            check = ServerCheck(client)
            if holds_leases:
                check.require_no_eviction()
            store = _Kv(client, renewals, check)
        return RedisCluster(address.shown, store, store.apart())
    except BaseException:
        client.close()
        renewals.close()
        raise
