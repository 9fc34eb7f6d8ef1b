"""The decision whether a parent waits for its children in its slot before it sleeps.

A sleep costs the parent a wake-up and a replay, which take longer than a short child does. For any other child the wait
is wasted, so it is tried ever more rarely.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

WAIT_MAX_S: Final = 0.04
SPARE_WAIT_S: Final = 0.5
SPARE_WAIT_MAX_S: Final = 5.0
_WAIT_PER_CHILD_S: Final = 0.005
SKIPS_MAX: Final = 63
_TIMEOUT_SHARE: Final = 0.1
_PAUSE_MAX_S: Final = 0.025
"""About the time that a wake-up takes."""
_PAUSE_PER_CHILD_S: Final = 0.000_2
"""Several times what a poll costs for each child."""
_POLL_S: Final = 0.001
_EARLY: Final = 0.75
"""The share of the last wait after which the first poll comes. Earlier ones would only compete with the child."""
_GROWTH: Final = 1.25
"""The factor by which one child can raise the estimate."""


def wait_max_s(children: int, *, is_spare: bool) -> float:
    """Return the longest wait. In a spare slot it grows with the children that all parents there wait for."""
    return min(SPARE_WAIT_S + children * _WAIT_PER_CHILD_S, SPARE_WAIT_MAX_S) if is_spare else WAIT_MAX_S


def has_time(left_s: float, timeout_s: float) -> bool:
    """Return whether an async run may still wait. A sleep would give it its whole timeout again."""
    return left_s >= (1 - _TIMEOUT_SHARE) * timeout_s


def aligned_s(now_s: float, pause_s: float) -> float:
    """Return an instant near the end of a pause, which other parents choose too, so that they share a poll."""
    tick_s = 2.0 ** round(math.log2(pause_s))
    return round(now_s / tick_s + 1) * tick_s


@dataclass(slots=True)
class SlotWait:
    """The outcome of the recent waits for children of one name. Threads may race: it is only an estimate."""

    _took_s: float = 0.0
    _backoff: int = 0
    _skips: int = 0

    def is_due(self) -> bool:
        """Count a new child, and return whether to wait for it."""
        skips, self._skips = self._skips, max(0, self._skips - 1)
        return not skips

    def pause_s(self, waited_s: float, max_s: float | None = None, children: int = 1) -> float | None:
        """Return the time until the next poll of so many children, or None if the wait is over."""
        if (left_s := (WAIT_MAX_S if max_s is None else max_s) - waited_s) <= 0:
            return None
        pause_s = min(max(_EARLY * self._took_s - waited_s, waited_s / 10), _PAUSE_MAX_S)
        return max(_POLL_S, pause_s, min(children * _PAUSE_PER_CHILD_S, left_s))

    def succeeded(self, waited_s: float) -> None:
        """Record the wait before the poll that found a child's result. One slow child must not delay the next ones."""
        self._took_s, self._backoff = min(waited_s, _GROWTH * self._took_s + _POLL_S), 0

    def failed(self) -> None:
        """Record that the parent has to sleep after all."""
        self._skips = self._backoff = min(2 * self._backoff + 1, SKIPS_MAX)
