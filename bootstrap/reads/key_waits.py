"""Who waits for which key. It reads no more of a million jobs than of 10,000.

Up to `WAITING_MAX` jobs the lines are counted now. Beyond that the leader's count is taken, which is seconds old.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import PAGE_MAX
from callboard.core.kv.admission import LIMIT, SPENT, STOP, keys_in
from callboard.core.kv.stops import STOPS_MAX
from callboard.core.kv.values import InLine, These
from callboard.core.kv.waiter_counts import ASK_CENSUS, census_in, tenants_in
from callboard.core.limits.held import Keys
from callboard.core.limits.tenants import tenants_of
from callboard.core.limits.wait_lists import KEY, asked_ms_of
from callboard.core.limits.waiter_counts import CROWDS_MAX, Names, crowds_of
from callboard.core.ports.board import WAITING_MAX
from callboard.core.records import Front, JobState
from callboard.core.storage.wait_lists import FOR_GATE

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.kv.store import NoteStore
    from callboard.core.kv.values import Ask
    from callboard.core.limits.tenants import TenantWait
    from callboard.core.limits.waiter_counts import Crowd
    from callboard.core.ports import JobStore
    from callboard.core.records import KeyRow, Waiter

NAMED_MAX: Final = 1_000
"""Keys and families with numbers that are read without being asked for."""
CENSUS_OLD_MS: Final = 150_000
"""A leader counts once a minute at least: an older count is of one that leads no more."""
_ROWS: Final = 1_000
"""Jobs that are looked at, of all lines together; but some of each."""
_SOME: Final = 3
_FIRST: Final = 20
_ALL_KEYS: Final = InLine(LIMIT, limit=NAMED_MAX), InLine(STOP, limit=STOPS_MAX)


class KeyWaits(NamedTuple):
    """Who waits for a key.

    Attributes:
        keys: those that have numbers or a stop.
        crowds: by key or family.
        fronts: the first jobs of the lines that the crowds name.
        since_ms: by crowd, of the job among these that has waited longest.
        own: as it was asked for.
        counted_ms: when the leader counted them; None: they were counted now.
        at_least: there are more: they are too many to count, and no leader of this version has.
        tenants: whose jobs wait, for a key or for their turn; None: the leader counts, and its version not these.
    """

    keys: Keys
    crowds: tuple[Crowd, ...]
    fronts: Mapping[str, Sequence[Waiter]]
    since_ms: Mapping[str, int]
    own: str
    counted_ms: int | None
    at_least: bool
    tenants: tuple[TenantWait, ...] | None = ()


def key_waits(store: JobStore, own: str = "") -> KeyWaits:
    """Read who waits: two calls where nobody does, else up to six. Raises StoreUnavailable.

    Args:
        store: the cluster's.
        own: a key or family that is counted by itself, unless the leader counts.
    """
    total = sum(one.lines for one in store.waiting())
    many = total >= WAITING_MAX
    found = store.notes([*_ALL_KEYS, *([ASK_CENSUS] if many else [])])
    named = keys_in(found.notes[0], (), found.notes[1])
    counts = [(note.place, crowds) for note in (found.notes[2] if many else ())
              if found.now_ms - note.place < CENSUS_OLD_MS and (crowds := census_in(note)) is not None]
    counted_ms, crowds = counts[0] if counts else (None, ())
    tenants = tenants_in(found.notes[2][0]) if counts else ()
    if total and not counts:
        lengths = _some_lengths(store, named) if many else store.lines([], lengths_of=FOR_GATE).lengths
        names = Names(named, own)
        crowds, tenants = crowds_of(lengths, names), tenants_of(lengths, names)
    fronts = _fronts(store, crowds)
    return KeyWaits(Keys(named, found.now_ms), crowds, fronts, _since_ms(store, crowds, fronts), own, counted_ms,
                    at_least=many and not counts, tenants=tenants)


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
    """Short lines are read whole, and leave their share to the long ones."""
    lines = sorted((length, line) for crowd in crowds for line, length in crowd.lines)
    asks: list[Front] = []
    left = _ROWS
    for at, (length, line) in enumerate(lines):
        asks.append(Front(line, max(_SOME, min(length, left // (len(lines) - at)))))
        left -= asks[-1].limit
    return {ask.line: front for ask, front in zip(asks, store.lines(asks).fronts, strict=True)} if asks else {}


def _since_ms(store: JobStore, crowds: Sequence[Crowd], fronts: Mapping[str, Sequence[Waiter]]) -> dict[str, int]:
    """The place of one that was let in and had to stand back has no time: the first such one of each crowd is read."""
    seen = {crowd.name: [one for line, _ in crowd.lines for one in fronts[line]] for crowd in crowds}
    back = [job_id for some in seen.values() for job_id in [one.id for one in some if not asked_ms_of(one.place)][:1]]
    began_ms = {job.id: max(job.pushed_ms, job.assigned_ms or 0) for job in (store.records(back) if back else ())}
    times = {name: [at_ms for one in some if (at_ms := asked_ms_of(one.place) or began_ms.get(one.id))]
             for name, some in seen.items()}
    return {name: min(instants) for name, instants in times.items() if instants}
