"""The admission window of a queue with tenants: how many of their jobs are admitted and not finished.

A new tenant waits behind the whole window, but a narrow window costs the leader a round for every few jobs. So it holds
as many jobs as the queue finishes in `WINDOW_MS`. If jobs then slow down, the excess returns to the wait lists.
"""

from __future__ import annotations

from collections import deque
from typing import Final

AHEAD: Final = 2
"""Minimum window size, in jobs per slot."""
WINDOW_MS: Final = 200
WINDOW_MAX: Final = 1_000
STUCK_MS: Final = 1_000
"""Time for which the window may be overfull before the excess is taken back."""
NARROW_MS: Final = 5_000


class Window:
    """One queue's window, in the leader's memory."""

    def __init__(self) -> None:
        """Start at the smallest size."""
        self.jobs: dict[str, int] = {}
        """Each job's former position in its wait list, by id, in order of admission."""
        self.check_ms: int | None = None
        """The time at which the excess is taken back; None if there is none."""
        self.backlog = 0
        """A lower bound of the other jobs that were ready in the queue at the last survey."""
        self._in_turn = 0  # jobs that kept their rank since the backlog last had its share
        self._last: str | None = None  # the job that went behind the backlog
        self._ends_ms: deque[int] = deque(maxlen=WINDOW_MAX)
        self._narrow_until_ms = 0

    def keeps_turn(self, job_id: str) -> bool:
        """Return whether a job that is admitted ranks by its push, and not behind all ready jobs.

        As many do as the backlog has jobs. The next ones go behind it, so tenants and backlog share the queue.
        """
        if self._last is None and self._in_turn < self.backlog:
            self._in_turn += 1
            return True
        if self._last is None and self._in_turn:
            self._last = job_id
        return False

    def remove(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self.jobs.pop(job_id, None)
        if job_id == self._last:
            self._in_turn, self._last = 0, None

    def ended(self, now_ms: int) -> None:
        """Count a job whose run is over."""
        if now_ms >= self._narrow_until_ms:
            self._ends_ms.append(now_ms)

    def narrow(self, slots: int, now_ms: int) -> bool:
        """Return to the smallest size, and return whether that has room. If not, keep that size for a while."""
        self._ends_ms.clear()
        has_room = self.room(slots, now_ms) > 0
        self._narrow_until_ms = 0 if has_room else now_ms + NARROW_MS
        return has_room

    def room(self, slots: int, now_ms: int) -> int:
        """Return how many more jobs may be admitted; below zero, how many are too many. No slots: it is paused."""
        while self._ends_ms and not 0 <= now_ms - self._ends_ms[0] < WINDOW_MS:
            self._ends_ms.popleft()
        return max(AHEAD * slots, len(self._ends_ms)) - len(self.jobs) if slots else 0

    def excess(self, slots: int, now_ms: int) -> int:
        """Return how many jobs to take back now, and set the time of the next check."""
        if not slots or len(self.jobs) <= AHEAD * slots:
            self.check_ms = None
            return 0
        room = self.room(slots, now_ms)
        due = self.check_ms is not None and self.check_ms <= now_ms
        if due or room >= 0 or self.check_ms is None:
            self.check_ms = now_ms + STUCK_MS
        return max(0, -room) if due else 0
