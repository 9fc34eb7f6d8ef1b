"""Which payload key a job's data is sealed with, as nodes tell each other: never the key, a mark made of its id.

A session registers the marks of what its node can open, beside the names that it knows (`core/leader/unroutable.py`). A
node that is given a job whose data it can't open sees a body that begins with SEALED: it has the store put the job
where only nodes with the right mark get it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.codec import SEALED

if TYPE_CHECKING:
    from callboard.core.ports import JobStore

KEY_ID_BYTES: Final = 4
"""Behind SEALED stands the id of the key."""
UNSEALED: Final = "~kunsealed"
"""The mark of who takes what is not sealed. No job's name begins as marks do, and all are as long as a digest."""
WITHHELD: Final = SEALED + bytes(KEY_ID_BYTES)
"""Stands for arguments that are not sealed, where only sealed ones are taken: they must not run."""


SEALED_EVENTS: Final = "events"
"""What a node's events are sealed as, with its boot id."""


class KeyFingerprints(Protocol):
    """How a process with a payload key seals what goes through others' hands.

    Attributes:
        opens: marks of what it can open.
        seals: the mark of the key that it seals with; empty while it only opens.
    """

    opens: tuple[str, ...]
    seals: str

    def seal(self, data: bytes, what: str, owner: str) -> bytes:
        """Seal it; it can be opened as this thing of this owner alone."""
        ...

    def open(self, data: bytes, what: str, owner: str) -> bytes:
        """What was sealed so. Raises CodecError."""
        ...

    def digests(self, data: bytes) -> list[bytes]:
        """What stands for it where it is looked up, for each of `opens`; first as it is written now."""
        ...


def sealing_of(store: JobStore) -> KeyFingerprints | None:
    """Of a store that was opened with a payload key."""
    found: KeyFingerprints | None = getattr(store, "sealing", None)
    return found


def mark(key_id: bytes) -> str:
    """The mark of a key."""
    return f"~k{key_id.hex()}"


def is_mark(name: str) -> bool:
    """Whether this is a mark among the names that a session registers."""
    return name.startswith("~k") and len(name) == len(UNSEALED)


def needed(body: bytes) -> str:
    """The mark of the nodes that can open this body, which begins with SEALED."""
    return UNSEALED if body == WITHHELD else mark(body[len(SEALED) : len(SEALED) + KEY_ID_BYTES])


def marks_of(store: JobStore) -> tuple[str, ...]:
    """What a node with this store can open; a store without a payload key has nothing to say of it."""
    found: tuple[str, ...] = getattr(store, "opens", (UNSEALED,))
    return found
