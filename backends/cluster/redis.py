"""The cluster on Redis: nodes that reach one server elect, lock and broadcast through it.

Leases count on the server's clock: who holds one trusts it no longer than its own clock says. The numbers that fence
are as durable as the server's `appendonly` makes them.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Final, Self

from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient
from callboard.backends.store.redis.opening import inspect
from callboard.backends.store.redis.options import RedisStoreOptions
from callboard.backends.store.redis.store import RedisStore
from callboard.core.records import Characteristics

from .base import guarded
from .follow import Follower
from .notes import BOUNDS, TIMEOUT_S, NotesCluster

if TYPE_CHECKING:
    from callboard.core.notes.store import NoteStore

CONNECTIONS_MAX: Final = 4
"""For everything but renewals and bells, which have one each."""
_OPTIONS: Final = RedisStoreOptions(goes_on=True)
"""After a replica took over that lacks the last writes, the cluster goes on: the store's epochs fence."""


class _Notes(RedisStore):
    """The server's notes."""

    def apart(self) -> Self:
        """Return the same on the connection that a store keeps for its heartbeats."""
        other = copy(self)
        other._client = self._beats  # noqa: SLF001 - of this class
        return other


class RedisCluster(NotesCluster):
    """`callboard.core.ports.ClusterBackend` on a Redis server."""

    _preposition = "on"
    _keeps_member = True

    def __init__(self, name: str, store: RedisStore, renewals: NoteStore) -> None:
        """Serve from these notes; see `open_redis_cluster`."""
        super().__init__(name, store, renewals)
        self._store = store
        self._follower = Follower(self, "callboard-redis-cluster", hears=store.rings_surely)

    @property
    def characteristics(self) -> Characteristics:
        """What it guarantees and what not."""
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
        self._follower.hear(self._store.listen)

    def close(self) -> None:
        """Close connections and end the threads; harmless when repeated."""
        self._follower.close()
        self._closed = True
        self._store.close()


def open_redis_cluster(url: str, timeout_s: float = TIMEOUT_S) -> RedisCluster:
    """Open the cluster on a Redis server; make it where there is none.

    Args:
        url: see `callboard.backends.store.redis.address.parse_address`.
        timeout_s: how long connecting, and each answer, may take.

    Raises:
        InvalidArgument: Raised when the address is none of Redis.
        ClusterUnavailable: Raised when the server can't be reached, or may not be used; the message says why.
    """
    address = parse_address(url)
    client = RedisClient(address, connect_s=timeout_s, answer_s=timeout_s, most=CONNECTIONS_MAX)
    renewals = RedisClient(address, connect_s=timeout_s, answer_s=timeout_s, most=1)
    try:
        with guarded("on"):
            store = _Notes(client, renewals, _OPTIONS, address.store_key, inspect(client))
        return RedisCluster(address.shown, store, store.apart())
    except BaseException:
        client.close()
        renewals.close()
        raise
