"""The cluster backend on etcd. Each operation is a conditional transaction, and whatever expires has a lease.

Fencing numbers are etcd's revisions, which grow with every write for the life of its data. Its leases last whole
seconds, and no less than its own elections allow, so a granted TTL may exceed the requested one.
"""

from __future__ import annotations

import logging
import secrets
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.cluster.base import ClusterBase, too_many_locks, too_many_nodes
from callboard.backends.cluster.checks import LOCKS_MAX, NODES_MAX
from callboard.backends.cluster.node_info import by_name, pack_info, unpack_info
from callboard.backends.cluster.subscriptions import Follower
from callboard.core.codec import BROADCAST_MAX_BYTES
from callboard.core.errors import ClusterUnavailable
from callboard.core.records import Characteristics, LockToken

from . import requests as ask
from .client import AnswerTooLarge, EtcdClient, LeaseGone, Login
from .notifier import EtcdNotifier
from .operations import ROUNDS, EtcdTerms, sent_before, whole_s

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import NodeInfo

TIMEOUT_S: Final = 2.0
POLL_S: Final = 1.0
MESSAGES_MAX: Final = 1_000
MESSAGES_AGE_S: Final = 120
"""The longest retention of a broadcast. The shortest is half of it."""
_TRIM: Final = 50  # old broadcasts are deleted this many at a time, not on every send
_DELETES_MAX: Final = 100  # etcd allows 128 operations per transaction
_LARGE: Final = 10  # this many values of the maximum size (1.5 MiB) fit into a response
_LOG: Final = logging.getLogger(__name__)


