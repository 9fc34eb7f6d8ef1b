"""What is kept of limits by key and fair shares; `core/limits/admission.py` decides whom to let in.

A job that was pushed with `NewJob.gate` waits in a line (`core/limits/wait_lists.py`), which is news. Once let in it
has a
note, and is as any other, until it ends or waits for another attempt: that is news, with GATE in front of its id.
"""

from __future__ import annotations

from functools import partial
from itertools import compress
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.compare_and_set import GUARD, ask_guard, decide_and_write, hold_guard, move_guard
from callboard.core.kv.job_states import in_parts
from callboard.core.kv.runs import STEP
from callboard.core.kv.store import KvStore
from callboard.core.kv.turns import TURN, put_ticket, read_tickets
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Move, Put
from callboard.core.kv.wait_lists import WaitListStore
from callboard.core.lifecycle import Event
from callboard.core.limits.permits import FREE, SUCCESSOR
from callboard.core.records import (
    GONE,
    LET_IN,
    AdmissionReceipt,
    AdmissionView,
    JobState,
    KeyLimit,
    KeyRow,
    KeyStop,
    LimitedRow,
    ListHead,
)
from callboard.core.storage.change_feed import GATE
from callboard.core.storage.wait_lists import FOR_GATE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.records import AdmissionStep, Epoch

HOLDS: Final = "holds"
"""A job that was let in; its data are `LimitedRow.about`, its place the flags of `permits.py`."""
SUCCESSORS_TOPIC: Final = "successors"
"""Rung when the leader or an operator has changed the flags of a successor."""
STARTED: Final = JobState.ASSIGNED
"""In news for those who let in: a job under a rate has started. RUNNING says that one was told to come later."""
LIMIT: Final = "limit"
"""A key's or a family's numbers."""
SPENT: Final = "spent"
"""What the leader notes of a key: `KeyRow.spent`."""
STOP: Final = "stop"
"""A key or a family that is stopped (`stops.py`); its place is when it starts again, or 0."""
GATES: Final = "gates"
"""A guard that each advance moves. So one that arrives late, or twice, does nothing."""
STOPS: Final = "stops"
"""A guard that is there while a key is stopped. Whoever writes numbers or stops meanwhile moves it."""
ANEW: Final = ((GATE, JobState.RUNNING, None),)
"""The news that have the leader read all keys again."""
_PAGES_MAX: Final = 50
"""Pages of steps that are read in one request: they come with their data."""
_KEYS: Final = InList(LIMIT), InList(SPENT), InList(STOP)
_SHUT: Final = (0, None, 1.0)
"""What leaders that know no stops read as the numbers of a stopped key. The true ones follow, as a fourth field."""


