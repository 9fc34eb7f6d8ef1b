"""The history by minutes: a note for what each part of the cluster says of a minute, whose place is that minute."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.notes.clock import StoreTime
from callboard.core.notes.values import Change, InLine, Put, Sweep
from callboard.core.records import MinuteNote
from callboard.core.watching.minutes import DAY_MINUTES, minute_of

if TYPE_CHECKING:
    from callboard.core.notes.values import Note

MINUTE: Final = "minute"


def minute_put(said: MinuteNote) -> Put:
    """The note of what a part says of a minute."""
    return Put(MINUTE, f"{said.minute}:{said.part}", said.data, place=said.minute)


def minute_note(note: Note) -> MinuteNote:
    """What such a note says."""
    return MinuteNote(note.place, note.id.partition(":")[2], note.data)


def minute_change(said: MinuteNote) -> Change:
    """Keeps it; the leader's removes those that are a day old."""
    put = minute_put(said)
    return Change((put,) if said.part else (put, Sweep(MINUTE, last=said.minute - DAY_MINUTES)))


class Minutes(StoreTime, Protocol):
    """The history of a day; `core/watching/minutes.py` says what is in it."""

    def note_minute(self, part: str, ago_ms: int, data: bytes) -> None:
        """Keep what `part` says of the minute that began so long ago; replaces what it said of that minute before.

        Nothing is decided by it, so it is not fenced. Kept for a day: the leader's note (`part` is empty) removes
        older ones.
        """
        self.note([minute_change(MinuteNote(minute_of(self.store_now_ms(), ago_ms), part, data))])

    def minutes(self, first: int, last: int) -> tuple[MinuteNote, ...]:
        """All notes of these minutes, both included, oldest first."""
        (found,) = self.notes([InLine(MINUTE, first=first, last=last)]).notes
        return tuple(map(minute_note, found))
