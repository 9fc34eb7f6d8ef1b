"""What is kept of limits by key and fair shares; `core/limits/gates.py` decides whom to let in.

A job that was pushed with `NewJob.gate` waits as the lifecycle says. Once let in it is as any other, until it ends or
waits for another attempt: that is news, with GATE in front of its id. So is a push, and an operator's retry, after
which it must be let in again.
"""

from __future__ import annotations

from itertools import compress
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.lifecycle import Event
from callboard.core.notes.store import NoteStore
from callboard.core.notes.values import Change, Drop, Expect, InLine, Move, Put, These
from callboard.core.records import (
    GONE,
    LET_IN,
    OUTSIDE,
    GateAct,
    GatedRow,
    GateReceipt,
    GateView,
    JobState,
    KeyLimit,
    KeyRow,
)
from callboard.core.storing.waits import GATE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.notes.values import Note
    from callboard.core.records import Epoch, GateStep

GATED: Final = "gated"
"""A job that must be let in, with the fields of `GatedRow`. Its push writes it."""
LIMIT: Final = "limit"
"""A key's or a family's numbers."""
SPENT: Final = "spent"
"""What the leader notes of a key: `KeyRow.spent`."""
_KEYS: Final = InLine(LIMIT), InLine(SPENT)
_EVENTS: Final = {GateAct.LET_IN: Event.LET_IN, GateAct.BACK: Event.STAND_BACK}


class GateStore(NoteStore, Protocol):
    """Jobs that wait until the leader lets them in, and the numbers of keys."""

    def gates(self, epoch: Epoch) -> GateView:
        """Read who was let in, how long the lines are, and the keys' numbers: once a term."""
        found = self.notes([InLine(GATED, LET_IN), *_KEYS], epoch, lengths_of=GATED)
        let_in, limits, spent = found.notes
        lines = {line: jobs for line, jobs in found.lengths.items() if line not in {LET_IN, OUTSIDE}}
        return GateView(_rows(let_in), lines, _keys(limits, spent))

    def in_line(self, line: str, limit: int) -> tuple[GatedRow, ...]:
        """The first jobs of a line."""
        return _rows(*self.notes([InLine(GATED, line, limit)]).notes)

    def gated(self, job_ids: Sequence[str]) -> tuple[GatedRow, ...]:
        """These jobs, 1,000 at most, in any order; those that need not be let in are left out."""
        return _rows(*self.notes([These(GATED, job_ids)]).notes)

    def advance_gates(
        self, epoch: Epoch, heard: Sequence[int], steps: Sequence[GateStep], spent: Mapping[str, bytes]
    ) -> GateReceipt:
        """Carry out each step whose job has the version that it was decided by; the news that were heard are over.

        `spent` is kept beside the keys.
        """
        noted = self.note([*map(_change, steps), Change(hears=heard),
                           Change([put_spent(key, data) for key, data in spent.items()])], epoch)
        return GateReceipt(frozenset(step.id for step in compress(steps, noted.done)), noted.ready)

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


def put_gated(job_id: str, line: str, place: int, about: bytes) -> Put:
    """The note of a job that must be let in; the arguments are fields of `GatedRow`."""
    return Put(GATED, job_id, about, line, place)


def put_limit(key: str, limit: KeyLimit) -> Put:
    """The note of a key's numbers."""
    return Put(LIMIT, key, encode(list(limit), what="a key's numbers"))


def put_spent(key: str, spent: bytes) -> Put:
    """The note of what a key has spent."""
    return Put(SPENT, key, spent)


def _change(step: GateStep) -> Change:
    write = Drop(GATED, step.id) if step.line == GONE else Put(GATED, step.id, None, step.line, step.place)
    moves = () if step.act is GateAct.NOTHING else (Move(step.id, _EVENTS[step.act], needed=True),)
    return Change((write,), (Expect(GATED, step.id, step.version),), moves=moves)


def _rows(notes: Sequence[Note]) -> tuple[GatedRow, ...]:
    return tuple(map(GatedRow._make, notes))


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
