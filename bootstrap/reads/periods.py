"""An hour, a day or a week of stored job statistics, for commands and pages.

A read costs at most four round trips, and a number of entries that does not depend on the number of jobs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.forks import ProcessLock
from callboard.core.kv.values import InList
from callboard.core.monitoring.minutes import MINUTE, minute_entry
from callboard.core.monitoring.rollups import HOUR, Period, by_minute, in_steps
from callboard.core.monitoring.stored_periods import ask_folded, read_folded, rollups_in

if TYPE_CHECKING:
    from callboard.core.kv.store import KvStore
    from callboard.core.monitoring.rollups import Rollup, Scale

UNFOLDED_MAX: Final = 2_000
"""The maximum per-pool entries read for a period's last hour, and likewise for the time before."""
_CACHED_MAX: Final = 6
_BEHIND: Final = "Some minutes are missing: no leader has summed them up yet."


class _Read(NamedTuple):
    """Rollups by their first minute, and the number of unreadable entries."""

    rollups: dict[int, Rollup]
    unreadable: int


class Periods:
    """A thread-safe reader that caches rollups, which change only when the leader rolls up again."""

    def __init__(self) -> None:
        self._lock = ProcessLock()
        self._cache: dict[tuple[int, tuple[InList, ...]], _Read] = {}

    def read(self, store: KvStore, scale: Scale, last: int | None = None) -> Period:
        """Read the period that ends with minute `last`, or with the last complete one. Raises StoreUnavailable."""
        folded = read_folded(store)
        last = folded.now_minute - 1 if last is None else max(0, min(last, folded.now_minute - 1))
        ends = (last, last - scale.back_minutes)
        asks = [tuple(ask_folded(scale, scale.first_of(end), end, folded.until)) for end in ends]
        old = [self._folded(store, folded.version, some) for some in asks]
        recent, whole = _unfolded(store, [(max(scale.first_of(end), folded.until + 1), end) for end in ends])
        steps, before = (
            in_steps(scale, end, [*read.rollups.items(), *(one for one in recent.rollups.items() if one[0] <= end)])
            for end, read in zip(ends, old, strict=True)
        )
        unreadable = sum(read.unreadable for read in (*old, recent))
        left_out = ([] if whole else [_BEHIND]) + (
            [f"History entries that can't be read are left out: {unreadable:,}."] if unreadable else []
        )
        return Period(scale, last, steps, before, tuple(left_out))

    def _folded(self, store: KvStore, version: int, asks: tuple[InList, ...]) -> _Read:
        with self._lock():
            known = self._cache.get((version, asks))
        if known is None:
            known = _Read(
                *rollups_in(
                    entry for entries in (store.read_entries(asks).entries if asks else ()) for entry in entries
                )
            )
            with self._lock():
                current = [one for one in self._cache.items() if one[0][0] == version]
                self._cache = dict(current[-_CACHED_MAX:]) | {(version, asks): known}
        return known


def _unfolded(store: KvStore, spans: list[tuple[int, int]]) -> tuple[_Read, bool]:
    """Return the minutes not yet rolled up, and whether they are complete. The last hour is queried separately."""
    asks = [
        InList(MINUTE, "", UNFOLDED_MAX, begin, end)
        for first, last in spans
        for begin, end in ((first, last - HOUR.steps), (max(first, last - HOUR.steps + 1), last))
        if begin <= end
    ]
    found = store.read_entries(asks).entries if asks else ()
    return (
        _Read(*by_minute(minute_entry(entry) for entries in found for entry in entries)),
        all(len(entries) < UNFOLDED_MAX for entries in found),
    )


def read_period(store: KvStore, scale: Scale, last: int | None = None) -> Period:
    """Read a period as `Periods.read` does, without a cache."""
    return Periods().read(store, scale, last)
