"""The cluster on ZooKeeper: nodes that reach one ensemble elect, lock and broadcast through it."""

from __future__ import annotations

import logging
import secrets
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.clock import SystemClock
from callboard.backends.cluster.base import ClusterBase, too_many_locks, too_many_nodes
from callboard.backends.cluster.checks import LOCKS_MAX, NODES_MAX
from callboard.backends.cluster.node_info import by_name, pack_info, unpack_info
from callboard.backends.cluster.subscriptions import Follower
from callboard.backends.extras import not_installed
from callboard.core.codec import BROADCAST_MAX_BYTES
from callboard.core.errors import ClusterUnavailable
from callboard.core.records import Characteristics, LockToken, NodeInfo, Term

from .address import ZookeeperAddress, parse_address
from .election import Election
from .layout import AREAS, ID, Paths, hashed, message_number, read_grant
from .leases import Alarms, Leases, close_all
from .requests import NoNodeError, add, change, children, create, delete, emptied, exists, failure, get, sync
from .session import Session

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from .requests import Request


TIMEOUT_S: Final = 2.0
MAIN_S: Final = 4.0
"""The timeout of the main session, which holds no leases. It bounds the detection of a dead connection."""
_OPEN_TRIES: Final = 5
_LOG: Final = logging.getLogger(__name__)
MESSAGES_MAX: Final = 1_000
"""The maximum retained broadcasts. ZooKeeper holds them in memory: 64 MiB at most."""
MESSAGES_AGE_S: Final = 600.0
PRUNE_S: Final = 10.0
"""The interval at which a sender prunes broadcasts that are too old or that others left behind."""
_PRUNE_MAX: Final = 200  # znodes examined per pruning pass
_clock = SystemClock()


