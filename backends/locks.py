"""Locks for code that a job's time limit or Ctrl-C can interrupt.

Python 3.14 checks for interrupts when a call of C code returns, also between a lock's `__enter__` and its block. It
then never calls `__exit__` (CPython's issue 148874). On later versions, these are the plain locks of `threading`.
"""

from __future__ import annotations

import sys
import threading
from typing import Any, Final, cast

_KEEPS_LOCKS: Final = sys.version_info < (3, 15)


class _Guarded:
    """A lock that `with` takes and releases with no check for interrupts in between, other than in the block."""

    __slots__ = ("__exit__", "_acquisitions", "_lock")

    def __init__(self, lock: threading.Lock | threading.RLock) -> None:
        self._lock = lock
        self._acquisitions = iter(lock.acquire, None)
        self.__exit__ = lock.__exit__  # the lock's own: a Python function would check as it begins

    def __enter__(self) -> bool:
        for is_acquired in self._acquisitions:  # unlike `next` or `acquire`, a loop's first step is no call
            return is_acquired
        raise AssertionError  # `acquire` never returns None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)


def new_lock() -> threading.Lock:
    """Return a lock that an interrupt can't leave locked, if it is taken by `with`."""
    return cast("threading.Lock", _Guarded(threading.Lock())) if _KEEPS_LOCKS else threading.Lock()


def new_rlock() -> threading.RLock:
    """Like `new_lock`, for a lock that its owner may take again."""
    return cast("threading.RLock", _Guarded(threading.RLock())) if _KEEPS_LOCKS else threading.RLock()
