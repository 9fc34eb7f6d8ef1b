"""The connection pool for database servers, and for a worker process's sockets to its node."""

from __future__ import annotations

import math
import queue  # not its names: gevent may replace SimpleQueue after this import
import sys
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Generic, Protocol, TypeVar, cast

from callboard.backends.forks import renew_in_children
from callboard.backends.interrupts import Loan, Slots
from callboard.backends.store.refusals import StoreClosed
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

CONNECTIONS_MAX: Final = 8
"""The limit per store, except in a node, which has a setting for it."""
REST_S: Final = 10.0
"""Connections that are unused for this long are closed, except for one."""
SCARCE_REST_S: Final = 1.0
"""The same while the server is short of connections."""
CONNECT_AGAIN_S: Final = 1.0
"""Meanwhile a caller waits this long for one of the pool's, and the pool tries to open another only this often."""
_BUSY_S: Final = 1.0
"""A pool that runs empty twice within this time is busy, and grows without `patience_s`."""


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
T = TypeVar("T")


class PoolBase(Generic[T]):
    """The idle connections of a pool, and its growth. If it can't grow, its callers share the connections that it has.

    Attributes:
        patience_s: The wait for a connection in use before a quiet pool opens another. Otherwise two periodic calls
            that happen to meet would double its size.
    """

    patience_s = 0.0
    _most: int

    def _begin(self) -> None:
        self._lock = threading.RLock()  # the garbage collector may end an abandoned transaction at any time
        self._idle: list[T] = []
        self._slots = Slots(self._most)
        self._waiters: dict[Loan[T], queue.SimpleQueue[None] | None] = {}  # one that connects keeps its place
        self._spare = 0  # the lowest idle count since the last check
        self._empty_s = self._tried_s = self._scarce_until_s = -math.inf

    def resize(self, most: int) -> None:
        """Change the maximum number of connections."""
        self._most = most
        self._slots.resize(most)

    @property
    def has_idle(self) -> bool:
        """True if a connection is open and unused."""
        return bool(self._idle)

    @property
    def has_lent(self) -> bool:
        """True if a connection is in use."""
        return any(cast("Loan[T]", loan).connection is not None for loan in self._slots.owners())

    def mark_scarce(self) -> None:
        """Record that the server is short of connections, so that the pool avoids growing for a while."""
        self._scarce_until_s = time.monotonic() + REST_S

    def _take_idle(self, loan: Loan[T]) -> T | None:
        """Lend the most recently used connection, if one is idle. Call with the lock held."""
        if not self._idle:
            return None
        loan.connection = self._idle[-1]  # an interrupt could lose the result of pop()
        del self._idle[-1]
        self._spare = min(self._spare, len(self._idle))
        return loan.connection

    def _grow(self, loan: Loan[T], connect: Callable[[], T], wait_s: float) -> tuple[T, bool]:
        """Lend a new connection or a returned one, and return whether it is new. Raises as `connect`."""
        begun_s = time.monotonic()
        pause_s = self.patience_s if begun_s > self._empty_s + _BUSY_S else 0.0
        if begun_s < self._scarce_until_s:
            pause_s = CONNECT_AGAIN_S
        self._empty_s = begun_s
        while (found := self._await_returned(loan, pause_s)) is None:
            now_s = time.monotonic()
            if now_s < min(self._scarce_until_s, self._tried_s + CONNECT_AGAIN_S, begun_s + wait_s) and self.has_lent:
                pause_s = CONNECT_AGAIN_S  # even a refused connection costs the server a process
                continue
            self._tried_s = now_s
            try:
                found = loan.connection = connect()
            except Exception as error:
                if not self._is_refusal(error):
                    raise
                self.mark_scarce()
                with self._lock:
                    if not (self._idle or (self.has_lent and now_s < begun_s + wait_s)):
                        raise
                pause_s = CONNECT_AGAIN_S
            else:
                return found, True
        return found, False

    def _is_refusal(self, error: Exception) -> bool:
        """Return True if a server refused a new connection, while the open ones may well work."""
        raise NotImplementedError

    def _await_returned(self, loan: Loan[T], pause_s: float) -> T | None:
        with self._lock:
            if self._take_idle(loan) is not None or not (pause_s and self.has_lent):
                return loan.connection
            returned = self._waiters[loan] = queue.SimpleQueue()
        with suppress(queue.Empty):
            returned.get(timeout=pause_s)
        with self._lock:
            self._waiters[loan] = None
            return loan.connection

    def _put_back(self, loan: Loan[T], connection: T) -> None:
        """Pass a sound connection to the first waiter, or make it idle. Call with the lock held."""
        for waiter, returned in self._waiters.items():
            if returned is not None and waiter.connection is None:
                loan.connection, waiter.connection = None, connection
                returned.put(None)
                return
        loan.connection = None
        self._idle.append(connection)


