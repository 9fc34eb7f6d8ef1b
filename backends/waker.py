"""Wakes a thread that waits for descriptors."""

from __future__ import annotations

import threading
from contextlib import suppress

from callboard.backends.system import Ringer


class Waker:
    """`ring` and `close` are for any thread, the rest for who waits."""

    def __init__(self) -> None:
        """Nobody rang. Raises OSError."""
        self._lock = threading.Lock()  # else a ring may go to who got the descriptor of one that is closed
        self._ringer = Ringer()
        self._closed = False

    def fileno(self) -> int:
        """What can be read once somebody rang."""
        return self._ringer.fd

    def ring(self) -> None:
        """Never blocks, never raises."""
        with self._lock, suppress(OSError):  # full: it wakes anyway
            if not self._closed:
                self._ringer.ring()

    def hear(self) -> None:
        """The next ring wakes again."""
        with suppress(OSError):
            self._ringer.hear()

    def close(self) -> None:
        """Harmless when repeated."""
        with self._lock:
            closed, self._closed = self._closed, True
            if not closed:
                self._ringer.close()

    def after_fork(self) -> None:
        """In a child, where nobody waits: close it."""
        self._lock = threading.Lock()  # the old one may belong to a thread that is not here
        self.close()
