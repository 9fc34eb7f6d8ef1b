"""Which sessions' views have changed, for a leader that keeps them: see `core/leader/session_cache.py`."""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from callboard.core.records import SessionId


class Changes:
    """Each session once, by the number of its last change."""

    def __init__(self) -> None:
        """Nothing has changed."""
        self.number = 1  # 0 is what a leader tells that knows nothing
        self._last: dict[SessionId, int] = {}

    def note(self, session: SessionId) -> None:
        """Its view is another now, by more than the counter."""
        self.number += 1
        self._last.pop(session, None)  # so that the newest is the last one
        self._last[session] = self.number

    def forget(self, session: SessionId) -> None:
        """It has ended."""
        self._last.pop(session, None)

    def since(self, number: int) -> list[SessionId]:
        """The sessions that have changed after that."""
        return list(takewhile(lambda session: self._last[session] > number, reversed(self._last)))
