"""Whose turn it is among lines that share something: a queue's slots, or a key's room."""

from __future__ import annotations

from collections import Counter
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping


class Shares:
    """The next turn is always that of the line which had the least for its weight."""

    def __init__(self) -> None:
        """Nobody had anything yet."""
        self._had: dict[str, float] = {}
        self._weights: dict[str, float] = {}
        self._now = 0.0  # what the line had whose turn was last

    def begins(self, line: str) -> None:
        """The line was empty until now: who had nothing to do gains nothing by it."""
        self._had[line] = max(self._had.get(line, 0.0), self._now)

    def had_turn(self, line: str, weight: float) -> None:
        """One of its jobs had its turn."""
        had = self._had.get(line, 0.0)
        self._now = max(self._now, had)
        self._had[line], self._weights[line] = had + 1 / weight, weight

    def turns(self, lengths: Mapping[str, int], room: int) -> Counter[str]:
        """How many of the next `room` turns each of these lines has; none of them is empty."""
        waiting = [(self._had.get(line, 0.0), line) for line in lengths]
        heapify(waiting)
        found: Counter[str] = Counter()
        while room > 0 and waiting:
            had, line = heappop(waiting)
            found[line] += 1
            room -= 1
            if found[line] < lengths[line]:
                heappush(waiting, (had + 1 / self._weights.get(line, 1.0), line))
        return found
