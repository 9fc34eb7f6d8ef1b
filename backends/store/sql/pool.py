"""The connection pool for database servers."""

from __future__ import annotations

import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Final, Generic, Protocol, TypeVar

from callboard.backends.forks import renew_in_children
from callboard.backends.store.refusals import StoreClosed
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

CONNECTIONS_MAX: Final = 8
"""The limit per store. A node's threads seldom need more than four at once."""
REST_S: Final = 10.0
"""Connections that are unused for this long are closed, except for one."""


class Pooled(Protocol):
    """A pooled connection."""

    @property
    def open(self) -> bool:
        """True if the connection is usable, as far as the client knows."""
        ...

    def close(self) -> None:
        """Close the connection. Called once."""
        ...


C = TypeVar("C", bound=Pooled)


class _Turn(Generic[C]):
    """A thread's pending request for a connection."""

    def __init__(self) -> None:
        self.has_come = threading.Event()
        self.connection: C | None = None  # None: the thread may open a new one


class Pool(Generic[C]):
    """A small, thread-safe connection pool.

    The most recently used connection is reused first, so those opened for a burst fall idle and are closed. Waiting
    threads are served in order; otherwise a thread that returns immediately would overtake them.
    """

    def __init__(self, name: str, connect: Callable[[], C], wait_s: float, most: int = CONNECTIONS_MAX) -> None:
        """Create an empty pool.

        Args:
            name: The store's name, for messages.
            connect: Opens a connection.
            wait_s: The maximum wait for a free connection.
            most: The maximum number of connections.
        """
        self.most = most
        self._name = name
        self._connect = connect
        self._wait_s = wait_s
        self._closed = False
        self._begin()
        renew_in_children(self)

    def _begin(self) -> None:
        self._lock = threading.Lock()
        self._idle: list[C] = []
        self._lent = 0
        self._waiting: deque[_Turn[C]] = deque()
        self._spare = 0  # the lowest idle count since the last check
        self._looked_s = time.monotonic()

    def after_fork(self) -> None:
        """Drop the parent's connections in a forked child, without sending anything to the server."""
        self._begin()

    def another(self) -> Pool[C]:
        """Return an empty pool with the same settings."""
        return Pool(self._name, self._connect, self._wait_s, self.most)

    def borrow(self) -> tuple[C, bool]:
        """Return a connection and whether it is newly opened.

        Raises:
            StoreUnavailable: No connection became free in time, or the pool is closed.
        """
        turn: _Turn[C] | None = None
        with self._lock:
            self._refuse_if_closed()
            if self._lent >= self.most:
                turn = _Turn()
                self._waiting.append(turn)
            else:
                self._lent += 1
                if self._idle:
                    found = self._idle.pop()
                    self._spare = min(self._spare, len(self._idle))
                    return found, False
        if turn is not None and (given := self._wait(turn)) is not None:
            return given, False
        try:
            return self._connect(), True
        except BaseException:
            self._leave()
            raise

    def give_back(self, connection: C, *, sound: bool) -> None:
        """Return a connection to the pool. If it is broken, close it and the idle ones, which likely are too."""
        sound = sound and connection.open
        gone: list[C] = []
        with self._lock:
            if sound and not self._closed:
                if self._waiting:
                    self._call_next(connection)
                    return
                self._lent = max(0, self._lent - 1)
                self._idle.append(connection)
                gone = self._rested()
            else:
                if not sound:
                    gone, self._idle = self._idle, []
                gone.append(connection)
                self._make_room()
        _close(gone)

    def drop_idle(self) -> None:
        """Close the idle connections."""
        with self._lock:
            gone, self._idle = self._idle, []
        _close(gone)

    def close(self) -> None:
        """Close the idle connections now, and borrowed ones when they are returned."""
        with self._lock:
            self._closed = True
            while self._waiting:
                self._call_next(None)
        self.drop_idle()

    def _refuse_if_closed(self) -> None:
        if self._closed:
            raise StoreClosed(f"job store {self._name}: it was closed")

    def _wait(self, turn: _Turn[C]) -> C | None:
        try:
            came = turn.has_come.wait(self._wait_s)
        except BaseException:
            if self._withdrew(turn):
                raise
            if turn.connection is None:
                self._leave()
            else:
                self.give_back(turn.connection, sound=True)
            raise
        if not came and self._withdrew(turn):
            others = f"{self.most} transactions" if self.most > 1 else "the calls before this one"
            raise StoreUnavailable(f"job store {self._name}: {others} have taken {self._wait_s:g} s")
        self._refuse_if_closed()
        return turn.connection

    def _withdrew(self, turn: _Turn[C]) -> bool:
        """Cancel a pending request. Return False if it was granted meanwhile."""
        with self._lock:
            if turn not in self._waiting:
                return False
            self._waiting.remove(turn)
            return True

    def _leave(self) -> None:
        """Release the slot of a connection that was not opened."""
        with self._lock:
            self._make_room()

    def _make_room(self) -> None:
        if self._waiting:
            self._call_next(None)
        else:
            self._lent = max(0, self._lent - 1)

    def _call_next(self, connection: C | None) -> None:
        turn = self._waiting.popleft()
        turn.connection = connection
        turn.has_come.set()

    def _rested(self) -> list[C]:
        """Remove and return the connections that were unused since the last check."""
        now_s = time.monotonic()
        if now_s - self._looked_s < REST_S:
            return []
        count = min(self._spare, len(self._idle) - 1)
        gone, self._idle = self._idle[:count], self._idle[count:]
        self._spare, self._looked_s = len(self._idle), now_s
        return gone


def _close(connections: Iterable[Pooled]) -> None:
    for connection in connections:
        if connection.open:
            connection.close()