class AdmissionStore(KvStore, WaitListStore, Protocol):
    """Jobs that wait until the leader lets them in, and the numbers of keys."""

    def gates(self, epoch: Epoch) -> AdmissionView:
        """Read who was let in, how long the lines are, and the keys' numbers: once a term."""
        found = self.notes([ask_guard(GATES), InList(HOLDS), *_KEYS], epoch, lengths_of=TURN)
        guard, let_in, *keys = found.notes
        return AdmissionView(_rows(let_in), dict(self.lines([], lengths_of=FOR_GATE).lengths), keys_in(*keys),
                        hold_guard(GATES, guard).version, read_tickets(self, found.lengths))

    def in_line(self, line: str, limit: int) -> tuple[LimitedRow, ...]:
        """The first jobs of a line."""
        return fronts_of(self, [(line, limit)])[0]

    def holders(self, job_ids: Sequence[str]) -> tuple[LimitedRow, ...]:
        """Those of these jobs, 1,000 at most, that hold their keys; in any order."""
        return _rows(*self.notes([ByIds(HOLDS, job_ids)]).notes)

    def advance_gates(
        self, epoch: Epoch, version: int, heard: Sequence[int], steps: Sequence[AdmissionStep],
        spent: Mapping[str, bytes]
    ) -> AdmissionReceipt:
        """Carry out each step whose job is where it was taken to be; the news that were heard are over.

        `spent` is kept beside the keys. `version` is that of the view, or of the advance before.
        """
        guard = (Expect(GUARD, GATES, version),)
        own = Change([move_guard(GATES), *(put_spent(key, data) for key, data in spent.items())], guard)
        gone, others = [step for step in steps if step.line == GONE], [step for step in steps if step.line != GONE]
        drops = [*(Drop(HOLDS, step.row.id) for step in gone),
                 *(Drop(TURN, step.row.id) for step in gone if step.ticket)]
        noted = self.note([Change(drops, guard), *(_change(step, guard) for step in others),
                           Change(expects=guard, hears=heard), own], epoch)
        moved = [*(gone if noted.done[0] else ()), *compress(others, noted.done[1:])]
        return AdmissionReceipt(frozenset(step.row.id for step in moved), noted.ready,
                           noted.version if noted.done[-1] else None)

    def throttle(self, job_id: str, after_s: float) -> None:
        """A job was told to come later: nothing begins under its keys for so long. That is news."""
        until_ms = self.notes([]).now_ms + round(after_s * 1000)
        self.note([Change(tells=[(GATE + job_id, JobState.RUNNING, str(until_ms).encode())])])

    def key_limits(self) -> tuple[KeyRow, ...]:
        """Keys and families by name: their numbers, what they have spent, and their stops."""
        return keys_in(*self.notes(_KEYS).notes)

    def set_key(self, key: str, limit: KeyLimit | None) -> None:
        """Order a key's numbers, or with a `*` at its end a family's; None: it has none any more.

        It is news. A key that is stopped stays so.
        """
        write = Drop(LIMIT, key) if limit is None else put_limit(key, limit)
        if not self.note([Change([write], [Expect(GUARD, STOPS, ABSENT)], tells=ANEW)], durable=True).done[0]:
            decide_and_write(self, [ask_guard(STOPS), InList(STOP)], partial(_set_beside_stops, key, limit),
                             "the stops of keys", durable=True)


def _set_beside_stops(key: str, limit: KeyLimit | None, found: Found) -> tuple[Change, None]:
    guard, stops = found.notes
    writes = [write_limit(key, limit, shut=is_shut(key, limit, [stop_in(note) for note in stops]))]
    return Change([*writes, move_guard(STOPS)] if guard else writes, [hold_guard(STOPS, guard)], tells=ANEW), None


def fronts_of(store: WaitListStore, wanted: Sequence[tuple[str, int]]) -> list[tuple[LimitedRow, ...]]:
    """Return so many of the first jobs of each line, read in one request."""
    found = store.lines([ListHead(*one) for one in wanted]).fronts
    return [tuple(LimitedRow(one.id, line, one.place, one.gate or b"") for one in first)
            for (line, _), first in zip(wanted, found, strict=True)]


def begun_among(store: KvStore, job_ids: Sequence[str]) -> set[str]:
    """Return those of these jobs that have stored a step, a sleep or a wait. For no ids, the store is not asked."""
    return {note.id for at in range(0, len(job_ids), _PAGES_MAX)
            for note in store.notes([ByIds(STEP, job_ids[at : at + _PAGES_MAX])]).notes[0]}


def holders_now(store: KvStore, job_ids: Sequence[str]) -> tuple[tuple[LimitedRow, ...], int]:
    """As `AdmissionStore.holders`, and the store's time: in one round trip, for a key stands idle meanwhile."""
    found = store.notes([ByIds(HOLDS, job_ids)])
    return _rows(*found.notes), found.now_ms


def holds_of(store: KvStore, job_ids: Sequence[str]) -> dict[str, KvEntry]:
    """The notes of those of these jobs that were let in, by id. For no ids, the store is not asked."""
    return {note.id: note for part in in_parts(job_ids) for note in store.notes([ByIds(HOLDS, part)]).notes[0]}


def put_holds(job_id: str, about: bytes, flags: int = FREE) -> Put:
    """The note of a job that has its keys."""
    return Put(HOLDS, job_id, about, place=flags)