class Pool(PoolBase[C]):
    """A small, thread-safe connection pool.

    The most recently used connection is reused first, so those opened for a burst fall idle and are closed. Waiting
    threads are served in order; otherwise a thread that returns immediately would overtake them.
    """

    def __init__(
        self,
        name: str,
        connect: Callable[[], C],
        wait_s: float,
        most: int = CONNECTIONS_MAX,
        is_full: Callable[[Exception], bool] = lambda _error: False,
    ) -> None:
        """Create an empty pool.

        Args:
            name: The store's name, for messages.
            connect: Opens a connection.
            wait_s: The maximum wait for a free connection.
            most: The maximum number of connections.
            is_full: Returns whether an error of `connect` says that the server has no connection left.
        """
        self._is_full = is_full
        self._most = most
        self._name = name
        self._connect = connect
        self._wait_s = wait_s
        self._closed = False
        self._begin()
        renew_in_children(self)

    def _begin(self) -> None:
        super()._begin()
        self._checked_s = time.monotonic()

    def after_fork(self) -> None:
        """Drop the parent's connections in a forked child, without sending anything to the server."""
        self._begin()

    def another(self) -> Pool[C]:
        """Return an empty pool with the same settings."""
        return Pool(self._name, self._connect, self._wait_s, self._most, self._is_full)

    def _is_refusal(self, error: Exception) -> bool:
        return self._is_full(error)

    def borrow(self, loan: Loan[C]) -> tuple[C, bool]:
        """Return a connection and whether it is newly opened. Give the loan back even if this raises.

        Raises:
            StoreUnavailable: No connection became free in time, or the pool is closed.
        """
        if not self._slots.acquire(loan, self._wait_s):
            others = f"{self._most} transactions" if self._most > 1 else "the calls before this one"
            raise StoreUnavailable(f"job store {self._name}: {others} have taken {self._wait_s:g} s")
        with self._lock:
            if self._closed:
                raise StoreClosed(f"job store {self._name}: it was closed")
            if (found := self._take_idle(loan)) is not None:
                return found, False
        return self._grow(loan, self._connect, self._wait_s)

    def give_back(self, loan: Loan[C], *, sound: bool) -> None:
        """End a loan. If its connection is broken, close it and the idle ones, which likely are too.

        If this is interrupted, call it again.
        """
        gone: list[C] = []
        with self._lock:
            self._waiters.pop(loan, None)
            if (connection := loan.connection) is not None:
                if sound and connection.open and not self._closed:
                    self._put_back(loan, connection)
                    gone = self._rested()
                else:
                    gone, self._idle = [connection, *self._idle], []
        self._slots.release(loan)
        if gone:
            _close(gone)
            loan.connection = None

    def drop_idle(self) -> None:
        """Close the idle connections."""
        with self._lock:
            gone, self._idle = self._idle, []
        _close(gone)

    def close(self) -> None:
        """Close the idle connections now, and borrowed ones when they are returned."""
        with self._lock:
            self._closed = True
        self._slots.resize(sys.maxsize)  # wakes the waiting threads
        self.drop_idle()

    def _rested(self) -> list[C]:
        """Remove and return the connections that were unused since the last check."""
        now_s = time.monotonic()
        if now_s - self._checked_s < (SCARCE_REST_S if now_s < self._scarce_until_s else REST_S):
            return []
        count = min(self._spare, len(self._idle) - 1)
        gone, self._idle = self._idle[:count], self._idle[count:]
        self._spare, self._checked_s = len(self._idle), now_s
        return gone


def _close(connections: Iterable[Pooled]) -> None:
    for connection in connections:
        if connection.open:
            connection.close()
