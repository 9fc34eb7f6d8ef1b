"""What waits to be let in, for which keys and in which queues. It reads no more of a million jobs than of 10,000.

Up to `WAITING_MAX` jobs the lines are counted now. Beyond that the leader's count is taken, which is seconds old.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from callboard.core.checks import PAGE_MAX
from callboard.core.limits.census import CROWDS_MAX, For, Names, crowds_of
from callboard.core.limits.held import Keys, held_by
from callboard.core.limits.lines import KEY, asked_ms_of, key_of_line
from callboard.core.notes.census import ASK_CENSUS, census_in
from callboard.core.notes.gates import LIMIT, SPENT, STOP, keys_in
from callboard.core.notes.stops import STOPS_MAX
from callboard.core.notes.values import InLine, These
from callboard.core.ports.board import WAITING_MAX
from callboard.core.records import Front, JobState
from callboard.core.storing.lines import FOR_GATE

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.limits.census import Crowd
    from callboard.core.limits.held import Held
    from callboard.core.notes.store import NoteStore
    from callboard.core.notes.values import Ask
    from callboard.core.ports import JobStore
    from callboard.core.records import KeyRow, Waiter, WaitingCount

NAMED_MAX: Final = 1_000
"""Keys and families with numbers that are read without being asked for."""
CENSUS_OLD_MS: Final = 150_000
"""A leader counts once a minute at least: an older count is of one that leads no more."""
_ROWS: Final = 2_000
"""Jobs that are looked at, of all lines together; but some of each."""
_SOME: Final = 3
_FIRST: Final = 20
_ALL_KEYS: Final = InLine(LIMIT, limit=NAMED_MAX), InLine(STOP, limit=STOPS_MAX)


@dataclass(frozen=True, slots=True)
class KeyWaits:
    """Who waits to be let in. Jobs with keys whose time has not come are in `crowds`, and not in `held`.

    Attributes:
        keys: those that have numbers or a stop, and those of `fronts`.
        held: by queue, the most first.
        crowds: by key or family, and the other lines.
        fronts: the first jobs of the lines that the crowds name.
        counted_ms: when the leader counted them; None: they were counted now.
        own: as it was asked for.
        at_least: there are more: they are too many to count, and no leader of this version has.
    """

    keys: Keys
    held: tuple[Held, ...] = ()
    crowds: tuple[Crowd, ...] = ()
    fronts: Mapping[str, Sequence[Waiter]] = field(default_factory=dict[str, "Sequence[Waiter]"])
    counted_ms: int | None = None
    own: str = ""
    at_least: bool = False

    def of(self, queue: str) -> list[Held]:
        """What the jobs of a queue wait for, the most first."""
        return [one for one in self.held if one.queue == queue]

    def jobs(self, queue: str) -> int:
        """How many of a queue wait to be let in."""
        return sum(one.jobs for one in self.of(queue))

    def since_ms(self, queue: str) -> int | None:
        """Since when the one waits that has done so longest, of those that were seen."""
        return min((one.since_ms for one in self.of(queue) if one.since_ms is not None), default=None)


def key_waits(store: JobStore, waiting: Sequence[WaitingCount] | None = None, *, own: str = "") -> KeyWaits:
    """Read who waits: one call where nobody does, else up to five. Raises StoreUnavailable.

    Args:
        store: the cluster's.
        waiting: what `store.waiting()` has just said; else that is called, too.
        own: a key or family that is counted by itself, unless the leader counts.
    """
    totals = {one.queue: one.lines for one in (store.waiting() if waiting is None else waiting) if one.lines}
    many = sum(totals.values()) >= WAITING_MAX
    found = store.notes([*_ALL_KEYS, *([ASK_CENSUS] if many else [])])
    named = keys_in(found.notes[0], (), found.notes[1])
    if not totals:
        return KeyWaits(Keys(named, found.now_ms), own=own)
    counts = [(note.place, crowds) for note in (found.notes[2] if many else ())
              if found.now_ms - note.place < CENSUS_OLD_MS and (crowds := census_in(note)) is not None]
    if counts:
        counted_ms, crowds = counts[0]
    else:
        lengths = _some_lengths(store, named) if many else store.lines([], lengths_of=FOR_GATE).lengths
        counted_ms, crowds = None, crowds_of(lengths, Names(named, own))
    fronts = _fronts(store, crowds)
    keys = read_keys(store, filter(None, map(key_of_line, fronts)), named)
    held = held_by(crowds, fronts, keys, None if many else totals, _began_ms(store, crowds, fronts))
    return KeyWaits(keys, held, crowds, fronts, counted_ms, own, at_least=many and not counts)


def read_keys(store: NoteStore, keys: Iterable[str], named: Sequence[KeyRow] | None = None) -> Keys:
    """These keys with what they have spent, and all that have numbers or a stop; `named`: those, as they were read."""
    own = sorted(set(keys))
    families = sorted({f"{key[:at + 1]}*" for key in own for at, letter in enumerate(key) if letter == ":"})
    asks: list[Ask] = [These(kind, [*own, *families][:PAGE_MAX]) for kind in (LIMIT, SPENT, STOP)]
    found = store.notes([*asks, *(_ALL_KEYS if named is None else ())])
    named = keys_in(found.notes[3], (), found.notes[4]) if named is None else named
    return Keys((*named, *keys_in(*found.notes[:3])), found.now_ms)


def _some_lengths(store: JobStore, named: Sequence[KeyRow]) -> dict[str, int]:
    """Of the first lines and of those of stopped and other named keys, as far as one read of each tells."""
    first = [job.line for job in store.in_order(JobState.WAITING, None, _FIRST).jobs if job.line.startswith(FOR_GATE)]
    own = [KEY + row.key for row in sorted(named, key=lambda row: row.stop is None) if not row.key.endswith("*")]
    lines = list(dict.fromkeys([*first, *own[:CROWDS_MAX]]))
    most = min(PAGE_MAX, WAITING_MAX // max(1, len(lines)))
    fronts = store.lines([Front(line, most) for line in lines]).fronts
    return {line: len(front) for line, front in zip(lines, fronts, strict=True) if front}


def _fronts(store: JobStore, crowds: Sequence[Crowd]) -> dict[str, Sequence[Waiter]]:
    """Short lines are read whole, and leave their share to the long ones. Other lines are of one queue."""
    lines = sorted((length, line) for crowd in crowds if crowd.kind in {For.KEY, For.TIME}
                   for line, length in crowd.lines)
    asks = [Front(line, _SOME) for crowd in crowds if crowd.kind in {For.TENANT, For.QUEUE} for line, _ in crowd.lines]
    left = _ROWS
    for at, (length, line) in enumerate(lines):
        asks.append(Front(line, max(_SOME, min(length, PAGE_MAX, left // (len(lines) - at)))))
        left -= asks[-1].limit
    return {ask.line: front for ask, front in zip(asks, store.lines(asks).fronts, strict=True)} if asks else {}


def _began_ms(store: JobStore, crowds: Sequence[Crowd], fronts: Mapping[str, Sequence[Waiter]]) -> dict[str, int]:
    """For the first of each queue and line that was let in and had to stand back: its place has no time."""
    back = {(line, one.queue): one.id for crowd in crowds if crowd.kind is not For.TIME for line, _ in crowd.lines
            for one in reversed(fronts[line]) if not asked_ms_of(one.place)}
    jobs = store.records(list(back.values())[:CROWDS_MAX]) if back else ()
    return {job.id: max(job.pushed_ms, job.assigned_ms or 0) for job in jobs}
