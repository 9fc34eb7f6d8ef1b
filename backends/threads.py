"""Background threads."""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

POOL_CONNECT: Final = "callboard-pool-connect"
"""The name of a thread that opens one connection for a pool."""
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


def has_green_sockets_only() -> bool:
    """Return True if gevent or eventlet has patched sockets, but not threads.

    A greenlet that waits for a lock then stops all others, and a socket works only in the thread that opened it.
    """
    if (gevent := sys.modules.get("gevent.monkey")) is not None and gevent.is_module_patched("socket"):
        return not gevent.is_module_patched("threading")
    if (eventlet := sys.modules.get("eventlet.patcher")) is not None and eventlet.is_monkey_patched("socket"):
        return not eventlet.is_monkey_patched("thread")
    return False


def join_thread(thread: threading.Thread | None) -> None:
    """Wait up to 5 s for a thread's end, unless there is none or it is the caller, as in a callback."""
    if thread is not None and thread is not threading.current_thread():
        thread.join(timeout=5.0)