class ZookeeperCluster(ClusterBase):
    """`callboard.core.ports.ClusterBackend` on a ZooKeeper ensemble."""

    def __init__(self, address: ZookeeperAddress, timeout_s: float) -> None:
        """Serve from this ensemble; see `open_zookeeper_cluster`."""
        self._follower = Follower(self, "callboard-zookeeper-cluster")
        self._main = Session(address, MAIN_S, timeout_s, self._follower.notify)
        try:
            self._cluster_id = _open(self._main, address)
        except BaseException:
            close_all([self._main])
            raise
        self._paths = Paths(address.base, self._cluster_id)
        self._alarms = Alarms()

        self._closed = False

        def open_session(asked_s: float) -> Session:
            if self._closed:
                raise ClusterUnavailable("this cluster backend was closed; open another")
            return Session(address, asked_s, timeout_s)

        self._leases = Leases(self._paths, open_session, self._alarms)
        self._election = Election(self._paths, self._main, open_session, self._alarms)
        self._messages = Messages(self._paths, self._main)

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return Characteristics(
            name="zookeeper",
            durable="numbers are the ensemble's transaction ids, on the disks of most of its servers (forceSync=yes)",
            shared="by all machines that reach the ensemble",
            limits=(
                "what a dead process held ends up to a tick of the ensemble late, after 1 s and two ticks at least",
                "locks and memberships end early when their holder closes, or reaches no server for 30 s or less",
                f"broadcasts: the last {MESSAGES_MAX:,} or 10 minutes; slower readers miss some",
                f"{LOCKS_MAX:,} locks, {NODES_MAX:,} nodes",
            ),
        )

    # Members

    def _register(self, info: NodeInfo, ttl_s: float) -> None:

        def full(count: int) -> None:
            if count >= NODES_MAX:
                raise too_many_nodes()

        self._leases.take(
            self._paths.named(self._paths.members, info.boot_id), pack_info(info), ttl_s, full, lambda _: True
        )

    def _unregister(self, boot_id: str) -> None:
        self._leases.drop(self._paths.named(self._paths.members, boot_id), lambda _: True)

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return the current members sorted by name, skipping malformed ones."""
        folder = self._paths.members
        _, listed = self._main.ask(sync(folder), children(folder))
        if isinstance(listed, Exception):
            raise emptied()
        names = listed[0][:NODES_MAX]
        found = self._main.ask(*(get(f"{folder}/{name}") for name in names))
        return by_name(map(_info_of, names, found, strict=False))

    # Locks

    def _acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None:
        """Acquire a lock for at most ttl_s. If the holder calls again, the lock is renewed for ttl_s.

        The token's ttl_s is what can be trusted: not longer than the session that holds the lock.
        """
        body = holder.encode()

        def full(count: int) -> None:
            if count >= LOCKS_MAX:
                raise too_many_locks()

        held = self._leases.take(
            self._paths.named(self._paths.locks, key), body, ttl_s, full, lambda grant: grant.body == body
        )
        return None if held is None else LockToken(key, holder, *held)

    def _release_lock(self, token: LockToken) -> bool:
        whose = (token.holder.encode(), token.number)
        return self._leases.drop(
            self._paths.named(self._paths.locks, token.key), lambda grant: (grant.body, grant.number) == whose
        )

    # Election

    def _campaign(self, owner: str, ttl_s: float) -> Term | None:
        return self._election.campaign(owner, ttl_s)

    def _renew(self, term: Term, ttl_s: float) -> bool:
        return self._election.renew(term, ttl_s)

    def _resign(self, term: Term) -> None:
        self._election.resign(term)

    def leader(self) -> Term | None:
        """Return the current term, or None."""
        return self._election.leader()

    # Broadcast

    def _broadcast(self, message: bytes) -> None:
        self._messages.send(message)

    def _newest(self) -> int:
        return self._messages.newest()

    # For the follower

    def messages_after(self, number: int, limit: int) -> Sequence[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts numbered above `number`, with None for an oversized one."""
        return self._messages.after(number, limit, self._changed)

    def poll(self) -> tuple[object, float | None]:
        """Return the snapshot that watchers compare, and set watches. There is no expiry to await."""
        found = self._main.ask(*(children(one, self._changed) for one in (self._paths.term, self._paths.members)))
        if any(isinstance(one, Exception) for one in found):
            raise emptied()
        return tuple((stat.pzxid, stat.cversion, stat.numChildren) for _, stat in found), None

    def _changed(self, _event: object) -> None:
        """Trigger a poll when a one-shot watch fires, as it also does when the connection is lost."""
        self._follower.notify()

    def close(self) -> None:
        """End the sessions, and so all that they hold, and the threads. Idempotent."""
        self._closed = True
        self._follower.close()
        self._alarms.close()
        self._election.close()
        self._leases.close()
        close_all([self._main])


def open_zookeeper_cluster(url: str, timeout_s: float = TIMEOUT_S) -> ZookeeperCluster:
    """Open the cluster on a ZooKeeper ensemble, creating it if necessary.

    Args:
        url: See `callboard.backends.cluster.zookeeper.address.parse_address`.
        timeout_s: How long connecting, and each answer, may take.

    Raises:
        InvalidArgument: The address is not a valid ZooKeeper address.
        UsageError: The address asks for SASL, and pure-sasl is not installed.
        ClusterUnavailable: The ensemble is unreachable or refuses access. The message says why.
    """
    address = parse_address(url)
    if address.sasl and find_spec("puresasl") is None:
        raise not_installed("auth=sasl in a ZooKeeper address needs", "pure-sasl", "zookeeper")
    return ZookeeperCluster(address, timeout_s)


def _open(session: Session, address: ZookeeperAddress) -> str:
    """Return the cluster's id, creating the cluster if necessary."""
    for parent in address.parents:
        [there] = session.ask(exists(parent))  # asked first: to create what is there already can need more rights
        if there is None:
            session.ask(create(parent))  # if another did meanwhile, that is as good
    for _ in range(_OPEN_TRIES):
        _, found = session.ask(sync(address.base), get(address.base))
        data = b"" if isinstance(found, Exception) else found[0]
        if data and not ID.match(data):
            raise ClusterUnavailable(f"{address.shown} holds something that is not a callboard cluster; name another")
        cluster_id = data.decode()
        if cluster_id and _is_whole(session, Paths(address.base, cluster_id)):
            return cluster_id
        made = secrets.token_hex(16)
        [done] = session.ask(_making(address.base, made, None if isinstance(found, Exception) else found[1].version))
        problem = failure(done)
        if not problem:
            return made
        _LOG.debug("another made the cluster: %s", problem)
    raise ClusterUnavailable(f"the cluster on {address.shown} could not be made: its nodes change too fast")


