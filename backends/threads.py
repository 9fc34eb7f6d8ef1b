"""Background threads."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

POOL_TIMER: Final = "callboard-pool-timer"
"""The name of the thread that shrinks a connection pool. A forked child starts its own."""


def started(target: Callable[[], None], name: str) -> threading.Thread:
    """Start and return a daemon thread. The caller never holds an unstarted one, which could not be joined.

    Raises:
        RuntimeError: The system can't start another thread.
    """
    thread = threading.Thread(target=target, name=name, daemon=True)
    thread.start()
    return thread


def join_thread(thread: threading.Thread | None) -> None:
    """Wait up to 5 s for a thread's end, unless there is none or it is the caller, as in a callback."""
    if thread is not None and thread is not threading.current_thread():
        thread.join(timeout=5.0)
