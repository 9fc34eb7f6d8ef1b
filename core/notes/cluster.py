"""What a cluster keeps for good: its id, and the numbers that fence. They outlive every lease."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import ClusterUnavailable, CodecError
from callboard.core.notes.values import ABSENT, Change, Expect, Put, These

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.notes.values import Note

KIND: Final = "cluster"
TOPIC: Final = "cluster"
"""Rung when leadership or membership change, and at each broadcast."""
NUMBER_MAX: Final = 2**62
"""Numbers grow by one: none gets here."""
ID: Final = "id"
TERMS: Final = "terms"
LOCKS: Final = "locks"
SENT: Final = "sent"
CHANGED: Final = "changed"
HEAD: Final = These(KIND, (ID, TERMS, LOCKS, CHANGED))
"""Asked for with every read."""
TOUCH: Final = Put(KIND, CHANGED, encode([]))
"""Written when a member comes, changes or goes: watchers compare its version."""


class Counter(NamedTuple):
    """The last number that was given, and the version of its note."""

    id: str
    version: int
    last: int

    def draw(self) -> tuple[int, Expect, Put]:
        """Return the next number, and the condition and the write that make it ours alone."""
        return self.last + 1, Expect(KIND, self.id, self.version), Put(KIND, self.id, encode([self.last + 1]))


class Head(NamedTuple):
    """The cluster's own notes, as one read found them.

    Attributes:
        changed: the version of the note that `TOUCH` writes.
    """

    cluster_id: str
    terms: Counter
    locks: Counter
    changed: int


class Damaged(ClusterUnavailable):
    """Raised when the cluster's own notes are gone, or none of ours."""


def first_notes(cluster_id: str, term_number: int = 0, lock_number: int = 0) -> tuple[Put, ...]:
    """Return the notes of a cluster in which nobody leads, and whose numbers go on after these.

    They have no line, and their place is 0.
    """
    return (Put(KIND, ID, encode([cluster_id])), Put(KIND, TERMS, encode([term_number])),
            Put(KIND, LOCKS, encode([lock_number])), Put(KIND, SENT, encode([0, []])))


def found(cluster_id: str) -> Change:
    """Return the change that makes a cluster where nothing of one is."""
    puts = first_notes(cluster_id)
    return Change(puts, [Expect(put.kind, put.id, ABSENT) for put in puts])


def head_of(notes: Sequence[Note]) -> Head:
    """Read what `HEAD` found.

    Raises:
        Damaged: Raised when a note is gone, or none of ours.
    """
    by_id = {note.id: note for note in notes}
    if not by_id.keys() >= {ID, TERMS, LOCKS}:
        raise Damaged("the cluster's id or numbers were deleted")
    match fields(by_id[ID]):
        case [str(cluster_id), *_] if cluster_id:
            changed = by_id[CHANGED].version if CHANGED in by_id else ABSENT
            return Head(cluster_id, counter_of(by_id[TERMS]), counter_of(by_id[LOCKS]), changed)
        case _:
            raise Damaged("the cluster's id is damaged")


def counter_of(note: Note) -> Counter:
    """Read a note that begins with a number.

    Raises:
        Damaged: Raised when it does not.
    """
    match fields(note):
        case [int(last), *_] if 0 <= last < NUMBER_MAX:
            return Counter(note.id, note.version, last)
        case _:
            raise Damaged("the cluster's numbers are damaged")


def fields(note: Note) -> list[Any]:
    """Return the list that a note's data are; an empty one where they are anything else."""
    try:
        value = decode(note.data)
    except CodecError:
        return []
    return list(cast("Sequence[Any]", value)) if isinstance(value, list) else []
