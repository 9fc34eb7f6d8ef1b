"""The cluster on Consul: nodes that reach agents of one datacenter elect, lock and broadcast through it.

A lease is a session tied to a TTL check (leases.py). A term or lock is a key that a session holds (keys.py).
"""

from __future__ import annotations

import base64
import hashlib
import logging
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.clock import SystemClock
from callboard.backends.cluster.base import ClusterBase
from callboard.backends.cluster.checks import NODES_MAX
from callboard.backends.cluster.node_info import by_name, pack_info, unpack_info
from callboard.backends.cluster.subscriptions import Follower
from callboard.core.errors import ClusterUnavailable
from callboard.core.records import Characteristics, LockToken, NodeInfo, Term

from .address import parse_address
from .client import OK, ConsulClient, rows
from .keys import CONSISTENT, MESSAGES_KEPT, Bus, HeldKey, Keys, held_of
from .leases import AGAIN_S, Lease, Leases, StandbyLease, deregister, pass_check, register
from .notifier import HOLD_S, ConsulNotifier

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import Clock, Subscription

    from .address import ConsulAddress


TIMEOUT_S: Final = 2.0
POLL_S: Final = 1.0
TERMS_MAX: Final = 64
"""The number of its own terms that this client remembers. It holds only one at a time."""
_PART: Final = 500
"""The maximum characters per service metadata value; Consul allows 512 bytes."""
_PARTS_MAX: Final = 60
_LEAVING_S: Final = 0.5
_LOG: Final = logging.getLogger(__name__)


@dataclass
class _Own:
    """A term that this client was granted.

    Attributes:
        sure_s: The local clock time before which its TTL check can't have expired.
    """

    term: Term
    lease: Lease
    ttl_s: float
    sure_s: float