class EtcdCluster(EtcdTerms, ClusterBase):
    """`callboard.core.ports.ClusterBackend` on etcd; see `open_etcd_cluster`."""

    def __init__(self, client: EtcdClient, renewals: EtcdClient, watch_client: EtcdClient) -> None:
        """Use these clients. Renewals and notifications each have their own connection."""
        super().__init__(client, renewals)
        self._cluster_id = self._id.decode()
        self._nodes, self._locks = self._at + b"node/", self._at + b"lock/"
        self._messages, self._sent = self._at + b"message/", self._at + b"sent"
        self._lock = threading.Lock()
        self._leases: dict[str, tuple[int, int]] = {}  # by boot id: the seconds that were asked for, and the lease
        self._message_lease = (0, 0.0)  # the lease for new messages, and until when it is used
        self._follower = Follower(self, "callboard-etcd-cluster", POLL_S)
        watched = [
            ask.watch(self._term_key, prefix=False),
            ask.watch(self._nodes, prefix=True),
            ask.watch(self._sent, prefix=False),
        ]
        self._notifier = EtcdNotifier(watch_client, watched, self._follower.notify)

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return Characteristics(
            name="etcd",
            durable="numbers are etcd's revisions, on the disks of most of its servers before they are given",
            shared="by all machines that reach etcd",
            limits=(
                "leases last whole seconds, 1.5 election timeouts of etcd at least, and may end half a second late",
                "when etcd's own leader changes, every lease restarts: a failover may then take a ttl longer",
                "a snapshot of etcd's that is restored may give numbers twice: the store refuses older terms",
                f"broadcasts: the last {MESSAGES_MAX:,} or {MESSAGES_AGE_S // 2} s; slower readers miss some",
                f"{LOCKS_MAX:,} locks, {NODES_MAX:,} nodes",
            ),
        )

    # Members

    def _register(self, info: NodeInfo, ttl_s: float) -> None:
        key, encoded = self._nodes + info.boot_id.encode(), pack_info(info)
        for _ in range(ROUNDS):
            try:
                lease = self._members_lease(info.boot_id, key, whole_s(ttl_s))
                if not self._transact(ask.has_value(key, encoded), ask.has_lease(key, lease)).held:
                    before = self._transact(do=[ask.put(key, encoded, lease)]).parts[0].prev_kv.lease
                    self._revoke(0 if before == lease else before)
            except LeaseGone:
                self._forget(info.boot_id)
                continue
            return
        raise ClusterUnavailable(f"the membership's lease on {self._shown} expired on every attempt")

    def _members_lease(self, boot_id: str, key: bytes, seconds: int) -> int:
        """Renew and return a member's lease, or grant a new one."""
        with self._lock:
            asked, lease = self._leases.get(boot_id, (0, 0))
        if lease and asked == seconds and self._client.keep(lease):
            return lease
        known = self._transact(do=[ask.get(key), ask.count(self._nodes)])
        if known.found() is None and known.parts[1].count >= NODES_MAX:
            raise too_many_nodes()
        lease, _ = self._client.grant(seconds)
        with self._lock:
            if len(self._leases) >= NODES_MAX:
                self._leases.clear()  # those members get new leases
            self._leases[boot_id] = (seconds, lease)
        return lease

    def _forget(self, boot_id: str) -> None:
        with self._lock:
            self._leases.pop(boot_id, None)

    def _unregister(self, boot_id: str) -> None:
        self._forget(boot_id)
        for gone in self._transact(do=[ask.delete(self._nodes + boot_id.encode())]).parts[0].prev_kvs:
            self._revoke(gone.lease)

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return the current members sorted by name, skipping malformed ones."""
        found = self._transact(do=[ask.scan(self._nodes, NODES_MAX)]).parts[0].kvs
        return by_name(map(self._node_of, found))

    def _node_of(self, kv: Any) -> NodeInfo | None:
        info = unpack_info(bytes(kv.value))
        if info is not None and (not kv.lease or kv.key != self._nodes + info.boot_id.encode()):
            _LOG.warning("a node on etcd is under another node's key or has no lease, left out: %s", info.boot_id)
            return None
        return info

    # Locks

    def _acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None:
        at = self._locks + key.encode()
        for _ in range(ROUNDS):
            seen = self._transact(do=[ask.get(at), ask.count(self._locks)])
            kv = seen.found()
            if kv is not None and not kv.lease:
                self._remove(kv, "a lock without a lease")
                continue
            if kv is not None and kv.value != holder.encode():
                return None
            if kv is None and seen.parts[1].count >= LOCKS_MAX:
                raise too_many_locks()
            got = self._lock_as(at, holder, whole_s(ttl_s), kv)
            if got is not None:
                return LockToken(key, holder, *got)
        return None  # others acquired and released it during every try

    def _lock_as(self, at: bytes, holder: str, seconds: int, kv: Any) -> tuple[int, float] | None:
        """Acquire a free lock, or our own with a new lease. Return its number and TTL, or None if it changed."""
        lease, granted_s = self._client.grant(seconds)
        same = ask.created(at, 0) if kv is None else ask.modified(at, kv.mod_revision)
        done = self._transact(same, do=[ask.put(at, holder.encode(), lease)], other=[ask.get(at)])
        number = done.revision if kv is None else int(kv.create_revision)
        if not done.held:
            number = sent_before(done.found(), lease)
        if not number:
            self._revoke(lease)
            return None
        self._revoke(0 if kv is None else kv.lease)
        return number, granted_s

    def _release_lock(self, token: LockToken) -> bool:
        at = self._locks + token.key.encode()
        done = self._transact(
            ask.created(at, token.number), ask.has_value(at, token.holder.encode()), do=[ask.delete(at)]
        )
        for gone in done.parts[0].prev_kvs if done.held else ():
            self._revoke(gone.lease)
        return done.held

    # Broadcast

    def _broadcast(self, message: bytes) -> None:
        at = self._messages + secrets.token_hex(16).encode()
        for _ in range(ROUNDS):
            lease = self._lease_of_messages()
            try:
                done = self._transact(
                    ask.created(at, 0),
                    do=[ask.put(at, message, lease), ask.put(self._sent, b""), ask.count(self._messages)],
                )
            except LeaseGone:
                self._message_lease = (0, 0.0)
                continue
            if done.held:  # else an earlier sending of this call had arrived
                self._trim(int(done.parts[2].count) - MESSAGES_MAX)
            return
        raise ClusterUnavailable(f"the broadcasts' lease on {self._shown} expired on every attempt")

    def _lease_of_messages(self) -> int:
        """Return the lease that recent broadcasts share. A grant for each would cost more than the message."""
        lease, until_s = self._message_lease
        if not lease or time.monotonic() >= until_s:
            until_s = time.monotonic() + MESSAGES_AGE_S / 2
            lease, _ = self._client.grant(MESSAGES_AGE_S)
            self._message_lease = (lease, until_s)
        return lease

    def _trim(self, over: int) -> None:
        if over <= 0:
            return
        limit = min(over + min(_TRIM, MESSAGES_MAX // 2), _DELETES_MAX)
        old = self._transact(do=[ask.oldest(self._messages, limit, keys_only=True)]).parts[0].kvs
        self._transact(do=[ask.delete(kv.key) for kv in old])

    def _listen(self) -> None:
        self._notifier.listen()

    def _newest(self) -> int:
        return self._transact(do=[ask.get(self._sent)]).revision

    # For the follower

    def messages_after(self, number: int, limit: int) -> Sequence[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts with a revision above `number`, with None for an oversized one."""
        last = self._transact(do=[ask.get(self._sent)]).found()
        if last is not None and last.mod_revision <= number:
            return ()  # an empty poll then costs etcd no range scan
        try:
            found = self._transact(do=[ask.oldest(self._messages, limit, number)]).parts[0].kvs
        except AnswerTooLarge:
            found = self._transact(do=[ask.oldest(self._messages, min(limit, _LARGE), number)]).parts[0].kvs
            self._follower.notify()  # to read the rest
        return [
            (int(kv.create_revision), bytes(kv.value) if len(kv.value) <= BROADCAST_MAX_BYTES else None) for kv in found
        ]

    def poll(self) -> tuple[object, float | None]:
        """Return the snapshot that watchers compare. There is no expiry to await, as etcd notifies of it."""
        done = self._transact(do=[ask.get(self._term_key), ask.newest(self._nodes)])
        term, last = done.found(), done.found(1)
        return (term and term.create_revision, done.parts[1].count, last and last.mod_revision), None

    def close(self) -> None:
        """Close connections and end the threads. Idempotent."""
        self._notifier.close()
        self._follower.close()
        for client in (self._renewals, self._client):
            client.close()


def open_etcd_cluster(url: str, timeout_s: float = TIMEOUT_S) -> EtcdCluster:
    """Open the cluster on etcd, creating it if necessary.

    Args:
        url: See `callboard.backends.cluster.etcd.address.parse_address`.
        timeout_s: How long an answer may take, at all servers together.

    Raises:
        InvalidArgument: The address is not a valid etcd address, or a certificate file can't be read.
        ClusterUnavailable: No server is reachable, or access is refused. The message says why.
    """
    login = Login(url)
    clients = [EtcdClient(login, timeout_s) for _ in range(3)]
    try:
        return EtcdCluster(*clients)
    except BaseException:
        for client in clients:
            client.close()
        raise