def put_flags(job_id: str, flags: int) -> Put:
    """Other flags for the note of a job, if it has its keys."""
    return Put(HOLDS, job_id, None, place=flags)


def rings_for(flags: int) -> tuple[str, ...]:
    """What is to be rung when a job that has these flags gets others."""
    return (SUCCESSORS_TOPIC,) if flags == SUCCESSOR else ()


def put_limit(key: str, limit: KeyLimit) -> Put:
    """The note of a key's numbers."""
    return Put(LIMIT, key, encode(list(limit), what="a key's numbers"))


def is_shut(key: str, limit: KeyLimit | None, stops: Sequence[KeyStop]) -> bool:
    """Whether the note of these numbers has to let nothing in: a stop is for them, and nothing else would stand in."""
    return any(stop.key == key or (limit is not None and stop.covers(key)) for stop in stops)


def write_limit(key: str, limit: KeyLimit | None, *, shut: bool) -> Put | Drop:
    """What becomes of the note of a key's numbers."""
    if shut:
        return Put(LIMIT, key, encode([*_SHUT, {"stopped": limit and list(limit)}], what="a key's numbers"))
    return Drop(LIMIT, key) if limit is None else put_limit(key, limit)


def put_spent(key: str, spent: bytes) -> Put:
    """The note of what a key has spent."""
    return Put(SPENT, key, spent)


def _change(step: AdmissionStep, guard: Sequence[Expect]) -> Change:
    change = _move(step, guard)
    return change if step.ticket is None else change._replace(writes=[*change.writes, put_ticket(step.ticket)])


def _move(step: AdmissionStep, guard: Sequence[Expect]) -> Change:
    job_id, was, flags, about = step.row
    if step.line == LET_IN == was:
        return Change([put_flags(job_id, step.place)], guard, rings=rings_for(flags))
    if step.line == LET_IN:
        let_in = Move(job_id, Event.LET_IN, needed=True, leaves=was, place=step.due_ms)
        return Change([put_holds(job_id, about, step.place)], guard, moves=[let_in])
    back = Move(job_id, Event.STAND_BACK, needed=True, leaves=was, line=step.line, place=step.place)
    return Change([Drop(HOLDS, job_id)] if was == LET_IN else [], guard, moves=[back])


def _rows(notes: Sequence[KvEntry]) -> tuple[LimitedRow, ...]:
    return tuple(LimitedRow(note.id, LET_IN, note.place, note.data) for note in notes)


def keys_in(limits: Sequence[KvEntry], spent: Sequence[KvEntry], stops: Sequence[KvEntry]) -> tuple[KeyRow, ...]:
    """What notes of these three kinds say, by name."""
    numbers = {note.id: limit_in(note.data)[0] for note in limits}
    used = {note.id: note.data for note in spent}
    stopped = {note.id: stop_in(note) for note in stops}
    return tuple(KeyRow(key, numbers.get(key), used.get(key, b""), stopped.get(key))
                 for key in sorted({*numbers, *used, *stopped}))


def limit_in(data: bytes) -> tuple[KeyLimit | None, bool]:
    """A key's numbers, and whether their note is shut.

    Numbers that another program wrote are none: the key lets one job run at a time, and is listed so.
    """
    match _decoded(data):
        case [0, None, _, {"stopped": numbers}, *_]:
            return _limit(numbers), True
        case numbers:
            return _limit(numbers), False


def stop_in(note: KvEntry) -> KeyStop:
    """What can't be read stops its key all the same."""
    match _decoded(note.data):
        case [str(reason), str(by), int(since_ms), *_]:
            return KeyStop(note.id, note.place or None, reason, by, since_ms)
        case _:
            return KeyStop(note.id, note.place or None, "its note can't be read")


def _decoded(data: bytes) -> Any:
    try:
        return decode(data)
    except CodecError:
        return None


def _limit(found: Any) -> KeyLimit | None:
    match found:
        case [int() | None as running, int() | None as rate, float() | int() as per_s, *_]:
            return KeyLimit(running, rate, float(per_s))
        case _:
            return None
