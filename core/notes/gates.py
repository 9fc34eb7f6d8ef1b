"""What is kept of limits by key and fair shares; `core/limits/gates.py` decides whom to let in.

A job that was pushed with `NewJob.gate` waits in a line (`core/limits/lines.py`), which is news. Once let in it has a
note, and is as any other, until it ends or waits for another attempt: that is news, with GATE in front of its id.
"""

from __future__ import annotations

from itertools import compress
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.lifecycle import Event
from callboard.core.limits.permits import FREE
from callboard.core.notes.guarded import GUARD, ask_guard, hold_guard, move_guard
from callboard.core.notes.lines import LineStore
from callboard.core.notes.store import NoteStore
from callboard.core.notes.values import Change, Drop, Expect, InLine, Move, Put, These
from callboard.core.records import (
    GONE,
    LET_IN,
    Front,
    GatedRow,
    GateReceipt,
    GateView,
    JobState,
    KeyLimit,
    KeyRow,
)
from callboard.core.storing.lines import FOR_GATE
from callboard.core.storing.news import GATE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.notes.values import Note
    from callboard.core.records import Epoch, GateStep

HOLDS: Final = "holds"
"""A job that was let in, and has its keys; its data are `GatedRow.about`, its place the flags of `permits.py`."""
STARTED: Final = JobState.ASSIGNED
"""In news for those who let in: a job under a rate has started. RUNNING says that one was told to come later."""
LIMIT: Final = "limit"
"""A key's or a family's numbers."""
SPENT: Final = "spent"
"""What the leader notes of a key: `KeyRow.spent`."""
_KEYS: Final = InLine(LIMIT), InLine(SPENT)
_GUARD: Final = "gates"
"""Each advance moves it. So one that arrives late, or twice, does nothing."""


class GateStore(NoteStore, LineStore, Protocol):
    """Jobs that wait until the leader lets them in, and the numbers of keys."""

    def gates(self, epoch: Epoch) -> GateView:
        """Read who was let in, how long the lines are, and the keys' numbers: once a term."""
        guard, let_in, limits, spent = self.notes([ask_guard(_GUARD), InLine(HOLDS), *_KEYS], epoch).notes
        return GateView(_rows(let_in), dict(self.lines([], lengths_of=FOR_GATE).lengths), _keys(limits, spent),
                        hold_guard(_GUARD, guard).version)

    def in_line(self, line: str, limit: int) -> tuple[GatedRow, ...]:
        """The first jobs of a line."""
        (first,) = self.lines([Front(line, limit)]).fronts
        return tuple(GatedRow(one.id, line, one.place, one.gate or b"") for one in first)

    def holders(self, job_ids: Sequence[str]) -> tuple[GatedRow, ...]:
        """Those of these jobs, 1,000 at most, that hold their keys; in any order."""
        return _rows(*self.notes([These(HOLDS, job_ids)]).notes)

    def advance_gates(
        self, epoch: Epoch, version: int, heard: Sequence[int], steps: Sequence[GateStep], spent: Mapping[str, bytes]
    ) -> GateReceipt:
        """Carry out each step whose job is where it was taken to be; the news that were heard are over.

        `spent` is kept beside the keys. `version` is that of the view, or of the advance before.
        """
        guard = (Expect(GUARD, _GUARD, version),)
        own = Change([move_guard(_GUARD), *(put_spent(key, data) for key, data in spent.items())], guard)
        noted = self.note([*(_change(step, guard) for step in steps), Change(expects=guard, hears=heard), own], epoch)
        return GateReceipt(frozenset(step.row.id for step in compress(steps, noted.done)), noted.ready,
                           noted.version if noted.done[-1] else None)

    def throttle(self, job_id: str, after_s: float) -> None:
        """A job was told to come later: nothing begins under its keys for so long. That is news."""
        until_ms = self.notes([]).now_ms + round(after_s * 1000)
        self.note([Change(tells=[(GATE + job_id, JobState.RUNNING, str(until_ms).encode())])])

    def key_limits(self) -> tuple[KeyRow, ...]:
        """Keys and families by name: their numbers, and what they have spent."""
        return _keys(*self.notes(_KEYS).notes)

    def set_key(self, key: str, limit: KeyLimit | None) -> None:
        """Order a key's numbers, or with a `*` at its end a family's; None: it has none any more. It is news."""
        write = Drop(LIMIT, key) if limit is None else put_limit(key, limit)
        self.note([Change([write], tells=[(GATE, JobState.RUNNING, None)])], durable=True)


def holders_now(store: NoteStore, job_ids: Sequence[str]) -> tuple[tuple[GatedRow, ...], int]:
    """As `GateStore.holders`, and the store's time: in one round trip, for a key stands idle meanwhile."""
    found = store.notes([These(HOLDS, job_ids)])
    return _rows(*found.notes), found.now_ms


def put_holds(job_id: str, about: bytes, flags: int = FREE) -> Put:
    """The note of a job that has its keys."""
    return Put(HOLDS, job_id, about, place=flags)


def put_flags(job_id: str, flags: int) -> Put:
    """Other flags for the note of a job, if it has its keys."""
    return Put(HOLDS, job_id, None, place=flags)


def put_limit(key: str, limit: KeyLimit) -> Put:
    """The note of a key's numbers."""
    return Put(LIMIT, key, encode(list(limit), what="a key's numbers"))


def put_spent(key: str, spent: bytes) -> Put:
    """The note of what a key has spent."""
    return Put(SPENT, key, spent)


def _change(step: GateStep, guard: Sequence[Expect]) -> Change:
    job_id, was, _, about = step.row
    if step.line == GONE:
        return Change([Drop(HOLDS, job_id)], guard)
    if step.line == LET_IN == was:
        return Change([put_flags(job_id, step.place)], guard)
    if step.line == LET_IN:
        let_in = Move(job_id, Event.LET_IN, needed=True, leaves=was)
        return Change([put_holds(job_id, about, step.place)], guard, moves=[let_in])
    back = Move(job_id, Event.STAND_BACK, needed=True, leaves=was, line=step.line, place=step.place)
    return Change([Drop(HOLDS, job_id)] if was == LET_IN else [], guard, moves=[back])


def _rows(notes: Sequence[Note]) -> tuple[GatedRow, ...]:
    return tuple(GatedRow(note.id, LET_IN, note.place, note.data) for note in notes)


def _keys(limits: Sequence[Note], spent: Sequence[Note]) -> tuple[KeyRow, ...]:
    numbers = {note.id: _limit(note.data) for note in limits}
    used = {note.id: note.data for note in spent}
    return tuple(KeyRow(key, numbers.get(key), used.get(key, b"")) for key in sorted({*numbers, *used}))


def _limit(data: bytes) -> KeyLimit | None:
    """Numbers that another program wrote are none: the key lets one job run at a time, and is listed so."""
    try:
        found: Any = decode(data)
    except CodecError:
        return None
    match found:
        case [int() | None as running, int() | None as rate, float() | int() as per_s, *_]:
            return KeyLimit(running, rate, float(per_s))
        case _:
            return None
