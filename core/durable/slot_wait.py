"""The decision whether `job.run` waits for a child in its slot before it sleeps.

A sleep costs the parent a wake-up and a replay, which take longer than a short child does. For any other child the wait
is wasted, so it is tried ever more rarely.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

WAIT_MAX_S: Final = 0.04
SKIPS_MAX: Final = 63
_POLL_S: Final = 0.001
_EARLY: Final = 0.75
"""The share of the last wait after which the first poll comes. Earlier ones would only compete with the child."""
_GROWTH: Final = 1.25
"""The factor by which one child can raise the estimate."""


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

    def pause_s(self, waited_s: float) -> float | None:
        """Return the time until the next poll, or None if the wait is over."""
        return None if waited_s >= WAIT_MAX_S else max(_POLL_S, _EARLY * self._took_s - waited_s, waited_s / 10)

    def succeeded(self, waited_s: float) -> None:
        """Record the wait before the poll that found a child's result. One slow child must not delay the next ones."""
        self._took_s, self._backoff = min(waited_s, _GROWTH * self._took_s + _POLL_S), 0

    def failed(self) -> None:
        """Record that the parent has to sleep after all."""
        self._skips = self._backoff = min(2 * self._backoff + 1, SKIPS_MAX)
