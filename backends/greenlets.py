"""Waits under gevent or eventlet with only sockets patched, where waiting for a lock would stop its holder too."""

from __future__ import annotations

import math
import sys
import time
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import has_green_sockets_only

if TYPE_CHECKING:
    from collections.abc import Callable

_POLL_S: Final = 0.002


def yield_until(is_ready: Callable[[], bool], timeout_s: float = math.inf) -> float:
    """Let this thread's other greenlets run until a wait would end at once. Return the time that is left for it.

    Call it just before that wait. It returns at once where waits stop no greenlet.
    """
    if is_ready() or not has_green_sockets_only():
        return timeout_s
    gevent = sys.modules.get("gevent.monkey")
    library = sys.modules["gevent" if gevent is not None and gevent.is_module_patched("socket") else "eventlet"]
    end_s = time.monotonic() + timeout_s
    while not is_ready() and time.monotonic() < end_s:
        library.sleep(_POLL_S)
    return max(0.0, end_s - time.monotonic())
