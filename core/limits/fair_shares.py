"""Whose turn it is among lines that share something: a queue's slots, or a key's room."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

FIRST_TURNS: Final = 20
"""Turns at once for a line whose weight is not known yet, at most: it may be a small one."""


class FairShares:
    """The next turn is always that of the line which had the least for its weight."""

    def __init__(self) -> None:
        """Nobody had anything yet."""
        self._had: dict[str, float] = {}
        self._weights: dict[str, float] = {}
        self._now = 0.0  # what the line had whose turn was last
        self._order: list[tuple[float, str]] = []  # the lines with jobs, by what they had

    @property
    def waiting(self) -> bool:
        """Whether any line has jobs."""
        return bool(self._order)

    def begins(self, line: str) -> None:
        """The line was empty until now: who had nothing to do gains nothing by it."""
        self.ends(line)
        self._had[line] = max(self._had.get(line, 0.0), self._now)
        insort(self._order, (self._had[line], line))

    def ends(self, line: str) -> bool:
        """Give a line no more turns, and return whether it had jobs."""
        entry = self._had.get(line, 0.0), line
        at = bisect_left(self._order, entry)
        found = self._order[at : at + 1] == [entry]
        if found:
            del self._order[at]
        return found

    def had_turn(self, line: str, weight: float) -> None:
        """One of its jobs had its turn."""
        had, waits = self._had.get(line, 0.0), self.ends(line)
        self._now = max(self._now, had)
        self._had[line], self._weights[line] = had + 1 / weight, weight
        if waits:
            insort(self._order, (self._had[line], line))

    def turns(self, lengths: Mapping[str, int], room: int) -> Counter[str]:
        """Return how many of the next `room` turns each line with jobs has."""
        waiting = self._order[: max(0, room)]  # sorted, and so a heap
        found: Counter[str] = Counter()
        while room > 0 and waiting:
            had, line = heappop(waiting)
            found[line] += 1
            room -= 1
            if found[line] < lengths[line] and (line in self._weights or found[line] < FIRST_TURNS):
                heappush(waiting, (had + 1 / self._weights.get(line, 1.0), line))
        return found
