"""Throttled logging of refusals: the first at once, then one summary event per second."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

EVERY_S: Final = 1.0
REASONS_MAX: Final = 32


class Refusals:
    """Counts of refusals by reason, which keep a flood of them from flooding the log."""

    def __init__(self, emit: Callable[[str, int], None]) -> None:
        """Log through `emit`, which takes a reason and a count."""
        self._emit = emit
        self._logged_s: dict[str, float] = {}
        self._waiting: dict[str, int] = {}

    @property
    def due_s(self) -> float | None:
        """The time at which the next event is due, or None if none is pending."""
        return min((self._logged_s[reason] + EVERY_S for reason in self._waiting), default=None)

    def add(self, reason: str, now_s: float) -> None:
        """Count a refusal, and log it unless its reason is throttled."""
        if reason not in self._logged_s and len(self._logged_s) >= REASONS_MAX:
            reason = "others"
        if now_s >= self._logged_s.get(reason, now_s - EVERY_S) + EVERY_S:
            self._log(reason, self._waiting.pop(reason, 0) + 1, now_s)
        else:
            self._waiting[reason] = self._waiting.get(reason, 0) + 1

    def flush(self, now_s: float) -> None:
        """Log the pending counts that are due."""
        for reason in [r for r in self._waiting if now_s >= self._logged_s[r] + EVERY_S]:
            self._log(reason, self._waiting.pop(reason), now_s)

    def _log(self, reason: str, times: int, now_s: float) -> None:
        self._logged_s[reason] = now_s
        self._emit(reason, times)
