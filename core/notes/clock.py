"""The store's time, which comes with each read of notes."""

from __future__ import annotations

from typing import Protocol

from callboard.core.notes.store import NoteStore


class StoreTime(NoteStore, Protocol):
    """A read that asks for no notes."""

    def store_now_ms(self) -> int:
        """The store's clock: milliseconds since 1970; on one machine it does not follow jumps of the wall clock."""
        return self.notes(()).now_ms
