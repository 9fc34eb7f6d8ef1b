"""The leader's counts of waiting and admitted jobs by key. They serve only monitoring and autoscalers."""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.kv.values import Change
from callboard.core.limits.waiter_counts import (
    Names,
    RunnableCount,
    erased_among,
    put_counts,
    tenants_of,
    waiter_groups,
)
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.rollups import KeyUse
from callboard.core.monitoring.runnable import read_sample
from callboard.core.monitoring.stored_periods import put_keys
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import ADMITTED
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.wait_lists import FOR_ADMISSION

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore
    from callboard.core.records import AdmissionStep, Epoch, JobChange

_INTERVAL_MS: Final = 5_000
_PER_LIST_MS: Final = 0.1
"""Time added to `_INTERVAL_MS` per wait list, so grouping takes 2% of the leader's time even with a million keys."""
_AGAIN_MS: Final = 60_000
"""Interval for rewriting unchanged counts, and the minimum between reads of the true lengths."""
_RECOUNT_MS: Final = 600_000
"""Maximum interval between reads of the true lengths. Pushes that race with a read are counted twice."""


class WaiterCounter:
    """The counts of one leader term. Used only by the leader's own thread."""

    def __init__(self, store: JobStore) -> None:
        self._store = store
        self._minute: int | None = None
        self._names = Names(())
        self._admitted: Counter[str] = Counter()
        self._written: dict[str, int] = {}
        self._next_ms = self._written_ms = self._recounted_ms = -math.inf

    def reloaded(self, admission: Admission) -> None:
        """Reset after the leader has reloaded its admission state."""
        self._names = Names(admission.capacity.rows.values())
        self._written = {}
        self._next_ms = -math.inf

    def count(self, steps: Iterable[AdmissionStep], moved: Collection[str]) -> None:
        """Count the jobs that these steps admitted."""
        for step in steps:
            if step.list_name == ADMITTED != step.row.list_name and step.row.id in moved:
                for name in set(map(self._names.of, spec_of(step.row.key_spec).keys)):
                    self._admitted[name] += 1

    def drop_erased(self, feed: Iterable[JobChange]) -> None:
        """Forget the counts of the keys that were erased."""
        for name in erased_among(self._admitted, feed):
            del self._admitted[name]

    def is_due(self, now_ms: int) -> bool:
        """Return whether a past minute has admissions that are not stored yet."""
        return bool(self._admitted) and now_ms // MINUTE_MS != self._minute

    def turn(self, admission: Admission, epoch: Epoch, now_ms: int) -> None:
        """Store a finished minute's admitted and waiting counts for the history. Store errors propagate."""
        minute = self._minute
        self._minute = now_ms // MINUTE_MS
        if minute is None or minute == self._minute:
            return
        admitted = self._admitted
        self._admitted = Counter()
        lengths: Mapping[str, int] = admission.waiting.lengths
        if admission.waiting.of_key and sum(lengths.values()) < WAITING_MAX:  # `store_counts` corrects larger counts
            lengths = self._store.read_wait_lists([], lengths_of=FOR_ADMISSION).lengths
        waiting = {one.name: one.jobs for one in waiter_groups(lengths, self._names)}
        if used := {name: KeyUse(admitted[name], waiting.get(name, 0)) for name in sorted({*admitted, *waiting})}:
            self._store.apply_changes([Change([put_keys(minute, used)])], epoch)

    def store_counts(self, admission: Admission, epoch: Epoch, now_ms: int) -> None:
        """Store the waiting counts if there are too many jobs for a reader to count. Store errors propagate."""
        if now_ms < self._next_ms:
            return
        self._next_ms = now_ms + _INTERVAL_MS + _PER_LIST_MS * len(admission.waiting.lengths)
        if sum(admission.waiting.lengths.values()) < WAITING_MAX:
            return
        if now_ms - self._recounted_ms >= (_AGAIN_MS if admission.waiting.overcounts else _RECOUNT_MS):
            self._recounted_ms = now_ms
            admission.waiting.recount(self._store.read_wait_lists([], lengths_of=FOR_ADMISSION).lengths)
        if admission.waiting.lengths != self._written or now_ms - self._written_ms >= _AGAIN_MS:
            counted = (
                waiter_groups(admission.waiting.lengths, self._names),
                tenants_of(admission.waiting.lengths, self._names),
            )
            runnable = [
                RunnableCount(queue, wait.jobs, wait.since_ms, wait.at_least)
                for queue, wait in read_sample(self._store, admission.waiting.lengths).by_queue().items()
            ]
            self._store.apply_changes([Change([put_counts(*counted, now_ms, runnable)])], epoch)
            self._written = dict(admission.waiting.lengths)
            self._written_ms = now_ms
