"""Threads for code that waits in the middle of a function, as actors do. One moves at a time: one seed, one story.

Whichever thread has the turn moves the world on, also while its own work waits. So the turn changes hands only where
two pieces of work overlap: on a busy machine, to wake a thread takes far longer than an act of the store.
"""

from __future__ import annotations

from collections import deque
from threading import Lock, Thread
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

_STOP_S = 5.0


class Died(Exception):
    """Raised in work that waits when its process is no more."""


class Seat:
    """Where a thread sleeps until it has the turn."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._lock.acquire()

    def sleep(self, timeout_s: float = -1) -> bool:
        """Returns True if it was woken in time."""
        return self._lock.acquire(timeout=timeout_s)

    def wake(self) -> None:
        self._lock.release()


class Threads:
    """Runs pieces of work that may wait. A thread is started when all others are in the middle of one.

    Attributes:
        working: the seat of the work that runs now; None while the world moves on.
    """

    def __init__(self) -> None:
        self.working: Seat | None = None
        self._due: deque[Seat | Callable[[], None]] = deque()  # work that goes on, and work that begins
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
        """Do this before the next step."""
        self._due.append(work)

    def go_on(self, seat: Seat) -> None:
        """Let the work that waits there go on before the next step."""
        self._due.append(seat)

    def wait(self, seat: Seat) -> None:
        """From the work that runs: return after `go_on`.

        Raises:
            Died: Raised when the threads are closed meanwhile.
        """
        if not self._closed and (turn := self._next()) is not seat:
            if not isinstance(turn, Seat):
                self._due.appendleft(turn)  # on top of this work it would keep it from going on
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
        """Move the world on until it is somebody's turn."""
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
