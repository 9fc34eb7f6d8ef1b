"""The history of weeks: the leader folds the notes of minutes into one for each step of each scale.

A note's line is its scale, its place its first minute. One more note says up to which minute all is folded; what is
younger, readers put together themselves. A step is written once, when it is over, of the steps of the scale before.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import CodecError
from callboard.core.notes.minutes import MINUTE, minute_note, minute_put
from callboard.core.notes.values import ABSENT, Change, Expect, InLine, Put, Sweep, These
from callboard.core.records import MinuteNote
from callboard.core.watching.minutes import MINUTE_MS
from callboard.core.watching.periods import HOUR, SCALES
from callboard.core.watching.stretches import KEYS_PART, by_minute, joined, keys_note, pack, unpack

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.notes.store import NoteStore
    from callboard.core.notes.values import Note
    from callboard.core.watching.periods import Scale
    from callboard.core.watching.stretches import KeyUse, Stretch

PERIOD: Final = "period"
"""A kind of its own: leaders of older versions sweep `minute` after a day, and pass over this."""
LATE_MINUTES: Final = 3
"""A minute is folded when it began so long ago: the pools' notes of it have come by then."""
FOLD_NOTES_MAX: Final = 1_000
FOLD_MINUTES_MAX: Final = 120
"""Of one fold, which holds up the leader: what is left over comes a minute later."""
_FOLDED: Final = "folded"


class Folded(NamedTuple):
    """How far the leaders have come.

    Attributes:
        until: the last minute that is folded; -1: none.
        version: of the note that says so.
        now_ms: the store's time.
    """

    until: int
    version: int
    now_ms: int

    @property
    def now_minute(self) -> int:
        """The minute that goes on."""
        return self.now_ms // MINUTE_MS


def put_keys(minute: int, keys: Mapping[str, KeyUse]) -> Put:
    """The note of how keys and families were used in a minute; it counts if it comes before that is folded."""
    return minute_put(MinuteNote(minute, KEYS_PART, keys_note(keys)))


def read_folded(store: NoteStore) -> Folded:
    """One read. A mark in the future, as after the store's clock was set back, counts as if it were of now."""
    found = store.notes([These(PERIOD, [_FOLDED])])
    (notes,) = found.notes
    if not notes:
        return Folded(-1, ABSENT, found.now_ms)
    return Folded(max(-1, min(notes[0].place, found.now_ms // MINUTE_MS - LATE_MINUTES)), notes[0].version,
                  found.now_ms)


def ask_folded(scale: Scale, first: int, last: int, until: int) -> list[InLine]:
    """The fewest folded notes for these minutes, none longer than the scale's step; `first` begins one."""
    asks: list[InLine] = []
    for one in reversed(SCALES.values()):
        end = _begin(one, until + 1)
        if one.step_minutes <= scale.step_minutes and first <= min(last, end - 1):
            asks.append(InLine(PERIOD, one.name, scale.steps, first, min(last, end - 1)))
            first = end
    return asks


def stretches_in(notes: Iterable[Note]) -> tuple[dict[int, Stretch], int]:
    """What folded notes say, by their first minutes; and how many can't be read."""
    found: dict[int, Stretch] = {}
    unreadable = 0
    for note in notes:
        try:
            found[note.place] = unpack(note.data)
        except CodecError:
            unreadable += 1
    return found, unreadable


def fold(store: NoteStore, folded: Folded) -> Change:
    """What folds the next minutes, and removes what is too old; of two leaders one's is carried out. One read.

    Notes that can't be read are left out.
    """
    first, last = folded.until + 1, folded.now_minute - LATE_MINUTES
    pairs = list(pairwise(SCALES.values()))
    # Of each step that ends now, the parts that were folded before.
    begun = [InLine(PERIOD, fine.name, coarse.step_minutes, _begin(coarse, first), first - 1)
             if _begin(coarse, last + 1) > first else These(PERIOD, []) for fine, coarse in pairs]
    raw, *earlier = store.notes([InLine(MINUTE, "", FOLD_NOTES_MAX, first, last), *begun]).notes
    last = _last_whole(raw, last)
    new, _ = by_minute(minute_note(note) for note in raw if note.place <= last)
    writes: list[Put | Sweep] = [*_puts(HOUR, new)]
    for (_, coarse), notes in zip(pairs, earlier, strict=True):
        new = _steps(coarse, stretches_in(notes)[0] | new, last)
        writes += _puts(coarse, new)
    if new:  # seldom, for each sweep is a statement
        writes += [Sweep(PERIOD, one.name, last - one.kept_minutes) for one in SCALES.values()]
    return Change([*writes, Put(PERIOD, _FOLDED, b"", _FOLDED, last)], [Expect(PERIOD, _FOLDED, folded.version)])


def _begin(scale: Scale, minute: int) -> int:
    """The first minute of the step that holds this one."""
    return minute - minute % scale.step_minutes


def _last_whole(raw: Sequence[Note], last: int) -> int:
    """The last minute to fold: one of which all notes were read, or else the first."""
    if len(raw) >= FOLD_NOTES_MAX:
        last = max(raw[0].place, raw[-1].place - 1)
    return min(last, raw[0].place + FOLD_MINUTES_MAX - 1) if raw else last


def _steps(scale: Scale, parts: dict[int, Stretch], last: int) -> dict[int, Stretch]:
    """The steps that are over with the last minute."""
    steps: dict[int, list[Stretch]] = {}
    for minute, part in parts.items():
        if minute < _begin(scale, last + 1):
            steps.setdefault(_begin(scale, minute), []).append(part)
    return {minute: joined(some) for minute, some in steps.items()}


def _puts(scale: Scale, steps: dict[int, Stretch]) -> list[Put]:
    return [Put(PERIOD, f"{scale.name}:{minute}", pack(step), scale.name, minute) for minute, step in steps.items()]
