"""How often a table is looked at, where a server can't notify."""

from __future__ import annotations

import time
from typing import Final

POLL_MIN_S: Final = 0.005
"""Between two looks while bells ring: a ring from another machine is heard after 2 to 3 ms."""
POLL_MAX_S: Final = 0.05
"""Between two looks after a while without rings."""
LIVELY_S: Final = 1.0
"""How long after a ring the next one is looked for quickly."""
_SLOWER: Final = 1.2
_RESTS: Final = 5
_REST_MAX_S: Final = 0.25


class PollInterval:
    """Quick while something happens, then slower and slower."""

    def __init__(self) -> None:
        """Begin quickly."""
        self._pause_s = POLL_MIN_S
        self._lively_s = time.monotonic()

    def next_s(self, *, lively: bool, took_s: float = 0.0) -> float:
        """Return how long to wait for the next look, after one that found something or did not.

        After one that took long the wait is longer, so that polls leave a busy server or machine to the real work.
        """
        now_s = time.monotonic()
        if lively:
            self._lively_s = now_s
        quick = now_s - self._lively_s < LIVELY_S
        self._pause_s = POLL_MIN_S if quick else min(self._pause_s * _SLOWER, POLL_MAX_S)
        return max(self._pause_s, min(took_s * _RESTS, _REST_MAX_S))
