"""Waits under gevent or eventlet with only sockets patched, where waiting for a lock would stop its holder too."""

from __future__ import annotations

import math
import sys
import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_POLL_S: Final = 0.002


def has_green_sockets_only() -> bool:
    """Return True if gevent or eventlet has patched sockets, but not threads.

    A greenlet that waits for a lock then stops all others, and a socket works only in the thread that opened it.
    """
    if _is_gevents("socket"):
        return not _is_gevents("threading")
    return _is_eventlets("socket") and not _is_eventlets("thread")


def has_green_sockets() -> bool:
    """Return True if gevent or eventlet has patched sockets, which then work only in the thread that opened them."""
    return _is_gevents("socket") or _is_eventlets("socket")


def _is_eventlets(module: str) -> bool:
    return (patcher := sys.modules.get("eventlet.patcher")) is not None and bool(patcher.is_monkey_patched(module))


def _is_gevents(module: str) -> bool:
    return (monkey := sys.modules.get("gevent.monkey")) is not None and bool(monkey.is_module_patched(module))


def yield_until(is_ready: Callable[[], bool], timeout_s: float = math.inf) -> float:
    """Let this thread's other greenlets run until a wait would end at once. Return the time that is left for it.

    Call it just before that wait. It returns at once where waits stop no greenlet.
    """
    if is_ready() or not has_green_sockets_only():
        return timeout_s
    library = sys.modules["gevent" if _is_gevents("socket") else "eventlet"]
    end_s = time.monotonic() + timeout_s
    while not is_ready() and time.monotonic() < end_s:
        library.sleep(_POLL_S)
    return max(0.0, end_s - time.monotonic())
