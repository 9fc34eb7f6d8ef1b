"""A wake-up signal for a thread that waits on descriptors."""

from __future__ import annotations

from contextlib import suppress

from callboard.backends.locks import new_rlock
from callboard.backends.system import WakeSignal


class Waker:
    """A pollable wake-up signal. Any thread may call `notify` and `close`; the rest is for the waiting thread."""

    def __init__(self) -> None:
        """Create it unsignalled. Raises OSError."""
        # Else `notify` could write to a closed and reused descriptor. A finalizer that prints may enter it again.
        self._lock = new_rlock()
        self._signal = WakeSignal()
        self._closed = False

    def fileno(self) -> int:
        """Return the descriptor that becomes readable on `notify`."""
        return self._signal.fd

    def notify(self) -> None:
        """Wake the waiting thread. Never blocks or raises."""
        with self._lock, suppress(OSError):  # full: it wakes anyway
            if not self._closed:
                self._signal.notify()

    def clear(self) -> None:
        """Clear the signal, so that the next `notify` wakes again."""
        with suppress(OSError):
            self._signal.clear()

    def close(self) -> None:
        """Close the descriptor. Idempotent."""
        with self._lock:
            closed, self._closed = self._closed, True
            if not closed:
                self._signal.close()

    def after_fork(self) -> None:
        """Close the descriptor in a forked child, where no thread waits."""
        self._lock = new_rlock()  # the old one may belong to a thread that is not here
        self.close()
