"""The two acts of a store from which all in this folder is composed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.notes.values import Ask, Change, Found, Noted
    from callboard.core.records import Epoch


class NoteStore(Protocol):
    """Each act is one transaction. With an epoch it is a leader's, and raises StaleEpoch as those of `LeaderStore`."""

    def notes(
        self, asks: Sequence[Ask], epoch: Epoch | None = None, *, news_max: int = 0, lengths_of: str = ""
    ) -> Found:
        """Read lists of notes in one round trip; with them the first news, and how long the lines of a kind are."""
        ...

    def note(self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False) -> Noted:
        """Carry out the changes whose conditions hold. If it only writes notes, that is two round trips at most.

        All conditions are about what was there before the act. Of two writes of one note the later one counts; of two
        moves of one job the first.

        Args:
            changes: they push jobs or move jobs, not both in one act.
            epoch: the leader's.
            durable: it is on the disk when this returns, as a push is.

        Raises:
            InvalidArgument: Raised for a name, a place or an event beyond the bounds; nothing was written.
            QueueFull: Raised when jobs don't fit; nothing was written.
            Conflict: Raised for jobs that are not `fresh`; nothing was written.
        """
        ...
