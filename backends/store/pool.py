"""The connection pool for database servers, and for a worker process's sockets to its node."""

from __future__ import annotations

import contextvars
import logging
import math
import queue  # not its names: gevent may replace SimpleQueue after this import
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, cast

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.greenlets import has_green_sockets_only
from callboard.backends.handoff import ThreadWaiter
from callboard.backends.interpreter.import_locks import waits_for_our_import
from callboard.backends.interrupts import Loan, Slots
from callboard.backends.locks import new_rlock
from callboard.backends.store.refusals import StoreClosed
from callboard.backends.system import at_fork
from callboard.backends.threads import POOL_CONNECT, POOL_TIMER, join_pool_connects, started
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
GROW_AFTER_S: Final = 0.01
"""A pool grows once its calls have waited this long in all. A shorter wait is cheaper than a new connection."""
STUCK_S: Final = 0.1
"""If no connection comes back for this long, each waiting call opens one: they may all be slow."""
FIRST_CONNECT_S: Final = 0.5
"""The calls of an empty pool wait this long for its first connection, before each opens one."""
_BUSY_S: Final = 1.0
"""A pool that runs empty twice within this time is busy, and adds up the waits."""
_CHECK_S: Final = 0.1
"""The longest single wait. No event reports that a connect waits for the caller's import."""
_CLOSE_S: Final = 1.0
"""Closing waits this long for connects in the background, so that the process does not exit amid a TLS handshake."""
_LOG: Final = logging.getLogger(__name__)


class Pooled(Protocol):
    """A pooled connection."""

    @property
    def open(self) -> bool:
        """True if the connection is usable, as far as the client knows."""
        ...

    def close(self) -> None:
        """Close the connection. Called once."""
        ...


class _Attempt[T]:
    """An attempt to open a connection. One in the background may outlast the call that began it.

    Attributes:
        thread: The background thread, once it runs.
        connection: What that thread has opened, until the pool takes it.
        may_idle: False once the pool has dropped its idle connections. Then only a waiting call gets this one.
    """

    thread: threading.Thread | None = None
    connection: T | None = None
    error: Exception | None = None
    is_done = False
    may_idle = True

    def __init__(self, *, in_background: bool) -> None:
        self.in_background = in_background
        self.begun_s = time.monotonic()


class _Waiter[T](ThreadWaiter):
    """A call that has its turn, and waits for a connection.

    Attributes:
        since_s: The start of its wait, or the end of its last failed attempt.
        connects_itself: True if it can't leave a connect to another thread.
        failure: The error of its last attempt, which took `failure_took_s`.
        got_new: True if its connection is newly opened.
    """

    attempt: _Attempt[T] | None = None
    failure: Exception | None = None
    failure_took_s = 0.0
    got_new = False

    def __init__(self, wait_s: float, *, is_busy: bool, connects_itself: bool) -> None:
        super().__init__()
        self.since_s = time.monotonic()
        self.end_s = self.since_s + wait_s
        self.is_busy = is_busy
        self.connects_itself = connects_itself

    @property
    def is_connecting(self) -> bool:
        """True while its own thread opens a connection, and so can't take another."""
        return self.attempt is not None and not (self.attempt.in_background or self.attempt.is_done)


