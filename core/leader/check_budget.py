"""Budgets for the leader's routine checks, so that their cost does not grow with the data that only stands there."""

from __future__ import annotations

import math
from typing import Final

_JOBS_PER_BATCH: Final = 100


class CheckBudget:
    """A budget of one batch per interval, and more for as long as work earns credit. It counts entries."""

    def __init__(self, batch: int, interval_s: float, batches_max: int = 1) -> None:
        """Start with the first batch due. Credit is saved up to `batches_max` batches."""
        self._batch = batch
        self._interval_s = interval_s
        self._credit_max = batch * batches_max
        self._credit = 0
        self._next_s = -math.inf

    def allows(self, now_s: float) -> bool:
        """Return whether a batch may be checked."""
        return self._credit >= self._batch or now_s >= self._next_s

    def spend(self, now_s: float) -> None:
        """Charge one batch."""
        self._credit = max(0, self._credit - self._batch)
        self._next_s = now_s + self._interval_s

    def earn(self, entries: int) -> None:
        """Allow further checks, because something has happened that may leave obsolete entries."""
        self._credit = min(self._credit_max, self._credit + entries)


class SweepBudget:
    """The rule for going on with a sweep: while it removes entries, and one batch for each hundred pruned jobs.

    So the entries of jobs that stay cost one batch per interval, however many there are.
    """

    def __init__(self) -> None:
        self._jobs = 0

    def pruned(self, jobs: int) -> None:
        """Earn credit."""
        self._jobs = min(self._jobs + jobs, 100 * _JOBS_PER_BATCH)

    def goes_on(self, *, more: bool, removed: bool) -> bool:
        """Return whether the next batch follows at once."""
        if not more or removed:
            return more
        has_credit = self._jobs > 0
        self._jobs = max(0, self._jobs - _JOBS_PER_BATCH)
        return has_credit
