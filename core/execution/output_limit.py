"""The limits of a job's output: of a burst, the first lines, the last ones and the errors are kept."""

from __future__ import annotations

from collections import deque
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

RECORD_MAX: Final = 32_000
RECORD_LINES_MAX: Final = 500
"""The most characters and lines of a log record in one event."""


def record_texts(lines: Sequence[str]) -> Iterator[str]:
    """Join a log record's lines into one text, or into several if it exceeds the limits."""
    for first in range(0, len(lines), RECORD_LINES_MAX):
        text = "\n".join(lines[first : first + RECORD_LINES_MAX])
        for start in range(0, max(len(text), 1), RECORD_MAX):
            yield text[start : start + RECORD_MAX]


class OutputLimit[T]:
    """A limiter that passes `per_s` lines each second, and holds the newest `per_s` others until the second ends.

    Held lines count against the next second, so a steady flood passes no more than `per_s` a second. Of the
    lines that it would drop, it also keeps up to `per_s` errors.
    """

    __slots__ = ("_errors", "_held", "_is_error", "_over", "_per_s", "_second", "_sent")

    def __init__(self, per_s: int, is_error: Callable[[T], bool] | None = None) -> None:
        self._is_error = is_error
        self._errors: deque[T] = deque(maxlen=per_s)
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
        if self._is_error is not None and (excess := len(self._held) + len(later) - self._per_s) > 0:
            self._errors.extend(filter(self._is_error, islice(chain(self._held, later), excess)))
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
        held = [*self._errors, *self._held]
        self._errors.clear()
        self._held.clear()
        return max(over - len(held), 0), held