class PoolBase[T]:
    """The idle connections of a pool, its size, growth and shrinking.

    A call takes the connection that is free first: a returned one, or one that was opened in the background meanwhile.
    If the pool can't grow, its callers share what it has.

    Attributes:
        patience_s: The wait for a connection in use before a quiet pool opens another. Otherwise two periodic calls
            that happen to meet would double its size.
        cap: The size that the address or a small server allows, or 0 for any.
    """

    patience_s = GROW_AFTER_S
    cap = 0
    _name: str
    _most: int
    _closed = False
    _connect_errors: tuple[type[Exception], ...] = (StoreUnavailable,)

    def _begin(self) -> None:
        self._lock = new_rlock()  # the garbage collector may end an abandoned transaction at any time
        self._idle: list[T] = []
        self._slots = Slots(self.size)
        self._waiters: dict[Loan[T], _Waiter[T]] = {}  # in order of arrival
        self._attempts: list[_Attempt[T]] = []  # the oldest first
        self._waited_s = 0.0  # the sum of the waits since the pool was quiet or grew
        self._spare = 0  # the lowest idle count since the last check
        self._checked_s = time.monotonic()
        self._timer: queue.SimpleQueue[None] | None = None  # wakes the timer's thread, while there is one
        self._empty_s = self._served_s = self._tried_s = self._scarce_until_s = -math.inf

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
        notice_fork()
        with self._lock:
            gone, self._idle = self._idle, []
            for attempt in self._attempts:
                attempt.may_idle = False
        self._disconnect(gone)

    def close(self) -> None:
        """Close the idle connections now, and borrowed ones when they are returned. Safe to repeat."""
        notice_fork()
        with self._lock:
            self._closed = True
            if self._timer is not None:
                self._timer.put(None)
            self._timer = None
        self._slots.resize(sys.maxsize)  # wakes the waiting threads
        self._wake_waiters()
        self.drop_idle()
        end_s = time.monotonic() + _CLOSE_S
        for attempt in self._attempts.copy():
            if attempt.thread is not None and attempt.thread is not threading.current_thread():
                attempt.thread.join(max(0.0, end_s - time.monotonic()))

    def _disconnect(self, connections: Iterable[T]) -> None:
        """Close connections that have left the pool."""
        raise NotImplementedError

    def _warm_up(self, connection: T) -> None:
        """Do in the background what would slow a connection's first call. If this raises, it has closed it."""

    @property
    def _remedy(self) -> str:
        return "; if the server has room, set a higher connection_limit= in the address" if self.is_small else ""

    def _lent(self) -> int:
        return sum(cast("Loan[T]", loan).connection is not None for loan in self._slots.owners())

    def _acquire(self, loan: Loan[T], wait_s: float) -> bool:
        """Wait for the caller's turn, and return False if it did not come in time."""
        notice_fork()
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

    def _grow(
        self, loan: Loan[T], connect: Callable[[], T], wait_s: float, *, connects_itself: bool = False
    ) -> tuple[T, bool]:
        """Lend the connection that is free first, and return whether it is new. Raises as `connect`.

        Args:
            loan: A loan that has its turn.
            connect: Opens a connection.
            wait_s: How long to wait for a connection in use, if none can be opened.
            connects_itself: If True, connect at once and in this thread, and keep that connection.
        """
        waiter = self._enqueue(loan, wait_s, connects_itself=connects_itself or has_green_sockets_only())
        while True:
            with self._lock:
                self._collect_attempts()  # their threads can't if a signal handler calls while the lock is held
                if (found := loan.connection) is not None or (found := self._take_idle(loan)) is not None:
                    self._waited_s += 0.0 if waiter.got_new else time.monotonic() - waiter.since_s
                    self._dequeue(loan)
                    return found, waiter.got_new
                self._check_attempt(waiter)
                pause_s = self._next_attempt_s(waiter) - time.monotonic()
                attempt = self._begin_attempt(waiter) if pause_s <= 0 else None
            if attempt is not None:
                self._run_attempt(loan, waiter, attempt, connect)
            elif not waiter.wait(min(pause_s, _CHECK_S)) and self._attempts and _holds_up_an_import():
                waiter.attempt, waiter.connects_itself = None, True  # a password function may need that module

    def _enqueue(self, loan: Loan[T], wait_s: float, *, connects_itself: bool) -> _Waiter[T]:
        with self._lock:
            now_s = time.monotonic()
            is_busy, self._empty_s = now_s <= self._empty_s + _BUSY_S, now_s
            if not is_busy:
                self._waited_s = 0.0
            waiter = self._waiters[loan] = _Waiter[T](wait_s, is_busy=is_busy, connects_itself=connects_itself)
        return waiter

    def _dequeue(self, loan: Loan[T]) -> None:
        """End a loan's wait, if it has one. Call with the lock held, and again after an interrupt."""
        if (waiter := self._waiters.get(loan)) is None:
            return
        if (attempt := waiter.attempt) is not None and attempt.thread is None and attempt in self._attempts:
            self._attempts.remove(attempt)  # it was interrupted, or is not needed any more
            self._wake_waiters()
        del self._waiters[loan]

    def _wake_waiters(self) -> None:
        for waiter in list(self._waiters.values()):
            waiter.wake()

    def _check_attempt(self, waiter: _Waiter[T]) -> None:
        """Raise the error of a waiter's attempt, unless a connection in use may come back in time."""
        now_s = time.monotonic()
        if (attempt := waiter.attempt) is not None and attempt not in self._attempts:
            waiter.attempt = None
            if (error := attempt.error) is not None:
                if self._closed or not (self.has_lent and isinstance(error, self._connect_errors)):
                    raise error
                waiter.failure, waiter.failure_took_s, waiter.since_s = error, now_s - attempt.begun_s, now_s
        if waiter.failure is not None and waiter.attempt is None and now_s >= waiter.end_s:
            raise waiter.failure

    def _next_attempt_s(self, waiter: _Waiter[T]) -> float:
        """Return the time at which a waiter should open a connection, as things stand."""
        lent, opening = self._lent(), len(self._attempts)
        connects_itself = waiter.connects_itself or self._closed
        unserved = sum(loan.connection is None for loan in self._waiters)  # their turns hold if the size has shrunk
        is_full = opening >= max(self._slots.count - lent, unserved)
        if waiter.attempt is not None or (is_full and not connects_itself):
            return math.inf
        if lent and not self._closed and (waiter.failure is not None or time.monotonic() < self._scarce_until_s):
            # Even a refused connection costs the server a process.
            return min(max(waiter.since_s, self._tried_s) + CONNECT_AGAIN_S, waiter.end_s)
        if connects_itself or not (lent or opening):
            return -math.inf
        if not lent:
            return min(waiter.since_s, self._attempts[0].begun_s) + FIRST_CONNECT_S
        if opening:
            return max(waiter.since_s, self._served_s) + STUCK_S
        return waiter.since_s + (GROW_AFTER_S - self._waited_s if waiter.is_busy else self.patience_s)

    def _begin_attempt(self, waiter: _Waiter[T]) -> _Attempt[T]:
        """Record a new attempt. A call with nothing else to wait for makes it in its own thread."""
        self._tried_s = time.monotonic()
        if waiter.failure is not None and self._tried_s + waiter.failure_took_s >= waiter.end_s:
            raise waiter.failure
        needs_no_thread = waiter.connects_itself or self._closed or not (self.has_lent or self._attempts)
        attempt = waiter.attempt = _Attempt[T](in_background=not (needs_no_thread or sys.is_finalizing()))
        self._attempts.append(attempt)
        return attempt

    def _run_attempt(self, loan: Loan[T], waiter: _Waiter[T], attempt: _Attempt[T], connect: Callable[[], T]) -> None:
        if attempt.in_background:
            context, work = contextvars.copy_context(), partial(self._connect_in_background, attempt, connect)
            try:
                started(lambda: context.run(work), POOL_CONNECT)
            except RuntimeError:  # out of threads, or in an `atexit` handler
                attempt.is_done = waiter.connects_itself = True
            return
        try:
            loan.connection = connect()
            waiter.got_new = True
        except self._connect_errors as error:  # whatever the reason, the open connections may well work
            attempt.error = error
        attempt.is_done = True

    def _connect_in_background(self, attempt: _Attempt[T], connect: Callable[[], T]) -> None:
        attempt.thread = threading.current_thread()
        try:
            if attempt in self._attempts:
                connection = connect()
                self._warm_up(connection)
                attempt.connection = connection
        except Exception as error:  # noqa: BLE001 - the call that began it raises it, if it gets no other connection
            attempt.error = error
            _LOG.info("job store %s: no further connection could be opened: %s", self._name, error)
        finally:
            attempt.is_done = True
        with self._lock:
            self._collect_attempts()
        if attempt.connection is not None:
            self._disconnect([attempt.connection])

    def _collect_attempts(self) -> None:
        """Take over the connections of the attempts that have ended. Call with the lock held."""
        for attempt in [one for one in self._attempts if one.is_done]:
            self._attempts.remove(attempt)
            if attempt.error is None:
                self._add_connection(attempt)
            elif self._idle or self.has_lent:
                self.mark_scarce()
            self._wake_waiters()

    def _add_connection(self, attempt: _Attempt[T]) -> None:
        self._waited_s, self._served_s = 0.0, time.monotonic()
        if (connection := attempt.connection) is not None:
            if (loan := self._first_waiting()) is not None:
                loan.connection, attempt.connection, self._waiters[loan].got_new = connection, None, True
            elif attempt.may_idle and not self._closed:
                attempt.connection = None
                self._idle.insert(0, connection)  # to be used last: the others have their statements prepared
        if self._can_shrink():
            self._start_timer()

    def _first_waiting(self) -> Loan[T] | None:
        for loan, waiter in self._waiters.items():
            if loan.connection is None and not waiter.is_connecting:
                return loan
        return None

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

    def _put_back(self, loan: Loan[T], connection: T) -> None:
        """Pass a sound connection to the first waiter, or make it idle. Call with the lock held."""
        if self._waiters and (first := self._first_waiting()) is not None:
            loan.connection, first.connection = None, connection
            self._served_s = time.monotonic()
            self._waiters[first].wake()
        else:
            loan.connection = None
            self._idle.append(connection)


