"""Raising TimeLimitExceeded in a thread that runs a job: in that job, or not at all."""

from __future__ import annotations

import ctypes
import functools
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.interpreter.patches import install
from callboard.backends.locks import new_lock
from callboard.backends.system import WINDOWS
from callboard.core.errors import TimeLimitExceeded

if TYPE_CHECKING:
    from collections.abc import Callable

_set_async_exc: Final = ctypes.pythonapi.PyThreadState_SetAsyncExc
_set_async_exc.argtypes = (ctypes.c_ulong, ctypes.py_object)
_set_async_exc.restype = ctypes.c_int
_SHORT_S: Final = 0.1
"""Sleeps up to this length need no interruption."""
_here: Final = threading.local()
"""Thread-local storage for this thread's `target`."""


class Target:
    """A thread that runs one job at a time. It arms the target around user code; another thread interrupts it.

    Attributes:
        armed: The index of the job whose user code is running, or 0.
        asked: Set before `armed` is read. A thread that clears `armed` and then finds this unset can skip `disarm`.
    """

    def __init__(self) -> None:
        self.armed = 0
        self.asked = False
        self._lock = new_lock()
        self.thread = 0
        self._interrupted = False
        self._sleep_lock = threading.Lock()  # released to end a sleep
        self._sleep_lock.acquire()

    def arm(self, index: int) -> None:
        """Mark the start of a job's user code in this thread. TimeLimitExceeded may now be raised at any point.

        For further jobs of the same thread it is enough to set `armed`.
        """
        self.thread = threading.get_ident()
        _here.target = self
        self.armed = index

    def disarm(self) -> None:
        """Mark the end of user code. No exception is raised afterwards; if this call itself raises one, repeat it."""
        while True:
            try:
                self.armed = 0
                if self.asked:
                    with self._lock:
                        if self._interrupted:
                            self._interrupted = False
                            # Replace any pending exception by one that is raised at once, where it is caught below.
                            _set_async_exc(self.thread, ctypes.py_object(TimeLimitExceeded))
                        self.asked = False
            except TimeLimitExceeded:
                continue  # it was raised here; the next pass finds none pending
            return

    def interrupt(self, index: int) -> bool:
        """Raise TimeLimitExceeded at the thread's next Python instruction if it runs this job. Return True if so."""
        with self._lock:
            self.asked = True
            if not index or self.armed != index or self._interrupted:
                return False
            self._interrupted = True
            runs = bool(_set_async_exc(self.thread, ctypes.py_object(TimeLimitExceeded)))
            if self._sleep_lock.locked():
                self._sleep_lock.release()
            return runs

    def wake(self) -> None:
        """Wake a sleep, so that a pending exception is raised."""
        with self._lock:
            if self._sleep_lock.locked():
                self._sleep_lock.release()

    def sleep(self, duration_s: float) -> None:
        """Sleep interruptibly in the armed thread. A stale wake-up only costs one extra pass."""
        end_s = time.monotonic() + duration_s
        while (left_s := end_s - time.monotonic()) > 0:
            self._sleep_lock.acquire(timeout=min(left_s, threading.TIMEOUT_MAX))


class _Sleep:
    """A replacement for time.sleep that a time limit can interrupt in any thread.

    It is not a function, which unlike the built-in would become a method when used as a class attribute.
    """

    def __init__(self, sleep: Callable[[float], None]) -> None:
        self._sleep = sleep
        functools.update_wrapper(self, sleep)

    def __call__(self, seconds: Any, /) -> None:
        target: Target | None = getattr(_here, "target", None)
        if target is not None and seconds > _SHORT_S:
            target.sleep(seconds)
        elif WINDOWS and seconds > _SHORT_S:  # where no signal ends it
            end_s = time.monotonic() + seconds
            while (left_s := end_s - time.monotonic()) > 0:
                self._sleep(min(left_s, _SHORT_S))
        else:
            self._sleep(seconds)

    def __reduce__(self) -> str:
        return "sleep"


def watch_sleep() -> None:
    """Make time.sleep interruptible by time limits. Call before importing the app, which may keep a reference."""
    install("time", _Sleep)


def interrupter() -> Callable[[type[BaseException]], None]:
    """Return a function with which any thread can raise an exception in this one, for a job's own time limits."""
    thread = threading.get_ident()
    target: Target | None = getattr(_here, "target", None)

    def interrupt(kind: type[BaseException]) -> None:
        _set_async_exc(thread, ctypes.py_object(kind))
        if target is not None:
            target.wake()

    return interrupt
