"""Which threads of a thread child are awake.

Quick jobs are done soonest by one thread: more would only pass the GIL around, and tear the runs of their ends apart.
So while jobs wait and slots rest, one slot is called, and calls the next when it has a job. But where the others get
on quickly without it, it only stands by until they don't.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from callboard.backends.system import boot_ns

if TYPE_CHECKING:
    from collections.abc import Callable

QUICK_NS: Final = 40_000
"""Where jobs begin within this of each other, a further thread takes more than it gives."""
QUICK_JOBS_MIN: Final = 8
"""Fewer say nothing of the next ones."""
_STAND_BY_S: Final = 0.002


def silent_bell() -> threading.Lock:
    """Released to wake who waits for it."""
    bell = threading.Lock()
    bell.acquire()
    return bell


class Crew:
    """For any thread.

    Attributes:
        size: threads that there are.
    """

    def __init__(self, next_index: Callable[[], int], needless: Callable[[], bool]) -> None:
        """`next_index`: of the first job that waits, or 0; `needless`: whether a thread is to end."""
        self.size = 0
        self._next_index = next_index
        self._needless = needless
        self._lock = threading.Lock()
        self._resting: list[threading.Lock] = []
        self._called = False
        self._seen = (0, 0)  # the next index, and when it was that
        self._nap = silent_bell()

    def call(self) -> None:
        """See that one comes, if there is something to do: who rested the shortest time is still in the caches."""
        with self._lock:
            if self._resting and not self._called and ((index := self._next_index()) or self._needless()):
                self._called, self._seen = True, (index, boot_ns())
                self._nap.acquire(blocking=False)
                self._resting.pop().release()

    def came(self) -> None:
        """Who was called has a job, or has found none."""
        self._called = False
        self.call()

    def rest(self, bell: threading.Lock) -> bool:
        """Wait until there is something to do. Returns True if this thread was called: it must say that it `came`."""
        with self._lock:
            if self._next_index() or self._needless():
                return False
            self._resting.append(bell)
            if self._nap.locked():  # who stands by must not count on this one
                self._nap.release()
        bell.acquire()
        while self._others_get_on():
            self._nap.acquire(timeout=_STAND_BY_S)
        return True

    def _others_get_on(self) -> bool:
        (before, before_ns), index = self._seen, self._next_index()
        if not before or index - before < QUICK_JOBS_MIN or len(self._resting) + 1 >= self.size:
            return False
        now_ns = boot_ns()
        self._seen = index, now_ns
        return now_ns - before_ns < (index - before) * QUICK_NS
