"""Cluster leases as key-value entries: the term, locks and members. An entry's position is its expiry time.

Each decision is based on one read, and its change is conditional on the versions read. If the change is not applied,
another writer won: read and decide again.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.cluster.counters import NUMBER_MAX, TOPIC, TOUCH
from callboard.core.codec import decode_or_none, encode
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, Put
from callboard.core.records import LockToken, Term

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.cluster.counters import Head
    from callboard.core.kv.values import KvEntry

TERM: Final = "term"
LOCK: Final = "lock"
MEMBER: Final = "member"
THE_TERM: Final = ByIds(TERM, (TERM,))
LEASE_TTL_MAX_S: Final = 3_600.0
"""The maximum TTL of a term or membership."""
LOCK_TTL_MAX_S: Final = 86_400.0
KEY_MAX: Final = 255
"""The maximum characters of a lock's key and holder, an owner, and each string of a NodeInfo."""
_VACANT_S: Final = 1.0
"""The poll interval while there is no leader."""
_SLACK_MS: Final = 1_000
"""A lease that begins later than this from now was written before the clock was set back."""


class Now(NamedTuple):
    """The time of a read.

    Attributes:
        ms: The time on the store's clock.
        machine: The id of the boot from which this clock counts; "" for a wall clock.
        wall_ms: The wall-clock time, which the numbers of locks follow.
    """

    ms: int
    machine: str = ""
    wall_ms: int = 0


class Lease(NamedTuple):
    """The content of a lease's entry.

    Attributes:
        what: Fields that identify the holder, depending on the kind. Later versions may append more.
    """

    ttl_s: float
    machine: str
    what: list[Any]


def lease_of(entry: KvEntry) -> Lease | None:
    """Decode a lease's entry, or return None if it is malformed."""
    match decode_or_none(entry.data):
        case [float(ttl_s), str(machine), *what]:
            return Lease(ttl_s, machine, what)
        case _:
            return None


def live(entry: KvEntry | None, now: Now, ttl_max_s: float = LEASE_TTL_MAX_S) -> Lease | None:
    """Return the lease if it is valid. One from another boot, over the TTL limit or from the future is not."""
    if entry is None or entry.position <= now.ms or (lease := lease_of(entry)) is None:
        return None
    if lease.machine != now.machine or not 0.0 < lease.ttl_s <= ttl_max_s:
        return None
    return lease if entry.position - _ms(lease.ttl_s) <= now.ms + _SLACK_MS else None


def tidy(kind: str, entries: Sequence[KvEntry], now: Now) -> list[Change]:
    """Return the changes that delete the expired or invalid ones among these leases."""
    ttl_max_s = LOCK_TTL_MAX_S if kind == LOCK else LEASE_TTL_MAX_S
    return [
        Change((Drop(kind, entry.id),), (Expect(kind, entry.id, entry.version),))
        for entry in entries
        if live(entry, now, ttl_max_s) is None
    ]


def _put(kind: str, name: str, ttl_s: float, machine: str, *what: object) -> Put:
    return Put(kind, name, encode([float(ttl_s), machine, *what]), position=_ms(ttl_s), from_now=True)


def _is_sound(number: int, *names: str) -> bool:
    return 0 < number < NUMBER_MAX and all(0 < len(name) <= KEY_MAX and name.isprintable() for name in names)


def _ms(ttl_s: float) -> int:
    return math.ceil(ttl_s * 1000)


def _version(entry: KvEntry | None) -> int:
    return ABSENT if entry is None else entry.version


# The term -------------------------------------------------------------------------------------------------------------


def in_force(entry: KvEntry | None, now: Now) -> Term | None:
    """Return the term while it lasts."""
    match live(entry, now):
        case Lease(ttl_s, _, [int(number), str(owner), str(handle), *_]) if _is_sound(number, owner, handle):
            return Term(number, owner, ttl_s, handle)
        case _:
            return None


def same(one: Term, other: Term) -> bool:
    """Return True if both are one term, whatever ttl it was renewed for."""
    return (one.number, one.owner, one.handle) == (other.number, other.owner, other.handle)


def holds(term: Term, entry: KvEntry | None, now: Now) -> bool:
    """Return True if exactly this term is in force."""
    held = in_force(entry, now)
    return held is not None and same(held, term)


def campaign(head: Head, entry: KvEntry | None, now: Now, wanted: Term) -> tuple[Term, Change] | None:
    """Return the requested term with the next number, and the change that begins it. None if a term is in force."""
    if in_force(entry, now) is not None:
        return None
    number, unchanged, drawn = head.terms.draw()
    term = wanted._replace(number=number)
    return term, Change(
        (_term(term, now.machine), drawn), (Expect(TERM, TERM, _version(entry)), unchanged), notify=(TOPIC,)
    )


def renewal(term: Term, version: int, machine: str) -> Change:
    """Return the change that renews a term for its TTL if its entry still has this version. It needs no read."""
    return Change((_term(term, machine),), (Expect(TERM, TERM, version, unexpired=True),))


class Renewal(NamedTuple):
    """A `renewal` as a server needs it for one conditional write. `version` is the one that the entry must have."""

    version: int
    ttl_ms: int
    data: bytes


