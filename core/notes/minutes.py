"""The history by minutes: a note for what each part of the cluster says of a minute, whose place is that minute."""

from __future__ import annotations

from typing import Final, Protocol

from callboard.core.notes.clock import StoreTime
from callboard.core.notes.values import Change, InLine, Put, Sweep
from callboard.core.records import MinuteNote
from callboard.core.watching.minutes import DAY_MINUTES, minute_of

MINUTE: Final = "minute"


def minute_put(said: MinuteNote) -> Put:
    """The note of what a part says of a minute."""
    return Put(MINUTE, f"{said.minute}:{said.part}", said.data, place=said.minute)


class Minutes(StoreTime, Protocol):
    """The history of a day; `core/watching/minutes.py` says what is in it."""

    def note_minute(self, part: str, ago_ms: int, data: bytes) -> None:
        """Keep what `part` says of the minute that began so long ago; replaces what it said of that minute before.

        Nothing is decided by it, so it is not fenced. Kept for a day: the leader's note (`part` is empty) removes
        older ones.
        """
        minute = minute_of(self.store_now_ms(), ago_ms)
        put = minute_put(MinuteNote(minute, part, data))
        self.note([Change((put,) if part else (put, Sweep(MINUTE, last=minute - DAY_MINUTES)))])

    def minutes(self, first: int, last: int) -> tuple[MinuteNote, ...]:
        """All notes of these minutes, both included, oldest first."""
        (found,) = self.notes([InLine(MINUTE, first=first, last=last)]).notes
        return tuple(MinuteNote(note.place, note.id.partition(":")[2], note.data) for note in found)
