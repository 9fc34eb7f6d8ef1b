"""The cluster backend on any job store's database: terms, locks, members and broadcasts are key-value entries.

The decisions are in `core/cluster/leases.py` and `broadcasts.py`. This module has the reads, writes and polling.
`RenewedMembership` tracks the last registration of this process.
"""

from __future__ import annotations

import logging
import math
import random
import secrets
import time
from typing import TYPE_CHECKING, ClassVar, Final, Literal, NamedTuple

from callboard.core.cluster import broadcasts, leases
from callboard.core.cluster import counters as cluster
from callboard.core.cluster.counters import HEAD, Damaged
from callboard.core.cluster.leases import LOCK, MEMBER, THE_TERM, Now
from callboard.core.codec import BROADCAST_MAX_BYTES
from callboard.core.errors import ClusterReset, ClusterUnavailable, StoreReset
from callboard.core.kv.values import ByIds, InList
from callboard.core.records import LockToken, Term

from .base import ClusterBase, guarded, too_many_locks, too_many_nodes
from .checks import LOCKS_MAX, NODES_MAX
from .node_info import by_name, pack_info, unpack_info

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.cluster.counters import Head
    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Ask, Change, Found, KvEntry, WriteResult
    from callboard.core.records import NodeInfo

_SHARE: Final = 1 / 3
"""The fraction of the membership's TTL for which a renewal replaces a registration."""
_LOG: Final = logging.getLogger(__name__)
TIMEOUT_S: Final = 2.0
"""The timeout for a database reply. It is well below a term's TTL."""
BOUNDS: Final = (
    f"broadcasts: the last {broadcasts.MESSAGES_MAX:,}, 64 MiB or 10 minutes; slower readers miss some",
    f"{LOCKS_MAX:,} locks, {NODES_MAX:,} nodes",
)
"""The last of the limits in `characteristics`."""
TRIES_MAX: Final = 100
"""The maximum number of tries of one operation. Each failed try means that another writer succeeded."""
_PAUSE_MAX_S: Final = 1.0
_PAUSE_TRIES: Final = 64
"""The longest backoff, as a multiple of the last try's duration. It spreads about this many contenders."""
_FIRST_MEMBERS: Final = InList(MEMBER, limit=8)
"""The members that expire first. Reading only these keeps polls and registrations cheap in a large cluster."""
_TIDY_MAX: Final = 1_000
_MEMBERS: Final = InList(MEMBER, limit=2 * NODES_MAX)
"""All members. A joining node removes the expired ones."""


class RenewedMembership:
    """This process's last registration."""

    def __init__(self, info: NodeInfo | None = None, ttl_s: float = 0.0, version: int = 0) -> None:
        """Record a registration and the version of its entry. Without `info`, there is none."""
        self.version = version
        self._registered = info
        self.ttl_s = ttl_s
        self._renewed_s = -math.inf
        self.boot_id = "" if info is None else info.boot_id

    def renewed(self, version: int, started_s: float) -> None:
        """Record that a renewal begun at `started_s` has extended the membership."""
        self.version, self._renewed_s = version, started_s

    def covers(self, info: NodeInfo, ttl_s: float) -> bool:
        """Return True if a recent renewal makes this registration unnecessary."""
        return (info, ttl_s) == (self._registered, self.ttl_s) and time.monotonic() - self._renewed_s < _SHARE * ttl_s


class _Read(NamedTuple):
    """The result of one read, after checking that the cluster is the same and undamaged.

    Attributes:
        total: The number of entries of the kind that was counted.
    """

    head: Head
    now: Now
    entries: tuple[tuple[KvEntry, ...], ...]
    total: int

    @property
    def entry(self) -> KvEntry | None:
        """The first query's entry, or None."""
        return self.entries[0][0] if self.entries[0] else None


