"""Background threads."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

PASSWORD_CALL: Final = "callboard-password"  # noqa: S105 - a name
"""The name of a thread that calls a password function."""
POOL_CONNECT: Final = "callboard-pool-connect"
"""The name of a thread that opens one connection for a pool."""
POOL_TIMER: Final = "callboard-pool-timer"
"""The name of the thread that shrinks a connection pool. A forked child starts its own."""
_JOIN_S: Final = 5.0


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
        thread.join(timeout=_JOIN_S)


def join_pool_connects() -> None:
    """Wait up to 5 s for the connects in the background, which may have outlasted the calls that began them.

    A child that is forked meanwhile would never get the locks that they hold, as in TLS or a password function.
    """
    connects = [thread for thread in threading.enumerate() if thread.name == POOL_CONNECT and thread.is_alive()]
    if not connects or threading.current_thread().name in {PASSWORD_CALL, POOL_CONNECT}:  # these are waited for
        return
    end_s = time.monotonic() + _JOIN_S
    for thread in connects:
        thread.join(max(0.0, end_s - time.monotonic()))
