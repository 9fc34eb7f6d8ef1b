"""The leader counts for pages and metrics who waits for which key, and how many it let in. It decides nothing by it."""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.kv.periods import put_keys
from callboard.core.kv.values import Change
from callboard.core.kv.waiter_counts import put_census
from callboard.core.limits.tenants import tenants_of
from callboard.core.limits.wait_lists import about_of
from callboard.core.limits.waiter_counts import Names, crowds_of
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.rollups import KeyUse
from callboard.core.ports.board import WAITING_MAX
from callboard.core.records import LET_IN
from callboard.core.storage.wait_lists import FOR_GATE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore
    from callboard.core.records import AdmissionStep, Epoch

_LOOK_MS: Final = 5_000
_LINE_MS: Final = 0.1
"""Added to that for each line: with a million keys, too, putting them together takes a fiftieth of its time."""
_AGAIN_MS: Final = 60_000
"""A count is written again so often, though it is the same; and the store is asked for the lengths no more often."""
_SURE_MS: Final = 600_000
"""It is asked for them so often, at least: news of pushes that come just then are counted twice."""


class WaiterCounter:
    """Of one leader in one term, by its own thread only."""

    def __init__(self, store: JobStore) -> None:
        """Nothing was counted yet."""
        self._store = store
        self._minute: int | None = None
        self._names = Names(())
        self._began: Counter[str] = Counter()
        self._written: dict[str, int] = {}
        self._next_ms = self._written_ms = self._recounted_ms = -math.inf

    def goes_by(self, gates: Admission) -> None:
        """The leader has read all anew."""
        self._names, self._written = Names(gates.keys), {}
        self._next_ms = -math.inf

    def count(self, steps: Iterable[AdmissionStep], moved: Collection[str]) -> None:
        """Those of these jobs that were let in."""
        for step in steps:
            if step.line == LET_IN != step.row.line and step.row.id in moved:
                self._began.update({self._names.of(key) for key in about_of(step.row.about).keys})

    def is_due(self, now_ms: int) -> bool:
        """Whether jobs were let in within a minute that is over, and not noted yet."""
        return bool(self._began) and now_ms // MINUTE_MS != self._minute

    def turn(self, gates: Admission, epoch: Epoch, now_ms: int) -> None:
        """Once a minute is over, note for the history how many were let in and how many wait. Raises as its acts."""
        minute, self._minute = self._minute, now_ms // MINUTE_MS
        if minute is None or minute == self._minute:
            return
        began, self._began = self._began, Counter()
        lengths = gates.lengths
        if gates.keyed and sum(lengths.values()) < WAITING_MAX:  # more are put right by `note`
            lengths = self._store.lines([], lengths_of=FOR_GATE).lengths
        waiting = {one.name: one.jobs for one in crowds_of(lengths, self._names)}
        if used := {name: KeyUse(began[name], waiting.get(name, 0)) for name in sorted({*began, *waiting})}:
            self._store.note([Change([put_keys(minute, used)])], epoch)

    def note(self, gates: Admission, epoch: Epoch, now_ms: int) -> None:
        """Note who waits, where they are too many for a reader to count. Raises as the leader's acts."""
        if now_ms < self._next_ms:
            return
        self._next_ms = now_ms + _LOOK_MS + _LINE_MS * gates.lines
        if sum(gates.lengths.values()) < WAITING_MAX:
            return
        if now_ms - self._recounted_ms >= (_AGAIN_MS if gates.overcounts else _SURE_MS):
            self._recounted_ms = now_ms
            gates.recount(self._store.lines([], lengths_of=FOR_GATE).lengths)
        if gates.lengths != self._written or now_ms - self._written_ms >= _AGAIN_MS:
            counted = crowds_of(gates.lengths, self._names), tenants_of(gates.lengths, self._names)
            self._store.note([Change([put_census(*counted, now_ms)])], epoch)
            self._written, self._written_ms = dict(gates.lengths), now_ms
