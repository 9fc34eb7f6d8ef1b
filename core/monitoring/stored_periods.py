"""Weeks of history: the leader rolls up ("folds") per-minute entries into one entry per step of each time scale.

An entry's list is its scale, and its position is its first minute. A watermark entry has the last minute rolled up;
readers aggregate newer minutes themselves. A step is written once, when it ends, from the steps of the next finer
scale.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import CodecError
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, InList, Put, Sweep
from callboard.core.monitoring.minutes import MINUTE, MINUTE_MS, minute_entry, minute_put
from callboard.core.monitoring.rollups import HOUR, KEYS_PART, SCALES, by_minute, joined, keys_report, pack, unpack
from callboard.core.records import MinuteEntry

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.monitoring.rollups import KeyUse, Rollup, Scale

PERIOD: Final = "period"
"""A separate kind, because its entries are kept longer than those of the kind `minute`."""
LATE_MINUTES: Final = 3
"""The age at which a minute is rolled up. The pools' reports have arrived by then."""
FOLD_ENTRIES_MAX: Final = 1_000
FOLD_MINUTES_MAX: Final = 120
"""Limits of one rollup, which blocks the leader. The rest follows a minute later."""
_FOLDED: Final = "folded"


class Folded(NamedTuple):
    """The rollup watermark.

    Attributes:
        until: The last minute rolled up, or -1.
        version: The version of the watermark's entry.
        now_ms: The store's time.
    """

    until: int
    version: int
    now_ms: int

    @property
    def now_minute(self) -> int:
        """The current minute."""
        return self.now_ms // MINUTE_MS


def put_keys(minute: int, keys: Mapping[str, KeyUse]) -> Put:
    """Return the write for a minute's usage of keys and key prefixes. It counts only if it precedes the rollup."""
    return minute_put(MinuteEntry(minute, KEYS_PART, keys_report(keys)))


def read_folded(store: KvStore) -> Folded:
    """Read the watermark. One in the future, as after the store's clock was set back, is clamped to the present."""
    found = store.read_entries([ByIds(PERIOD, [_FOLDED])])
    (entries,) = found.entries
    if not entries:
        return Folded(-1, ABSENT, found.now_ms)
    return Folded(
        max(-1, min(entries[0].position, found.now_ms // MINUTE_MS - LATE_MINUTES)), entries[0].version, found.now_ms
    )


def ask_folded(scale: Scale, first: int, last: int, until: int) -> list[InList]:
    """Return queries for the fewest rollups that cover these minutes, none coarser than `scale`.

    `first` must be the start of a step.
    """
    asks: list[InList] = []
    for one in reversed(SCALES.values()):
        end = _begin(one, until + 1)
        if one.step_minutes <= scale.step_minutes and first <= min(last, end - 1):
            asks.append(InList(PERIOD, one.name, scale.steps, first, min(last, end - 1)))
            first = end
    return asks


def rollups_in(entries: Iterable[KvEntry]) -> tuple[dict[int, Rollup], int]:
    """Decode rollups by their first minute, and count the unreadable ones."""
    found: dict[int, Rollup] = {}
    unreadable = 0
    for entry in entries:
        try:
            found[entry.position] = unpack(entry.data)
        except CodecError:
            unreadable += 1
    return found, unreadable


def fold(store: KvStore, folded: Folded) -> Change:
    """Read once, and return the change that rolls up the next minutes and deletes expired rollups.

    If two leaders try, only one's change is applied. Unreadable entries are skipped.
    """
    first, last = folded.until + 1, folded.now_minute - LATE_MINUTES
    pairs = list(pairwise(SCALES.values()))
    # Read the earlier rollups within each step that ends now.
    begun = [
        InList(PERIOD, fine.name, coarse.step_minutes, _begin(coarse, first), first - 1)
        if _begin(coarse, last + 1) > first
        else ByIds(PERIOD, [])
        for fine, coarse in pairs
    ]
    raw, *earlier = store.read_entries([InList(MINUTE, "", FOLD_ENTRIES_MAX, first, last), *begun]).entries
    last = _last_whole(raw, last)
    new, _ = by_minute(minute_entry(entry) for entry in raw if entry.position <= last)
    writes: list[Put | Sweep] = [*_puts(HOUR, new)]
    for (_, coarse), entries in zip(pairs, earlier, strict=True):
        new = _steps(coarse, rollups_in(entries)[0] | new, last)
        writes += _puts(coarse, new)
    if new:  # seldom, for each sweep is a statement
        writes += [Sweep(PERIOD, one.name, last - one.kept_minutes) for one in SCALES.values()]
    return Change([*writes, Put(PERIOD, _FOLDED, b"", _FOLDED, last)], [Expect(PERIOD, _FOLDED, folded.version)])


def _begin(scale: Scale, minute: int) -> int:
    """Return the first minute of the step that contains this minute."""
    return minute - minute % scale.step_minutes


def _last_whole(raw: Sequence[KvEntry], last: int) -> int:
    """Return the last minute to roll up: one whose entries were all read, or else the first."""
    if len(raw) >= FOLD_ENTRIES_MAX:
        last = max(raw[0].position, raw[-1].position - 1)
    return min(last, raw[0].position + FOLD_MINUTES_MAX - 1) if raw else last


def _steps(scale: Scale, parts: dict[int, Rollup], last: int) -> dict[int, Rollup]:
    """Aggregate the steps that are complete as of minute `last`."""
    steps: dict[int, list[Rollup]] = {}
    for minute, part in parts.items():
        if minute < _begin(scale, last + 1):
            steps.setdefault(_begin(scale, minute), []).append(part)
    return {minute: joined(some) for minute, some in steps.items()}


def _puts(scale: Scale, steps: dict[int, Rollup]) -> list[Put]:
    return [Put(PERIOD, f"{scale.name}:{minute}", pack(step), scale.name, minute) for minute, step in steps.items()]