def _is_whole(session: Session, paths: Paths) -> bool:
    [listed] = session.ask(children(paths.root))
    return not isinstance(listed, Exception) and set(AREAS) <= set(listed[0])


def _making(base: str, cluster_id: str, version: int | None) -> Request:
    """Return the transaction that creates a cluster's folders. `version` is the base znode's, if it exists."""

    def fill(transaction: Any) -> None:
        if version is None:
            transaction.create(base, cluster_id.encode())
        else:
            transaction.set_data(base, cluster_id.encode(), version)
        root = f"{base}/{cluster_id}"
        transaction.create(root)
        for area in AREAS:
            transaction.create(f"{root}/{area}")

    return change(fill)


def _info_of(name: str, found: Any) -> NodeInfo | None:
    if isinstance(found, NoNodeError):
        return None  # it left meanwhile
    grant = read_grant(found)
    info = None if grant is None else unpack_info(grant.body)
    if info is None or hashed(info.boot_id) != name:
        _LOG.warning("a node's record in the cluster is malformed, left out: %s", name[:64])
        return None
    return info


# Broadcasts as sequential znodes, which subscribers list and senders prune.


class Messages:
    """One cluster's broadcasts."""

    def __init__(self, paths: Paths, session: Session) -> None:
        self._paths = paths
        self._session = session
        self._pruned_s = 0.0

    def send(self, body: bytes) -> None:
        """Send a broadcast, and delete the one that falls beyond the limit."""
        [sent] = self._session.ask(add(f"{self._paths.messages}/m-", body))
        if isinstance(sent, Exception):
            raise emptied()
        path, stat = sent
        number = message_number(path.rpartition("/")[2]) or 0
        if number > MESSAGES_MAX:
            self._remove(self._paths.message(number - MESSAGES_MAX))
        if _clock.boot_s() - self._pruned_s > PRUNE_S:
            self._pruned_s = _clock.boot_s()
            self._prune(number, stat.ctime)

    def newest(self) -> int:
        """Return the last broadcast's number, or 0 if there is none."""
        _, found = self._session.ask(sync(self._paths.messages), children(self._paths.messages))
        return max(_numbers(found), default=0)

    def after(self, number: int, limit: int, notify: Callable[[object], None]) -> Sequence[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts above `number`, with None for an oversized one. Call `notify` on new ones."""
        [listed] = self._session.ask(children(self._paths.messages, notify))
        numbers = [one for one in _numbers(listed) if one > number][:limit]
        found = self._session.ask(*(get(self._paths.message(one)) for one in numbers))
        return [(one, _body(got[0])) for one, got in zip(numbers, found, strict=True) if not isinstance(got, Exception)]

    def _prune(self, number: int, now_ms: int) -> None:
        """Delete broadcasts beyond the limits of number and age, by the server's clock."""
        [listed] = self._session.ask(children(self._paths.messages))
        oldest = _numbers(listed)[:_PRUNE_MAX]
        stats = self._session.ask(*(exists(self._paths.message(one)) for one in oldest))
        for one, stat in zip(oldest, stats, strict=True):
            if stat is not None and (one <= number - MESSAGES_MAX or now_ms - stat.ctime > MESSAGES_AGE_S * 1000):
                self._remove(self._paths.message(one))

    def _remove(self, path: str) -> None:
        """Delete a broadcast without waiting. If that fails, the next pruning finds it."""
        self._session.send(delete(path), lambda _: None)


def _numbers(listed: Any) -> list[int]:
    if isinstance(listed, Exception):
        raise emptied()
    return sorted(number for name in listed[0] if (number := message_number(name)) is not None)


def _body(data: bytes) -> bytes | None:
    if len(data) <= BROADCAST_MAX_BYTES:
        return data
    _LOG.warning("a broadcast in ZooKeeper is over %s bytes: left out", BROADCAST_MAX_BYTES)
    return None
