"""A two-second cache of store reads, shared by all viewers."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable


FRESH_S: Final = 2.0
"""The time a cached value stays fresh."""
OLD_S: Final = 30.0
"""The maximum age of a stale value served during a refresh. Beyond it, requests wait."""


class _Entry:
    """A cache entry."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.values: list[Any] = []


class Round:
    """One generation of the cache. Rendered pages are cached here too, so they expire with their data."""

    def __init__(self, clock: Callable[[], float], before: Round | None) -> None:
        """Start a round. `before` supplies stale values during a refresh."""
        self._clock = clock
        self.began_s = clock()
        self.until_s = self.began_s + FRESH_S
        self._before = before
        self._lock = threading.Lock()
        self._entries: dict[Hashable, _Entry] = {}

    def get[T](self, key: Hashable, read: Callable[[], T]) -> T:
        """Return the result of `read`, called once per round. Exceptions are not cached."""
        with self._lock:
            entry = self._entries.setdefault(key, _Entry())
        before = self._stale_values(key)
        if not entry.lock.acquire(blocking=not before):
            found: T = before[0]
            return found
        try:
            if not entry.values:
                began_s = self._clock()
                entry.values.append(read())
                ended_s = self._clock()
                self.until_s = max(self.until_s, 2 * ended_s - began_s)  # a slow store is read half of the time at most
            made: T = entry.values[0]
            return made
        finally:
            entry.lock.release()

    def _stale_values(self, key: Hashable) -> list[Any]:
        entry = None if self._before is None else self._before._entries.get(key)  # noqa: SLF001 - same class
        return [] if entry is None else entry.values

    def end(self) -> None:
        """Drop the previous round, or all rounds would stay in memory."""
        self._before = None


class Reads:
    """The cache, which starts a new round on demand. Nothing is read without a request."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        """Use `clock`, which returns monotonic seconds."""
        self._clock = clock
        self._lock = threading.Lock()
        self._round: Round | None = None

    def round(self) -> Round:
        """Return the current round."""
        with self._lock:
            now_s, last = self._clock(), self._round
            if last is not None and now_s < last.until_s:
                return last
            if last is not None:
                last.end()
            previous = last if last is not None and now_s - last.began_s < OLD_S else None
            self._round = Round(self._clock, previous)
            return self._round

    def renew(self) -> None:
        """Invalidate the cache, so that a command's effect shows at once."""
        with self._lock:
            self._round = None
