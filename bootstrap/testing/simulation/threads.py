"""Threads for code that blocks within a function, as actors do. Only one runs at a time, so runs are deterministic.

The active thread also advances the simulation while its own work waits. Threads therefore switch only where two pieces
of work overlap: on a busy machine, waking a thread takes far longer than a store operation.
"""

from __future__ import annotations

from collections import deque
from threading import Lock, Thread
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

_STOP_S = 5.0


class Died(Exception):
    """Raised in waiting work when its process has died."""


class Seat:
    """A lock on which a thread sleeps until its turn."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._lock.acquire()

    def sleep(self, timeout_s: float = -1) -> bool:
        """Sleep, and return True if woken before the timeout."""
        return self._lock.acquire(timeout=timeout_s)

    def wake(self) -> None:
        self._lock.release()


class Threads:
    """A runner of work that may block. It starts a thread when all others are occupied.

    Attributes:
        working: The seat of the running work; None while the simulation advances.
    """

    def __init__(self) -> None:
        self.working: Seat | None = None
        self._due: deque[Seat | Callable[[], None]] = deque()  # work to resume or to start
        self._caller = Seat()
        self._idle: list[Seat] = []
        self._threads: dict[Seat, Thread] = {}
        self._step: Callable[[], bool] = bool
        self._error: BaseException | None = None
        self._closed = False

    def run(self, step: Callable[[], bool]) -> None:
        """Call `step` until it returns False, and between two calls do the work that is due. Raises what they raise."""
        self._step = step
        self._free().wake()
        try:
            self._caller.sleep()
        except BaseException as error:  # Ctrl-C: the thread that has the turn stops at its next step
            self._error = error
            if not self._caller.sleep(_STOP_S):
                self._threads.clear()  # it is in an endless loop, and `close` must not wait for it
            raise
        if self._error is not None:
            raise self._error

    def begin(self, work: Callable[[], None]) -> None:
        """Schedule work to start before the next step."""
        self._due.append(work)

    def go_on(self, seat: Seat) -> None:
        """Resume the work that waits on this seat before the next step."""
        self._due.append(seat)

    def wait(self, seat: Seat) -> None:
        """Suspend the running work until `go_on`.

        Raises:
            Died: The threads were closed meanwhile.
        """
        if not self._closed and (turn := self._next()) is not seat:
            if not isinstance(turn, Seat):
                self._due.appendleft(turn)  # on this thread's stack, it would keep this work from resuming
                turn = self._free()
            turn.wake()
            seat.sleep()
        if self._closed:
            raise Died
        self.working = seat

    def close(self) -> None:
        """End all threads, one after the other."""
        self._closed = True
        while self._threads:
            seat, thread = self._threads.popitem()
            seat.wake()
            thread.join()

    def _next(self) -> Seat | Callable[[], None]:
        """Advance the simulation until some work is due."""
        self.working = None
        try:
            while self._error is None:
                if self._due:
                    return self._due.popleft()
                if not self._step():
                    break
        except Exception as error:  # noqa: BLE001 - `run` raises it; the work that waits below must not get it
            self._error = error
        return self._caller

    def _free(self) -> Seat:
        if self._idle:
            return self._idle.pop()
        seat = Seat()
        self._threads[seat] = Thread(target=self._serve, args=(seat,), name="callboard-simulation", daemon=True)
        self._threads[seat].start()
        return seat

    def _serve(self, seat: Seat) -> None:
        seat.sleep()
        while not self._closed:
            turn = self._next()
            if isinstance(turn, Seat):
                self._idle.append(seat)
                turn.wake()
                seat.sleep()
                continue
            self.working = seat
            try:
                turn()
            except Died:
                continue  # as a process that is killed: nothing more of that work happens
            except Exception as error:  # noqa: BLE001 - `run` raises it
                self._error = self._error or error
