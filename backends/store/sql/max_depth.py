"""How many jobs a queue may hold."""

from __future__ import annotations

import time
from typing import Final

FAR_JOBS: Final = 1_000_000
FAR_S: Final = 1.0
"""Nobody pushes so many jobs in so short a time."""


class Bound:
    """How many jobs of one queue may wait or run; a queue that is far from it is not counted for each push."""

    def __init__(self, most: int) -> None:
        """No queue was counted yet."""
        self.most = most
        self._far: dict[str, float] = {}

    def is_far(self, queue: str) -> bool:
        """It was far from its bound a moment ago: whatever was pushed since, it has not reached it."""
        return time.monotonic() < self._far.get(queue, 0.0)

    def note(self, queue: str, live: int) -> None:
        """The queue has so many."""
        if self.most - live > FAR_JOBS:
            self._far[queue] = time.monotonic() + FAR_S
