"""The rate limit of a job's output: of a burst, the first lines and the last ones are kept."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Sequence

T = TypeVar("T")


class OutputLimit(Generic[T]):
    """A limiter that passes `per_s` lines each second, and holds the newest `per_s` others until the second ends.

    Held lines count against the next second, so a steady flood passes no more than `per_s` a second.
    """

    __slots__ = ("_held", "_over", "_per_s", "_second", "_sent")

    def __init__(self, per_s: int) -> None:
        self._per_s = per_s
        self._held: deque[T] = deque(maxlen=per_s)
        self._over = 0
        self._second = 0
        self._sent = 0

    @property
    def pending(self) -> bool:
        """True if there are held lines, or dropped ones to report."""
        return self._over > 0

    def admit(self, lines: Sequence[T]) -> Sequence[T]:
        """Return the lines to send now, and hold the others. Call `advance` first."""
        room = max(self._per_s - self._sent, 0)
        now, later = lines[:room], lines[room:]
        self._sent += len(now)
        self._over += len(later)
        self._held.extend(later)
        return now

    def advance(self, now_s: float) -> tuple[int, Sequence[T]]:
        """Return what `flush` does if a new second has begun, else nothing."""
        if int(now_s) == self._second:
            return 0, ()
        self._second, self._sent = int(now_s), len(self._held)
        return self.flush()

    def flush(self) -> tuple[int, Sequence[T]]:
        """Return how many lines were dropped, and the held lines that followed them."""
        over, self._over = self._over, 0
        held = list(self._held)
        self._held.clear()
        return max(over - len(held), 0), held
