"""The owners of the jobs that have saved a state. An erasure goes by this record when those jobs are long pruned.

It is a second `state` entry, in a list of its own, so a job reads it with the state and no list of states has it.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import Put

if TYPE_CHECKING:
    from collections.abc import Collection

OWNERS: Final = "owners"
SUFFIX: Final = "\nowners"
"""Follows the key in the entry's id. No key has a line break."""
EXACT: Final = b"exact"
"""The label of a job whose tags are also recorded as they were written. Without it they are only in lower case."""
_SEEN_MAX: Final = 80


class Owners(NamedTuple):
    """The labels of the jobs that have saved a state.

    Attributes:
        is_complete: The record is as old as the state.
        common: The labels that all of them had.
        seen: The first labels that any of them had.
    """

    is_complete: bool
    common: frozenset[bytes]
    seen: frozenset[bytes]


def labels_of(tenant: str | None, tags: Collection[str]) -> frozenset[bytes]:
    """Return the digests of a job's tenant and tags."""
    exact = {EXACT, *(_digest(f"exact {tag}") for tag in tags)} if tags else set[bytes]()
    return folded_labels_of(tenant, tags) | exact


def folded_labels_of(tenant: str | None, tags: Collection[str]) -> frozenset[bytes]:
    """Return those labels that ignore the case of tags."""
    names = [*([f"tenant {tenant}"] if tenant else []), *(f"tag {tag.lower()}" for tag in tags)]
    return frozenset(map(_digest, names))


def _digest(name: str) -> bytes:
    return sha256(name.encode(errors="surrogatepass")).digest()[:12]


def after_save(before: Owners | None, labels: frozenset[bytes], *, is_new: bool) -> Owners | None:
    """Return the record after a job with these labels has saved the state. Without labels, none is begun."""
    if before is None or is_new:
        return Owners(is_new, labels, labels) if labels or before else None
    seen = before.seen | labels if len(before.seen) < _SEEN_MAX else before.seen
    return Owners(before.is_complete, before.common & labels, seen)


def put_owners(key: str, owners: Owners) -> Put:
    """Return the write of a record."""
    data = msgspec.msgpack.encode(owners, order="deterministic")
    return Put(STATE, key + SUFFIX, data, OWNERS)


def owners_in(data: bytes) -> Owners:
    """Decode a record. An unreadable one makes the state nobody's alone."""
    try:
        return msgspec.msgpack.decode(data, type=Owners)
    except msgspec.DecodeError:
        return Owners(is_complete=False, common=frozenset(), seen=frozenset())
