"""The LISTEN/NOTIFY connection: one per process and database, shared by all notifiers.

A process may have several stores and clusters there, and each idle connection counts against the server's limit.
"""

from __future__ import annotations

import logging
import time
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import psycopg

from callboard.backends.forks import renew_in_children
from callboard.backends.locks import new_lock
from callboard.backends.notifier import keep_connected
from callboard.backends.store.sql.poll_interval import PollInterval, is_of_node
from callboard.backends.system import readable
from callboard.backends.threads import started
from callboard.backends.waker import Waker
from callboard.core.errors import StoreUnavailable

from .connection import PostgresqlConnection
from .errors import first_line
from .text import trusted_sql

if TYPE_CHECKING:
    from collections.abc import Callable

    from .address import PostgresqlAddress
    from .notifier import PostgresqlNotifier

_LOG: Final = logging.getLogger(__name__)
_PING_S: Final = 10.0  # a connection that is idle for this long is pinged


class NotifyConnection:
    """The shared connection. Its thread starts with the first subscriber and ends after the last."""

    def __init__(self, connect: Callable[[], PostgresqlConnection]) -> None:
        self._connect = connect
        self._begin()
        renew_in_children(self)

    def _begin(self) -> None:
        self._lock = new_lock()
        self._subscribers: tuple[PostgresqlNotifier, ...] = ()
        self._waker: Waker | None = None

    def after_fork(self) -> None:
        """Reset in a forked child, which lacks the parent's thread."""
        if self._waker is not None:
            self._waker.after_fork()
        self._begin()

    def join(self, subscriber: PostgresqlNotifier) -> None:
        """Serve a subscriber until it is closed. Idempotent."""
        with self._lock:
            if subscriber in self._subscribers:
                return
            if self._waker is None:
                self._start()
            self._subscribers += (subscriber,)
        self.wake()

    def _start(self) -> None:
        """Start the thread. It first takes the lock, so it sees the subscriber that is joining."""
        waker = Waker()
        try:
            started(partial(self._run, waker), "callboard-listen")
        except RuntimeError:  # the next `join` tries again
            waker.close()
            raise
        self._waker = waker

    def wake(self) -> None:
        """Wake the thread, because a subscriber has something to send, has a new topic, or has closed."""
        with self._lock:
            if self._waker is not None:
                self._waker.notify()

    # The thread

    def _run(self, waker: Waker) -> None:
        keep_connected(partial(self._serve, waker), partial(self._disconnected, waker), self._has_ended)
        waker.close()

    def _disconnected(self, waker: Waker, pause_s: float) -> None:
        for one in self._subscribers:
            one.silent()
        end_s = time.monotonic() + pause_s
        while self._remove(self._closed()) and time.monotonic() < end_s:
            _wait(end_s - time.monotonic(), waker)

    def _has_ended(self) -> bool:
        with self._lock:
            if self._subscribers:
                return False
            self._waker = None
            return True

    def _closed(self) -> list[PostgresqlNotifier]:
        return [one for one in self._subscribers if one.closed]

    def _remove(self, closed: list[PostgresqlNotifier]) -> bool:
        """Remove closed subscribers. Return True if others remain."""
        if closed:
            with self._lock:
                self._subscribers = tuple(one for one in self._subscribers if one not in closed)
            for one in closed:
                one.left()
        return bool(self._subscribers)

    def _serve(self, waker: Waker) -> None:
        try:
            with closing(self._connect()) as connection:
                (self._poll if connection.shared else self._listen)(connection, waker)
        except (psycopg.Error, OSError, StoreUnavailable) as error:
            _LOG.warning(
                "notifications between nodes are unavailable until the store is reachable again; polling continues: %s",
                first_line(error) if isinstance(error, psycopg.Error) else str(error),
            )

    def _listen(self, connection: PostgresqlConnection, waker: Waker) -> None:
        raw = connection.raw
        raw.add_notify_handler(lambda notify: self._on_notification(notify.channel, notify.payload))
        notified: list[PostgresqlNotifier] = []
        ready, active = {waker.fileno()}, set[str]()
        while True:
            closed, subscribers = self._closed(), self._subscribers
            wanted = {channel for one in subscribers for channel in one.channels()}
            if wanted != active or not ready:
                connection.restart_deadline()
                changes = [
                    *(f'LISTEN "{name}"' for name in wanted - active),
                    *(f'UNLISTEN "{name}"' for name in active - wanted),
                ]
                raw.execute(trusted_sql("; ".join(changes) or "SELECT 1"))
                active = wanted
            for one in subscribers:
                one.confirm(active)
                if one not in notified:
                    notified.append(one)
                    one.connected(polls=False)
                one.send_pending(connection)
            raw.pgconn.consume_input()
            while (notification := raw.pgconn.notifies()) is not None:
                self._on_notification(notification.relname.decode(), notification.extra.decode())
            if not self._remove(closed):
                return
            ready = _wait(_PING_S, waker, raw.pgconn.socket)

    def _poll(self, connection: PostgresqlConnection, waker: Waker) -> None:
        """Poll instead of listening."""
        pace = PollInterval()
        while True:
            closed, begun_s = self._closed(), time.monotonic()
            found: list[bool | None] = []
            for one in self._subscribers:
                one.send_pending(connection)
                found.append(one.poll(connection))
                one.connected(polls=True)
            if not self._remove(closed):
                return
            pause_s = pace.next_s(
                lively=True in found,
                took_s=time.monotonic() - begun_s,
                is_node=is_of_node({topic for one in self._subscribers for topic in one.topics()}),
                is_follower=any(one.is_follower() for one in self._subscribers),
            )
            _wait(_PING_S if set(found) == {None} else pause_s, waker)

    def _on_notification(self, channel: str, payload: str) -> None:
        for one in self._subscribers:
            if channel.startswith(one.channel):
                one.on_notification(payload)


def _wait(within_s: float, waker: Waker, *others: int) -> set[int]:
    """Wait for readable descriptors and return them, draining the waker."""
    ready = readable(within_s, waker.fileno(), *others)
    if waker.fileno() in ready:
        waker.clear()
    return ready


_connections: Final[WeakValueDictionary[tuple[str, str], NotifyConnection]] = WeakValueDictionary()


def connection_to(address: PostgresqlAddress, busy_s: float, read_row: str, store_id: str) -> NotifyConnection:
    """Return this process's connection for a store's notifications.

    Args:
        address: The store's database.
        busy_s: See `PostgresqlConnection`.
        read_row: The statement that reads the store's row.
        store_id: The id in that row, by which a separate address for LISTEN is checked.
    """
    target = address.for_listening()

    def connect() -> PostgresqlConnection:
        connection = PostgresqlConnection(target, busy_s)
        try:
            if target is not address:
                _check_store(connection, read_row, store_id)
        except BaseException:
            connection.close()
            raise
        return connection

    key = target.conninfo, address.schema
    shared = _connections.get(key)
    if shared is None:
        shared = _connections[key] = NotifyConnection(connect)
    return shared


def _check_store(connection: PostgresqlConnection, read_row: str, store_id: str) -> None:
    """Refuse another database, where LISTEN would succeed and never receive anything."""
    with suppress(psycopg.errors.UndefinedTable):
        if any(store_id in row for row in connection.run(read_row)):
            return
    raise psycopg.OperationalError(
        "listen_host, listen_port and listen_dbname in the store's address lead to another "
        "database than the store's; correct them"
    )