def _holds_up_an_import() -> bool:
    return any(map(waits_for_our_import, threading.enumerate()))


class Pool[C: Pooled](PoolBase[C]):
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
        *,
        warm_up: Callable[[C], None] = lambda _connection: None,
        is_local: bool = False,
    ) -> None:
        """Create an empty pool.

        Args:
            name: The store's name, for messages.
            connect: Opens a connection.
            wait_s: The maximum wait for a free connection.
            most: The maximum number of connections.
            connect_errors: The errors of `connect` after which a caller waits for an open connection. Others, such as
                a signal handler's, are raised at once.
            warm_up: Prepares a connection that was opened in the background for its first call.
            is_local: True if a connect is quicker than a wait, so that each call opens its own.
        """
        self._prepare = warm_up
        self._is_local = is_local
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
        settings = self._name, self._connect, self._wait_s, self._most, self._connect_errors
        return Pool(*settings, warm_up=self._prepare, is_local=self._is_local)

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
        return self._grow(loan, self._connect, self._wait_s, connects_itself=self._is_local)

    def give_back(self, loan: Loan[C], *, sound: bool) -> None:
        """End a loan. If its connection is broken, close it and the idle ones, which likely are too.

        If this is interrupted, call it again.
        """
        gone: list[C] = []
        with self._lock:
            self._dequeue(loan)
            if (connection := loan.connection) is not None:
                if sound and connection.open and not self._closed:
                    self._put_back(loan, connection)
                else:
                    gone, self._idle = [connection, *self._idle], []
        self._slots.release(loan)
        if gone:
            self._wake_waiters()
            self._disconnect(gone)
            loan.connection = None

    def _warm_up(self, connection: C) -> None:
        try:
            self._prepare(connection)
        except BaseException:
            self._disconnect([connection])
            raise

    def _disconnect(self, connections: Iterable[C]) -> None:
        for connection in connections:
            if connection.open:
                connection.close()


at_fork(before=join_pool_connects)