class KvCluster(ClusterBase):
    """A `callboard.core.ports.ClusterBackend` on key-value entries.

    A subclass opens the store, creates the follower, and closes both.
    """

    _preposition: ClassVar[Literal["in", "on"]] = "in"
    _keeps_member: ClassVar[bool] = False
    """True if a renewal also extends the leader's membership, which saves the server a transaction."""
    in_node_store = False
    """Set for a node whose job store this is. Its heartbeats renew its membership, and it watches no member expire."""

    def __init__(self, name: str, kv: KvStore, renewals: KvStore, machine: str = "") -> None:
        """Read the cluster's id, creating the cluster if necessary.

        Args:
            name: The database's name for messages, without a password.
            kv: The key-value store.
            renewals: The same store, on a connection that nothing else keeps busy.
            machine: The boot from which the store's clock counts; empty for a wall clock.

        Raises:
            ClusterUnavailable: The store is unreachable, or the cluster's entries are damaged.
        """
        self._name = name
        self._kv = kv
        self._renewals = renewals
        self._machine = machine
        self._closed = False
        self._kept = RenewedMembership()
        self._written: tuple[Term, int] | None = None  # the last term written here, and its entry's version
        self._cluster_id = ""
        found = self._read_entries([HEAD], kv)
        if not found.entries[0]:
            with guarded(self._preposition):
                kv.apply_changes([cluster.found(secrets.token_hex(16))], durable=True)
            found = self._read_entries([HEAD], kv)
        self._cluster_id = self._head(found).cluster_id

    # Election

    def leader(self) -> Term | None:
        """Return the current term, or None."""
        read = self._read(THE_TERM)
        return leases.in_force(read.entry, read.now)

    def _campaign(self, owner: str, ttl_s: float) -> Term | None:
        wanted = Term(0, owner, ttl_s, secrets.token_hex(16))
        for _ in self._tries():
            read = self._read(THE_TERM)
            if (won := leases.campaign(read.head, read.entry, read.now, wanted)) is None:
                return None
            _warn_if_unreadable(read.entry, "the term")
            term, change = won
            if written := self._write(change, durable=True):
                self._written = term, written.version
                self._began_to_lead()
                return term
        raise self._contended()

    def _renew(self, term: Term, ttl_s: float) -> bool:
        written = self._written
        if written is not None and leases.same(written[0], term) and self._prolong(term, ttl_s, written[1]):
            return True
        for _ in self._tries():  # it is over, another process has won it, or the answer to a renewal was lost
            read = self._read(THE_TERM, store=self._renewals)
            if read.entry is None or not leases.holds(term, read.entry, read.now):
                self._ceased_to_lead()
                return False
            if self._prolong(term, ttl_s, read.entry.version):
                return True
        raise self._contended()

    def _prolong(self, term: Term, ttl_s: float, version: int) -> bool:
        """Renew the term whose entry has this version, and its owner's membership with it."""
        started_s, mine = time.monotonic(), self._kept
        member = [leases.prolongation(mine.boot_id, mine.version, mine.ttl_s)] if mine.boot_id == term.owner else []
        change = leases.renewal(term._replace(ttl_s=ttl_s), version, self._machine)
        written = self._apply([change, *member], self._renewals)
        if written is None:
            return False
        if member and written.done[1]:
            mine.renewed(written.version, started_s)
        if written.done[0]:
            self._written = term, written.version
            if self.in_node_store:
                self._follower.renewed(started_s + ttl_s)
        return written.done[0]

    def _resign(self, term: Term) -> None:
        for _ in self._tries():
            read = self._read(THE_TERM, store=self._renewals)
            if (
                read.entry is None
                or not leases.holds(term, read.entry, read.now)
                or self._write(leases.resignation(read.entry.version), store=self._renewals)
            ):
                self._ceased_to_lead()
                return
        raise self._contended()

    def _began_to_lead(self) -> None:
        """Prepare for renewals after a won campaign. Subclasses may override this."""

    def _ceased_to_lead(self) -> None:
        """Clean up after a term has ended. Subclasses may override this."""

    # Locks

    def _acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None:
        for _ in self._tries():
            read = self._read(ByIds(LOCK, (key,)), count=LOCK)
            if (taken := leases.acquisition(read.head, read.entry, read.now, LockToken(key, holder, 0, ttl_s))) is None:
                return None
            _warn_if_unreadable(read.entry, "a lock")
            token, change = taken
            if read.entry is None and read.total >= LOCKS_MAX:
                self._make_room()
            elif self._write(change, durable=True):
                return token
        raise self._contended()

    def _make_room(self) -> None:
        read = self._read(InList(LOCK, limit=LOCKS_MAX))
        if over := leases.tidy(LOCK, read.entries[0], read.now)[:_TIDY_MAX]:
            self._apply(over, self._kv)
        elif len(read.entries[0]) >= LOCKS_MAX:
            raise too_many_locks()

    def _release_lock(self, token: LockToken) -> bool:
        for _ in self._tries():
            read = self._read(ByIds(LOCK, (token.key,)))
            if (change := leases.release(token, read.entry, read.now)) is None:
                return False
            if self._write(change):
                return True
        raise self._contended()

    # Members

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return the current members sorted by name, skipping malformed ones."""
        read = self._read(_MEMBERS)
        for entry in read.entries[0]:
            _warn_if_unreadable(entry, "a member")
        described = (leases.description(entry, read.now) for entry in read.entries[0])
        return by_name(unpack_info(one) for one in described if one is not None)[:NODES_MAX]

    def _register(self, info: NodeInfo, ttl_s: float) -> None:
        if self._kept.covers(info, ttl_s):
            return
        for _ in self._tries():
            read = self._read(ByIds(MEMBER, (info.boot_id,)), _FIRST_MEMBERS)
            joins = leases.live(read.entry, read.now) is None
            # Only a joining node reads all members: to count them, and to remove leases from another boot or from
            # before a clock jump.
            listed = self._read(_MEMBERS) if joins else read
            others = [entry for entry in listed.entries[-1] if entry.id != info.boot_id]
            over = leases.tidy(MEMBER, others, listed.now)
            if joins and len(others) - len(over) >= NODES_MAX:
                raise too_many_nodes()
            change = leases.registration(info.boot_id, pack_info(info), ttl_s, read.entry, read.now)
            if written := self._write(change, *over):
                if self._keeps_member and not self.in_node_store:
                    self._kept = RenewedMembership(info, ttl_s, written.version)
                return
        raise self._contended()

    def _unregister(self, boot_id: str) -> None:
        self._kept = RenewedMembership()
        for _ in self._tries():
            if self._read(ByIds(MEMBER, (boot_id,))).entry is None or self._write(leases.departure(boot_id)):
                return
        raise self._contended()

    # Broadcasts

    def _broadcast(self, message: bytes) -> None:
        for _ in self._tries():
            read = self._read(broadcasts.NUMBERS)
            try:
                change = broadcasts.sending(message, read.entries[0], read.now.ms)
            except Damaged as error:
                raise self._damaged(error) from error
            if self._write(change):
                return
        raise self._contended()

    def _newest(self) -> int:
        entries = self._read(broadcasts.NUMBERS).entries[0]
        try:
            return broadcasts.newest(entries)
        except Damaged as error:
            raise self._damaged(error) from error

    # For the follower

    def messages_after(self, number: int, limit: int) -> Sequence[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts numbered above `number`, with None for an oversized one."""
        entries = self._read(broadcasts.after(number, limit)).entries[0]
        if any(len(entry.data) > BROADCAST_MAX_BYTES for entry in entries):
            _LOG.warning("a broadcast in the cluster's database is over %s bytes: left out", BROADCAST_MAX_BYTES)
        return [(entry.position, entry.data if len(entry.data) <= BROADCAST_MAX_BYTES else None) for entry in entries]

    def poll(self) -> tuple[object, float | None]:
        """Return the snapshot that watchers compare, and the seconds until the next expiry."""
        if self.in_node_store:
            read = self._read(THE_TERM)
            return leases.term_outlook(read.head, read.entry, read.now)
        read = self._read(THE_TERM, _FIRST_MEMBERS, count=MEMBER)
        first = read.entries[1]
        if len(first) < read.total and leases.tidy(MEMBER, first[-2:], read.now):  # more of them may be over
            read = self._read(THE_TERM, _MEMBERS, count=MEMBER)
        return leases.outlook(read.head, read.entry, read.entries[1], read.total, read.now, self._kept.boot_id)

    # Reading and writing

    def _read(self, *asks: Ask, count: str = "", store: KvStore | None = None) -> _Read:
        found = self._read_entries([HEAD, *asks], store or self._kv, count)
        wall_ms = time.time_ns() // 1_000_000 if self._machine else found.now_ms
        return _Read(
            self._head(found), Now(found.now_ms, self._machine, wall_ms), found.entries[1:], sum(found.lengths.values())
        )

    def _read_entries(self, asks: Sequence[Ask], store: KvStore, count: str = "") -> Found:
        self._refuse_if_closed()
        with guarded(self._preposition):
            try:
                return store.read_entries(asks, lengths_of=count)
            except StoreReset:  # Redis reports lost writes once; the cluster's id shows if it is still ours
                return store.read_entries(asks, lengths_of=count)

    def _head(self, found: Found) -> Head:
        if self._cluster_id and not found.entries[0]:
            raise self._replaced()
        try:
            head = cluster.head_of(found.entries[0])
        except Damaged as error:
            raise self._damaged(error) from error
        if self._cluster_id not in {"", head.cluster_id}:
            raise self._replaced()
        return head

    def _write(
        self, change: Change, *besides: Change, durable: bool = False, store: KvStore | None = None
    ) -> WriteResult | None:
        """Apply changes, and return the result if `change` itself was applied."""
        written = self._apply([change, *besides], store or self._kv, durable=durable)
        if written is None or not written.done[0]:
            return None
        if change.notify:
            self._follower.notify()
        return written

    def _apply(self, changes: Sequence[Change], store: KvStore, *, durable: bool = False) -> WriteResult | None:
        """Apply changes. Return None, with nothing done, if the database lost writes or was replaced.

        The next read shows which of the two happened.
        """
        self._refuse_if_closed()
        with guarded(self._preposition):
            try:
                return store.apply_changes(changes, durable=durable)
            except StoreReset:
                return None

    def _tries(self) -> Iterator[None]:
        """Yield up to TRIES_MAX times, with jittered exponential backoff so that contenders don't collide again."""
        for tried in range(TRIES_MAX):
            began_s = time.monotonic()
            yield
            most_s = min((time.monotonic() - began_s) * min((1 << tried) - 1, _PAUSE_TRIES), _PAUSE_MAX_S)
            time.sleep(random.uniform(0.0, most_s))  # noqa: S311 - jitter, not cryptography

    # Errors

    def _refuse_if_closed(self) -> None:
        if self._closed:
            raise self._error("this cluster backend was closed; open another")

    def _replaced(self) -> ClusterReset:
        return ClusterReset(self._error("it was emptied, or replaced by another; start the node again").message)

    def _damaged(self, error: Damaged) -> ClusterUnavailable:
        return self._error(f"{error.message}; restore the database from a copy")

    def _contended(self) -> ClusterUnavailable:
        return self._error(f"writes conflicted {TRIES_MAX} times; send fewer broadcasts, or take fewer locks")

    def _error(self, what: str) -> ClusterUnavailable:
        return ClusterUnavailable(f"cluster {self._preposition} {self._name}: {what}")


def _warn_if_unreadable(entry: KvEntry | None, what: str) -> None:
    if entry is not None and leases.lease_of(entry) is None:
        _LOG.warning("%s in the cluster's database is malformed: treated as expired", what)
