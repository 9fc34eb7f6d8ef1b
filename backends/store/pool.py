"""The connection pool for database servers, and for a worker process's sockets to its node."""

from __future__ import annotations

import contextvars
import math
import queue  # not its names: gevent may replace SimpleQueue after this import
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, Protocol, TypeVar, cast

from callboard.backends.forks import renew_in_children
from callboard.backends.interrupts import Loan, Slots
from callboard.backends.store.refusals import StoreClosed
from callboard.backends.threads import POOL_TIMER, started
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

CONNECTIONS_MAX: Final = 8
"""The limit per store, except in a node, which has a setting for it."""
POOLS_PER_SERVER: Final = 12
"""A pool's size is the server's connection limit divided by this. PostgreSQL's default limit gives CONNECTIONS_MAX."""
OVERFLOW_MAX: Final = 3
"""A smaller pool grows to this while its calls are stuck: they may wait for a lock of the caller behind them."""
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
    """The idle connections of a pool, its size, growth and shrinking. If it can't grow, its callers share what it has.

    Attributes:
        patience_s: The wait for a connection in use before a quiet pool opens another. Otherwise two periodic calls
            that happen to meet would double its size.
        cap: The size that the address or a small server allows, or 0 for any.
    """

    patience_s = 0.0
    cap = 0
    _most: int
    _closed = False
    _connect_errors: tuple[type[Exception], ...] = (StoreUnavailable,)

    def _begin(self) -> None:
        self._lock = threading.RLock()  # the garbage collector may end an abandoned transaction at any time
        self._idle: list[T] = []
        self._slots = Slots(self.size)
        self._waiters: dict[Loan[T], queue.SimpleQueue[None] | None] = {}  # one that connects keeps its place
        self._spare = 0  # the lowest idle count since the last check
        self._checked_s = time.monotonic()
        self._timer: queue.SimpleQueue[None] | None = None  # wakes the timer's thread, while there is one
        self._empty_s = self._tried_s = self._scarce_until_s = -math.inf

    @property
    def size(self) -> int:
        """The most connections while no call is stuck."""
        return min(self._most, self.cap or self._most)

    @property
    def size_max(self) -> int:
        """The most connections at any time."""
        return min(self._most, max(self.size, OVERFLOW_MAX))

    @property
    def is_small(self) -> bool:
        """True if connections are so few that heartbeats, notifications and the election should use the pool's."""
        return 0 < self.cap < CONNECTIONS_MAX

    def resize(self, most: int) -> None:
        """Change the maximum number of connections. `cap` still applies."""
        self._most = most
        self._slots.resize(self.size)

    def fit(self, server_limit: int, connection_limit: int) -> None:
        """Cap the pool by its address's `connection_limit`, else by the server's limit. Each is 0 if there is none."""
        is_small_server = 0 < server_limit < POOLS_PER_SERVER * CONNECTIONS_MAX
        self.cap = connection_limit or (max(1, server_limit // POOLS_PER_SERVER) if is_small_server else 0)
        self._slots.resize(self.size)

    @property
    def has_idle(self) -> bool:
        """True if a connection is open and unused."""
        return bool(self._idle)

    @property
    def has_lent(self) -> bool:
        """True if a connection is in use."""
        return self._lent() > 0

    def mark_scarce(self) -> None:
        """Record that the server is short of connections, so that the pool avoids growing for a while."""
        self._scarce_until_s = time.monotonic() + REST_S

    def drop_idle(self) -> None:
        """Close the idle connections."""
        with self._lock:
            gone, self._idle = self._idle, []
        self._disconnect(gone)

    def close(self) -> None:
        """Close the idle connections now, and borrowed ones when they are returned. Safe to repeat."""
        with self._lock:
            self._closed = True
            if self._timer is not None:
                self._timer.put(None)
            self._timer = None
        self._slots.resize(sys.maxsize)  # wakes the waiting threads
        self.drop_idle()

    def _disconnect(self, connections: Iterable[T]) -> None:
        """Close connections that have left the pool."""
        raise NotImplementedError

    @property
    def _remedy(self) -> str:
        return "; if the server has room, set a higher connection_limit= in the address" if self.is_small else ""

    def _lent(self) -> int:
        return sum(cast("Loan[T]", loan).connection is not None for loan in self._slots.owners())

    def _acquire(self, loan: Loan[T], wait_s: float) -> bool:
        """Wait for the caller's turn, and return False if it did not come in time."""
        if not 0 < self.cap < OVERFLOW_MAX:
            return self._slots.acquire(loan, wait_s)
        end_s = time.monotonic() + wait_s
        has_turn = self._slots.acquire(loan, 0)
        while not has_turn and (left_s := end_s - time.monotonic()) > 0:
            ahead = self._slots.owners()
            has_turn = self._slots.wait(loan, min(left_s, CONNECT_AGAIN_S))
            with self._lock:
                if not has_turn and self._slots.owners() == ahead and self._slots.count < self.size_max:
                    self._slots.resize(self._slots.count + 1)
                    self._start_timer()
        return has_turn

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
        failure: Exception | None = None
        took_s = 0.0
        while (found := self._await_returned(loan, pause_s)) is None:
            now_s = time.monotonic()
            if failure is not None and now_s + took_s >= begun_s + wait_s:
                raise failure
            if now_s < min(self._scarce_until_s, self._tried_s + CONNECT_AGAIN_S, begun_s + wait_s) and self.has_lent:
                pause_s = CONNECT_AGAIN_S  # even a refused connection costs the server a process
                continue
            self._tried_s = now_s
            try:
                found = loan.connection = connect()
            except self._connect_errors as error:  # whatever the reason, the open connections may well work
                failure = error
                took_s = time.monotonic() - now_s
                with self._lock:
                    if self._closed or not (self._idle or self.has_lent):
                        raise
                self.mark_scarce()
                pause_s = max(0.0, min(CONNECT_AGAIN_S, begun_s + wait_s - time.monotonic()))
            else:
                with self._lock:
                    if self._can_shrink():
                        self._start_timer()
                return found, True
        return found, False

    def _can_shrink(self) -> bool:
        return len(self._idle) + self._lent() > 1 or self._slots.count > self.size

    def _start_timer(self) -> None:
        """Start the thread that shrinks the pool, unless it runs. Call with the lock held."""
        if self._timer is None and not self._closed:
            timer: queue.SimpleQueue[None] = queue.SimpleQueue()
            self._checked_s = time.monotonic()
            with suppress(RuntimeError):  # out of threads; the next new connection tries again
                contextvars.Context().run(started, partial(self._run_timer, timer), POOL_TIMER)
                self._timer = timer

    def _run_timer(self, timer: queue.SimpleQueue[None]) -> None:
        while True:
            with suppress(queue.Empty):
                timer.get(timeout=SCARCE_REST_S)
            with self._lock:
                if self._timer is not timer:  # the pool was closed or renewed
                    return
                if not self._can_shrink():
                    self._timer = None
                    return
                gone = self._rested()
            self._disconnect(gone)

    def _rested(self) -> list[T]:
        """Remove and return the connections that were unused since the last check, and end an overflow."""
        now_s = time.monotonic()
        if now_s - self._checked_s < (SCARCE_REST_S if now_s < self._scarce_until_s else REST_S):
            return []
        lent = self._lent()
        self._slots.resize(max(self.size, lent))
        opened = len(self._idle) + lent
        count = max(min(self._spare, opened - 1), opened - self.size, 0)
        gone, self._idle = self._idle[:count], self._idle[count:]
        self._spare = len(self._idle)
        self._checked_s = now_s
        return gone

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
        connect_errors: tuple[type[Exception], ...] = (),
    ) -> None:
        """Create an empty pool.

        Args:
            name: The store's name, for messages.
            connect: Opens a connection.
            wait_s: The maximum wait for a free connection.
            most: The maximum number of connections.
            connect_errors: The errors of `connect` after which a caller waits for an open connection. Others, such as
                a signal handler's, are raised at once.
        """
        self._connect_errors = connect_errors
        self._most = most
        self._name = name
        self._connect = connect
        self._wait_s = wait_s
        self._begin()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Drop the parent's connections in a forked child, without sending anything to the server."""
        self._begin()

    def another(self) -> Pool[C]:
        """Return an empty pool with the same settings."""
        return Pool(self._name, self._connect, self._wait_s, self._most, self._connect_errors)

    def borrow(self, loan: Loan[C]) -> tuple[C, bool]:
        """Return a connection and whether it is newly opened. Give the loan back even if this raises.

        Raises:
            StoreUnavailable: No connection became free in time, or the pool is closed.
        """
        if not self._acquire(loan, self._wait_s):
            others = f"{self.size} transactions" if self.size > 1 else "the calls before this one"
            raise StoreUnavailable(f"job store {self._name}: {others} have taken {self._wait_s:g} s{self._remedy}")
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
                else:
                    gone, self._idle = [connection, *self._idle], []
        self._slots.release(loan)
        if gone:
            self._disconnect(gone)
            loan.connection = None

    def _disconnect(self, connections: Iterable[C]) -> None:
        for connection in connections:
            if connection.open:
                connection.close()