def renewal_in(changes: Sequence[Change]) -> Renewal | None:
    """Return the renewal if the changes are exactly one `renewal`."""
    if len(changes) != 1:
        return None
    (change,) = changes
    match change.writes, change.expects:
        case (
            [Put("term", "term", bytes(data), list_name="", position=ttl_ms, from_now=True)],
            [Expect("term", "term", version, unexpired=True)],
        ) if change == Change(change.writes, change.expects):
            return Renewal(version, ttl_ms, data)
        case _:
            return None


def resignation(version: int) -> Change:
    """Return the change that ends the term whose entry has this version."""
    return Change((Drop(TERM, TERM),), (Expect(TERM, TERM, version),), notify=(TOPIC,))


def _term(term: Term, machine: str) -> Put:
    return _put(TERM, TERM, term.ttl_s, machine, term.number, term.owner, term.handle)


# Locks ----------------------------------------------------------------------------------------------------------------


def lock_of(entry: KvEntry | None, now: Now) -> LockToken | None:
    """Return the lock while it is held."""
    match live(entry, now, LOCK_TTL_MAX_S):
        case Lease(ttl_s, _, [int(number), str(holder), *_]) if entry is not None and _is_sound(number, holder):
            return LockToken(entry.id, holder, number, ttl_s)
        case _:
            return None


def acquisition(head: Head, entry: KvEntry | None, now: Now, wanted: LockToken) -> tuple[LockToken, Change] | None:
    """Return the requested lock with its number, and the change that acquires it. None if another holds it."""
    held = lock_of(entry, now)
    if held is None:
        number, unchanged, drawn = head.locks.draw(now.wall_ms)
        token = wanted._replace(number=number)
        return token, Change((_lock(token, now), drawn), (Expect(LOCK, wanted.key, _version(entry)), unchanged))
    if held.holder != wanted.holder:
        return None
    token = wanted._replace(number=held.number)
    return token, Change((_lock(token, now),), (Expect(LOCK, wanted.key, _version(entry), unexpired=True),))


def release(token: LockToken, entry: KvEntry | None, now: Now) -> Change | None:
    """Return the change that releases exactly this lock, or None if it has expired or changed holder."""
    held = lock_of(entry, now)
    if held is None or (held.holder, held.number) != (token.holder, token.number):
        return None
    return Change((Drop(LOCK, token.key),), (Expect(LOCK, token.key, _version(entry), unexpired=True),))


def _lock(token: LockToken, now: Now) -> Put:
    return _put(LOCK, token.key, token.ttl_s, now.machine, token.number, token.holder)


# Members --------------------------------------------------------------------------------------------------------------


def description(entry: KvEntry | None, now: Now) -> object:
    """Return a member's unvalidated self-description, or None if it is not a member now."""
    lease = live(entry, now)
    return lease.what[0] if lease is not None and lease.what else None


def registration(boot_id: str, described: bytes, ttl_s: float, entry: KvEntry | None, now: Now) -> Change:
    """Return the change that registers a node for `ttl_s`. Only a new or changed member causes a notification."""
    put = _put(MEMBER, boot_id, ttl_s, now.machine, described)
    if description(entry, now) == described:
        return Change((put,), (Expect(MEMBER, boot_id, _version(entry), unexpired=True),))
    return Change((put, TOUCH), notify=(TOPIC,))


def prolongation(boot_id: str, version: int, ttl_s: float) -> Change:
    """Return the change that renews a membership, with the same TTL, if its entry still has this version."""
    return Change((put_member_expiry(boot_id, ttl_s),), (Expect(MEMBER, boot_id, version, unexpired=True),))


def put_member_expiry(boot_id: str, ttl_s: float) -> Put:
    """Return the write that renews a membership. It has no effect on a node that has left."""
    return Put(MEMBER, boot_id, None, position=_ms(ttl_s), from_now=True)


def departure(boot_id: str) -> Change:
    """Return the change that ends a membership."""
    return Change((Drop(MEMBER, boot_id), TOUCH), notify=(TOPIC,))


# Watching -------------------------------------------------------------------------------------------------------------


def outlook(
    head: Head, term: KvEntry | None, members: Sequence[KvEntry], count: int, now: Now, own: str
) -> tuple[object, float | None]:
    """Return a value that changes whenever leadership or membership does, and the seconds until the next expiry.

    Args:
        head: The cluster's permanent entries.
        term: The term's entry.
        members: The members that expire first: all expired ones, and two more.
        count: The total number of member entries.
        now: The time of the read.
        own: The caller's boot id. It tracks the expiry of its own leases itself.
    """
    held = in_force(term, now)
    alive = [entry for entry in members if live(entry, now) is not None]
    ends = [entry.position for entry in alive if entry.id != own]
    if term is not None and held is not None and held.owner != own:
        ends.append(term.position)
    # Include the last number, so that the losers learn of a term that began and ended between two polls.
    seen = head.terms.last, held is not None, head.changed, count - len(members) + len(alive)
    return seen, (min(ends) - now.ms) / 1000 if ends else None


def term_outlook(head: Head, term: KvEntry | None, now: Now) -> tuple[object, float]:
    """Return the same without members' expiries. No term ends unnoticed, even if notifications are lost."""
    if term is not None and in_force(term, now) is not None:
        return (head.terms.last, head.changed), (term.position - now.ms) / 1000
    # A renewal that commits late revives an expired term, and notifies nobody.
    return (head.terms.last, head.changed, _version(term)), _VACANT_S