class ConsulCluster(ClusterBase):
    """`callboard.core.ports.ClusterBackend` on Consul."""

    def __init__(self, client: ConsulClient, renewals: ConsulClient, watch_client: ConsulClient, clock: Clock) -> None:
        """Serve from these agents; see `open_consul_cluster`."""
        self._client, self._renewals = client, renewals
        self._clock = clock
        self._keys = Keys(client)
        self._cluster_id = self._keys.cluster_id
        self._leases = Leases(client, renewals)
        self._spare = StandbyLease(self._leases, clock)
        self._members = Members(client)
        self._bus = Bus(self._keys)
        self._follower = Follower(self, "callboard-consul-cluster", poll_s=POLL_S)
        self._notifier = ConsulNotifier(watch_client, self._follower.notify)
        self._own: dict[str, _Own] = {}
        self._lock = threading.Lock()

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        return Characteristics(
            name="consul",
            durable="yes, where its servers have a data directory: most of them have written a change before it counts",
            shared="by all machines with an agent of the datacenter",
            limits=(
                "a term or lock ends with its TTL check, which an agent counts; if that dies too, 5 to 10 s later",
                "a term is renewed only through the agent that it was made at: a leader needs its agent",
                f"broadcasts: the last {MESSAGES_KEPT:,}; slower readers miss some; each is a Raft write",
                f"{NODES_MAX:,} nodes; locks are not counted, each that is held is a service with a check",
                "what was held stays on the agent as a service in the state critical for 1 to 1.5 minutes",
            ),
        )

    # Members

    def _register(self, info: NodeInfo, ttl_s: float) -> None:
        self._keys.state(consistent=False)  # raises if Consul was emptied
        self._members.register(info, ttl_s)

    def _unregister(self, boot_id: str) -> None:
        self._members.unregister(boot_id)

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return the current members sorted by name, skipping malformed ones."""
        return self._members.nodes()

    # Locks

    def _acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None:
        path = self._path(key)
        row = self._keys.row(path)
        old = held_of(row, key) if row is not None else None
        if row is not None and row.session and (old is None or old.holder != holder):
            return None
        held = self._take(path, key, holder, ttl_s, self._leases.make(ttl_s), old)
        if held is None:
            return None
        if old is not None:
            self._leases.drop(old.session, old.handle)
        return LockToken(key, holder, held.number, ttl_s)

    def _release_lock(self, token: LockToken) -> bool:
        path = self._path(token.key)
        row = self._keys.row(path)
        held = held_of(row, token.key) if row is not None else None
        if held is None or held.holder != token.holder or held.number != token.number:
            return False
        freed = self._keys.free(path, held)
        self._leases.drop(held.session, held.handle)
        return freed

    def _path(self, key: str) -> str:
        """Return a lock's key path. Its name may have any characters, so it is hashed and stored in the value."""
        return f"{self._keys.root}locks/{hashlib.sha256(key.encode()).hexdigest()}"

    def _take(
        self,
        path: str,
        key: str,
        holder: str,
        ttl_s: float,
        lease: Lease,
        old: HeldKey | None = None,
    ) -> HeldKey | None:
        """Acquire a key with an unused lease. On failure, end the lease."""
        held = None
        try:
            held = self._keys.take(path, key, holder, ttl_s, lease, old)
        finally:
            if held is None:  # lost or unknown: the lease must not hold the key until its TTL
                self._leases.drop(lease.session, lease.handle, lease.endpoint)
        return held

    # Election

    def _campaign(self, owner: str, ttl_s: float) -> Term | None:
        if self._keys.state().term is not None:
            self._spare.keep(ttl_s)
            return None
        begun_s = self._clock.boot_s()
        lease = self._spare.take(ttl_s) or self._leases.make(ttl_s)
        held = self._take(self._keys.term, "", owner, ttl_s, lease)
        if held is None:
            return None
        term = Term(held.number, owner, ttl_s, lease.handle)
        if self._clock.boot_s() - begun_s >= ttl_s:
            self._leases.drop(lease.session, lease.handle, lease.endpoint)  # won too late to be trusted
            return None
        with self._lock:
            while len(self._own) >= TERMS_MAX:
                self._own.pop(next(iter(self._own)))
            self._own[term.handle] = _Own(term, lease, ttl_s, begun_s + ttl_s)
        return term

    def _renew(self, term: Term, ttl_s: float) -> bool:
        own = self._own.get(term.handle)
        if own is None or (own.term.number, own.term.owner) != (term.number, term.owner):
            return False
        begun_s = self._clock.boot_s()
        known = self._leases.keep(own.lease, ttl_s, changed=ttl_s != own.ttl_s)
        # After sure_s the check may have expired on the agent, although the servers still show the session.
        kept = known and self._clock.boot_s() < own.sure_s and self._holds(own)
        if kept:
            own.ttl_s, own.sure_s = ttl_s, begun_s + ttl_s
            return True
        with self._lock:
            self._own.pop(term.handle, None)
        self._leases.drop(own.lease.session, own.lease.handle, own.lease.endpoint)
        return False

    def _holds(self, own: _Own) -> bool:
        """Return True if the key is held by exactly this term's session."""
        held = self._keys.state(self._renewals).term
        return held is not None and (held.session, held.number) == (own.lease.session, own.term.number)

    def _resign(self, term: Term) -> None:
        own = self._own.get(term.handle)
        if own is not None and own.term[:2] == term[:2]:
            with self._lock:
                self._own.pop(term.handle, None)
            self._leases.end(own.lease.session, own.lease.handle, own.lease.endpoint)
            return
        held = self._keys.state(self._renewals).term
        if held is not None and (held.number, held.holder, held.handle) == (term.number, term.owner, term.handle):
            self._leases.end(held.session, held.handle)

    def leader(self) -> Term | None:
        """Return the current term, or None."""
        held = self._keys.state().term
        return Term(held.number, held.holder, held.ttl_s, held.handle) if held is not None else None

    def watch(self, callback: Callable[[], None]) -> Subscription:
        """Call back when leadership or membership may have changed, and once soon."""
        self._notifier.listen(f"health/service/{self._members.service}", ("filter", 'Service.ID == "-"'))
        return super().watch(callback)

    # Broadcast

    def _broadcast(self, message: bytes) -> None:
        self._bus.send(message)

    def _newest(self) -> int:
        return self._bus.newest()

    # For the follower

    def messages_after(self, number: int, limit: int) -> Sequence[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts numbered above `number`, with None for an oversized one."""
        return self._bus.after(number, limit)

    def poll(self) -> tuple[object, float | None]:
        """Return the snapshot that watchers compare. There is no expiry to await, as Consul deletes expired keys."""
        term = self._keys.state().term
        return (term.number if term is not None else 0, self._members.version()), None

    def _listen(self) -> None:
        self._notifier.listen(f"kv/{self._keys.root}state/", ("recurse", ""))

    def close(self) -> None:
        """Close connections and end the threads. Idempotent."""
        self._spare.close()
        self._leases.close()
        self._members.close()
        self._notifier.close()
        self._follower.close()
        self._client.close()
        self._renewals.close()


def open_consul_cluster(url: str, timeout_s: float = TIMEOUT_S, clock: Clock | None = None) -> ConsulCluster:
    """Open an installation's cluster in a Consul datacenter, creating it if necessary.

    Args:
        url: See `callboard.backends.cluster.consul.address.parse_address`.
        timeout_s: How long connecting, and each answer, may take.
        clock: The local clock.

    Raises:
        InvalidArgument: The address is not a valid Consul address.
        ClusterUnavailable: No agent is reachable, or access is refused. The message says why.
    """
    address = parse_address(url)
    client, renewals = ConsulClient(address, timeout_s), ConsulClient(address, timeout_s)
    watch_client = ConsulClient(address, timeout_s, hold_s=HOLD_S, connections=2)
    try:
        _check_datacenter(client, address)
        return ConsulCluster(client, renewals, watch_client, clock or SystemClock())
    except BaseException:
        for each in (client, renewals, watch_client):
            each.close()
        raise


def _check_datacenter(client: ConsulClient, address: ConsulAddress) -> None:
    """Check that the agents are in the named datacenter, as a session can't hold another datacenter's keys."""
    if not address.dc:
        return
    answer = client.get("catalog/datacenters")
    own = answer.data[0] if answer.status == OK and isinstance(answer.data, list) and answer.data else ""
    if own != address.dc:
        raise ClusterUnavailable(
            f"cluster on {address.shown}: its agents are not in the datacenter {address.dc}: name agents that are"
        )


# Members, each a service with a TTL check that its node passes. Only joining, leaving or changing is a write.


class _OwnMember(NamedTuple):
    """A registration that this client made."""

    meta: dict[str, str]
    ttl_s: float
    endpoint: int


class Members:
    """The registration and listing of nodes."""

    def __init__(self, client: ConsulClient) -> None:
        self._client = client
        self.service = f"{client.address.name}-node"
        self._own: dict[str, _OwnMember] = {}
        self._closed = threading.Event()

    def register(self, info: NodeInfo, ttl_s: float) -> None:
        """Make the node a member until ttl_s from now."""
        service = self._id(info.boot_id)
        meta = _meta_of(info)
        own = self._own.get(info.boot_id)
        if own is not None and own.meta == meta and own.ttl_s == ttl_s:
            try:
                if pass_check(self._client, service, own.endpoint):
                    return
            except ClusterUnavailable as error:
                _LOG.info("a member's agent does not answer, using another one: %s", error)
        if own is None and len(self._rows()) >= NODES_MAX:
            raise self._client.unavailable(f"has {NODES_MAX:,} nodes, which is its limit")
        endpoint = register(self._client, service, self.service, ttl_s, meta=meta)
        if len(self._own) < NODES_MAX:
            self._own[info.boot_id] = _OwnMember(meta, ttl_s, endpoint)
        self._await(lambda: any(_meta(row) == meta and _passing(row) for row in self._rows(service)), ttl_s, service)

    def unregister(self, boot_id: str) -> None:
        """End a node's membership at once."""
        service = self._id(boot_id)
        own = self._own.pop(boot_id, None)
        if own is None and not self._rows(service):
            return
        deregister(self._client, service, own.endpoint if own else None)
        self._await(lambda: not self._rows(service), _LEAVING_S, "")

    def _await(self, done: Callable[[], bool], most_s: float, needed: str) -> None:
        """Poll until a change is visible. Agents sync to Consul's servers in the background, without notice."""
        end_s = time.monotonic() + min(most_s, self._client.timeout_s)
        while not done():
            if time.monotonic() > end_s:
                if needed:
                    raise self._client.unavailable("does not show a node that was registered at its agent")
                return  # its check ends it, and Consul removes it
            self._closed.wait(AGAIN_S)

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return the current members sorted by name, skipping malformed ones."""
        infos = {info.boot_id: info for row in self._rows() if _passing(row) and (info := _info(row)) is not None}
        return by_name(infos.values())

    def version(self) -> int:
        """Return an index that changes whenever a member joins, leaves or changes, and sometimes otherwise."""
        nobody = ("filter", 'Service.ID == "-"')  # only the index is needed
        return self._client.get(f"health/service/{self.service}", nobody).cursor

    def _rows(self, service: str = "") -> list[dict[str, Any]]:
        only = [("filter", f'Service.ID == "{service}"')] if service else []
        answer = self._client.get(f"health/service/{self.service}", CONSISTENT, *only)
        return list(rows(answer, self._client, 2 * NODES_MAX))

    def _id(self, boot_id: str) -> str:
        return f"{self.service}-{hashlib.sha256(boot_id.encode()).hexdigest()[:32]}"

    def close(self) -> None:
        """Interrupt all waits."""
        self._closed.set()


def _meta_of(info: NodeInfo) -> dict[str, str]:
    """Encode a NodeInfo as service metadata, split into values that Consul accepts."""
    text = base64.b64encode(pack_info(info)).decode("ascii")
    return {f"part{n:02}": text[n * _PART : (n + 1) * _PART] for n in range(-(-len(text) // _PART))}


def _info(row: dict[str, Any]) -> NodeInfo | None:
    meta = _meta(row)
    text = "".join(meta.get(f"part{n:02}", "") for n in range(min(len(meta), _PARTS_MAX)))
    try:
        return unpack_info(base64.b64decode(text, validate=True))
    except ValueError:
        return unpack_info(None)  # logs the warning


def _meta(row: dict[str, Any]) -> dict[str, str]:
    match row:
        case {"Service": {"Meta": dict(meta)}}:
            return {str(key): value for key, value in meta.items() if isinstance(value, str)}
        case _:
            return {}


def _passing(row: dict[str, Any]) -> bool:
    """Return True if the node's own check passes and its agent is alive. The machine's other checks are ignored."""
    service, checks = row.get("Service"), row.get("Checks")
    if not isinstance(service, dict) or not isinstance(checks, list):
        return False
    own = f"service:{service.get('ID')}"
    status = {check.get("CheckID"): check.get("Status") for check in checks if isinstance(check, dict)}
    return status.get(own) == "passing" and status.get("serfHealth", "passing") == "passing"
