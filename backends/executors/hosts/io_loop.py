"""The I/O thread of a node's executors, which waits for sockets, pipes and timers, and runs callbacks."""

from __future__ import annotations

import heapq
import itertools
import logging
import selectors
import threading
from collections import deque
from typing import TYPE_CHECKING, Final

from callboard.backends.waker import Waker

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import Clock

_log = logging.getLogger("callboard.executors")
_IDLE_S: Final = 60.0
_SWEEP_MIN: Final = 256


class Timer:
    """A cancellable scheduled callback."""

    __slots__ = ("call", "due_s")

    def __init__(self, due_s: float, call: Callable[[], None]) -> None:
        """Create a timer. Only `IoLoop.later` does so."""
        self.due_s = due_s
        self.call: Callable[[], None] | None = call

    def cancel(self) -> None:
        """Cancel the call. Idempotent."""
        self.call = None


class IoLoop:
    """A thread with a selector. Only `call` and `stop` may be used from other threads."""

    def __init__(self, name: str, clock: Clock) -> None:
        self._clock = clock
        self._selector = selectors.DefaultSelector()
        self._calls: deque[Callable[[], object]] = deque()
        self._timers: list[tuple[float, int, Timer]] = []
        self._sweep_at = _SWEEP_MIN
        self._order = itertools.count()
        self._waker = Waker()
        self._stopped = False
        self._closed = False
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._selector.register(self._waker, selectors.EVENT_READ, (self._waker.clear, None))
        self._thread.start()

    @property
    def here(self) -> bool:
        """True if the caller is the I/O thread."""
        return threading.current_thread() is self._thread

    def call(self, function: Callable[[], object]) -> None:
        """Schedule a call in the I/O thread. Any thread may use this."""
        self._calls.append(function)
        if not self.here:  # the loop checks for calls before it waits
            self._waker.notify()

    def later(self, due_s: float, function: Callable[[], None]) -> Timer:
        """Schedule a call at a time of the clock's `boot_s`."""
        if len(self._timers) >= self._sweep_at:
            self._sweep()
        timer = Timer(due_s, function)
        heapq.heappush(self._timers, (due_s, next(self._order), timer))
        return timer

    def _sweep(self) -> None:
        """Drop cancelled timers: a job may end at once though its time limit is a day."""
        self._timers = [entry for entry in self._timers if entry[2].call is not None]
        heapq.heapify(self._timers)
        self._sweep_at = max(_SWEEP_MIN, 2 * len(self._timers))

    def watch(self, fd: int, reader: Callable[[], None] | None, writer: Callable[[], None] | None = None) -> None:
        """Set the callbacks for a readable or writable descriptor. With both None, stop watching it."""
        if self._closed:
            return  # objects closed after the loop have nothing to unregister
        mask = (selectors.EVENT_READ if reader else 0) | (selectors.EVENT_WRITE if writer else 0)
        known = fd in self._selector.get_map()
        if not mask:
            if known:
                self._selector.unregister(fd)
        elif known:
            self._selector.modify(fd, mask, (reader, writer))
        else:
            self._selector.register(fd, mask, (reader, writer))

    def stop(self) -> None:
        """End the thread and wait for it. Idempotent. Called from the thread itself, it does not wait."""
        self._stopped = True
        self._waker.notify()
        if not self.here and self._thread.ident is not None:
            self._thread.join()

    def _run(self) -> None:
        while not self._stopped:
            for key, mask in self._selector.select(self._timeout_s()):
                reader, writer = key.data
                if mask & selectors.EVENT_READ and self._is_current(key.fd, reader):
                    _guard(reader)
                if mask & selectors.EVENT_WRITE and self._is_current(key.fd, writer):
                    _guard(writer)
            self._run_due()
        self._run_calls()
        self._closed = True
        self._selector.close()
        self._waker.close()

    def _is_current(self, fd: int, callback: Callable[[], None] | None) -> bool:
        """Return False if an earlier callback of the same poll has removed or replaced this one."""
        key = self._selector.get_map().get(fd)
        return callback is not None and key is not None and callback in key.data

    def _timeout_s(self) -> float:
        if self._calls:
            return 0.0
        if not self._timers:
            return _IDLE_S
        return min(max(self._timers[0][0] - self._clock.boot_s(), 0.0), _IDLE_S)

    def _run_due(self) -> None:
        self._run_calls()
        if not self._timers:
            return
        now_s = self._clock.boot_s()
        due: list[Timer] = []
        while self._timers and self._timers[0][0] <= now_s:
            due.append(heapq.heappop(self._timers)[-1])
        for timer in due:  # timers that these schedule for now run after the next I/O poll
            if timer.call is not None:
                _guard(timer.call)

    def _run_calls(self) -> None:
        for _ in range(len(self._calls)):
            _guard(self._calls.popleft())


def _guard(function: Callable[[], object]) -> None:
    """Run a callback and log its exception, so that one worker process's failure does not end the thread."""
    try:
        function()
    except Exception:  # noqa: BLE001 - it is logged, and the other worker processes go on
        _log.exception("an executor's callback failed")
