"""A cluster's permanent entries: its id and fencing counters. They outlive every lease."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.cluster.fencing import next_number
from callboard.core.codec import decode_or_none, encode
from callboard.core.errors import ClusterUnavailable
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, Put

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry

KIND: Final = "cluster"
TOPIC: Final = "cluster"
"""The topic notified when leadership or membership changes, and at each broadcast."""
NUMBER_MAX: Final = 2**62
"""A bound that the counters never reach."""
ID: Final = "id"
TERMS: Final = "terms"
LOCKS: Final = "locks"
SENT: Final = "sent"
CHANGED: Final = "changed"
HEAD: Final = ByIds(KIND, (ID, TERMS, LOCKS, CHANGED))
"""The query included in every read."""
TOUCH: Final = Put(KIND, CHANGED, encode([]))
"""Written when a member joins, changes or leaves. Watchers compare its version."""


class Counter(NamedTuple):
    """The last number issued, and the version of its entry."""

    id: str
    version: int
    last: int

    def draw(self, wall_ms: int = 0) -> tuple[int, Expect, Put]:
        """Return the next number, with the condition and the write that claim it exclusively."""
        number = next_number(self.last, wall_ms)
        return number, Expect(KIND, self.id, self.version), Put(KIND, self.id, encode([number]))


class Head(NamedTuple):
    """The cluster's permanent entries, as of one read.

    Attributes:
        changed: The version of the entry that `TOUCH` writes.
    """

    cluster_id: str
    terms: Counter
    locks: Counter
    changed: int


class Damaged(ClusterUnavailable):
    """Raised when the cluster's permanent entries are missing or malformed."""


def first_entries(cluster_id: str, term_number: int = 0, lock_number: int = 0) -> tuple[Put, ...]:
    """Return the entries of a leaderless cluster whose counters continue from these numbers.

    They are in no list, and their position is 0.
    """
    return (
        Put(KIND, ID, encode([cluster_id])),
        Put(KIND, TERMS, encode([term_number])),
        Put(KIND, LOCKS, encode([lock_number])),
        Put(KIND, SENT, encode([0, []])),
    )


def found(cluster_id: str) -> Change:
    """Return the change that creates a cluster if none of its entries exists."""
    puts = first_entries(cluster_id)
    return Change(puts, [Expect(put.kind, put.id, ABSENT) for put in puts])


def head_of(entries: Sequence[KvEntry]) -> Head:
    """Parse the result of `HEAD`.

    Raises:
        Damaged: An entry is missing or malformed.
    """
    by_id = {entry.id: entry for entry in entries}
    if not by_id.keys() >= {ID, TERMS, LOCKS}:
        raise Damaged("the cluster's id or numbers were deleted")
    match decode_or_none(by_id[ID].data):
        case [str(cluster_id), *_] if cluster_id:
            changed = by_id[CHANGED].version if CHANGED in by_id else ABSENT
            return Head(cluster_id, counter_of(by_id[TERMS]), counter_of(by_id[LOCKS]), changed)
        case _:
            raise Damaged("the cluster's id is damaged")


def counter_of(entry: KvEntry) -> Counter:
    """Parse an entry that begins with a number.

    Raises:
        Damaged: It does not.
    """
    match decode_or_none(entry.data):
        case [int(last), *_] if 0 <= last < NUMBER_MAX:
            return Counter(entry.id, entry.version, last)
        case _:
            raise Damaged("the cluster's numbers are damaged")
