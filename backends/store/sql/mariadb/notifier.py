"""Notifications between nodes, through a polled table of topics and, on one machine, also through sockets."""

from __future__ import annotations

import logging
import secrets
import threading
import time
from contextlib import ExitStack, nullcontext, suppress
from typing import TYPE_CHECKING, Any, Final

from pymysql.constants import ER
from pymysql.err import MySQLError

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_lock, new_rlock
from callboard.backends.notifier import Notifier, keep_connected
from callboard.backends.socket_notifier import SocketNotifier
from callboard.backends.store.sql.columns import TakenRow, taken
from callboard.backends.store.sql.mariadb.connection import READ_TIMEOUT_S, MariadbConnection
from callboard.backends.store.sql.mariadb.errors import code_of
from callboard.backends.store.sql.mariadb.listener import Listener, key_of
from callboard.backends.store.sql.mariadb.literals import Listed, Many, Written, statement
from callboard.backends.threads import join_thread, started
from callboard.core.errors import QueueError, StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from callboard.backends.store.sql.mariadb.connection import Driver
    from callboard.backends.store.sql.tx import Call
    from callboard.core.ports import Subscription
    from callboard.core.records import SessionId, TakenJob

_LOG: Final = logging.getLogger(__name__)
_KEEP_S: Final = 20
"""The retention of a notification. The table holds about 46,000, and each awaited job that ends adds one."""
_TIDY_S: Final = 5.0
_NOW: Final = Written("unix_timestamp()")
_REST_S: Final = 10.0
"""The idle time after which the sending connection is closed, because it counts against the server's limit."""


class MariadbNotifier:
    """Notifications between all clients of a store. Only slow polling makes up for a lost one.

    One thread receives (`Listener`) and one sends. Each has its own connection, because nothing can be sent on one
    while the server waits on it.
    """

    def __init__(
        self,
        connect: Callable[[float], Driver],
        statements: Mapping[str, str],
        subject: str,
        wait_s: float,
        *,
        callers: bool = False,
    ) -> None:
        """Set up the notifier, which connects at the first subscription or notification.

        Args:
            connect: Opens a connection with the given read timeout in seconds.
            statements: The dialect's statements.
            subject: A name shared by all clients of the store.
            wait_s: The time `listen` waits for the server. After that, listening starts in the background.
            callers: If True, notify the leader of jobs pushed in callers' own transactions.
        """
        self._connect = connect
        self.borrow: Callable[[], AbstractContextManager[MariadbConnection]] | None = None
        """If set, it lends a connection for each send, and the sender opens none of its own."""
        self._statements = statements
        self._wait_s = wait_s
        self._callers = callers
        self._local = Notifier("callboard-bells")
        self._sockets = SocketNotifier(subject)
        self._tidy_s = 0.0
        self._closed = False
        self._begin()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Reset in a forked child, which lacks the parent's threads and needs its own sender id."""
        self._begin()

    def _begin(self) -> None:
        self._sender = secrets.token_hex(8)
        self._listener = Listener(self._connect, self._statements, self._local, self._sender, callers=self._callers)
        self._lock = new_rlock()  # used directly: an interrupt in `with condition` can leave it locked
        self._changed = threading.Condition(self._lock)
        self._unsent: set[str] = set()
        self._sending = new_lock()
        self._thread: threading.Thread | None = None

    def listen(self, topic: str, callback: Callable[[], None]) -> Subscription:
        """Call `callback` at each notification on `topic`, until the subscription is closed."""
        subscription = ExitStack()
        subscription.callback(lambda: self._listener.forget(topic))
        subscription.callback(self._local.listen(topic, callback).close)
        with suppress(StoreUnavailable):  # no safe directory for sockets, so only the table is used
            subscription.callback(self._sockets.listen(topic, callback).close)
        self._listener.start()
        with self._lock:
            self._start()
            self._changed.notify_all()
        self._listener.wait_for(topic, self._wait_s)
        return subscription

    def notify(self, topic: str) -> None:
        """Notify listeners on this machine now, and others in the background. Never blocks or raises."""
        self.notify_local(topic)
        with self._lock:
            if self._closed:
                return
            self._unsent.add(topic)
            with suppress(RuntimeError):  # out of threads, or in an `atexit` handler; listeners also poll
                self._start()
            self._changed.notify_all()

    def notify_local(self, topic: str) -> None:
        """Notify listeners in this process and on this machine."""
        self._sockets.notify(topic)
        self._local.notify(topic)
        self._listener.mark_active()

    def notify_sql(self, *topics: str) -> str:
        """Return the SQL that notifies other machines, for callers that already have a connection."""
        rows = Listed(
            Many((key_of(topic), secrets.randbits(63), "" if topic == self._listener.own else self._sender, _NOW))
            for topic in sorted(topics, key=key_of)
        )  # InnoDB locks them in this order
        return statement(self._statements["notifications.send"]).filled((rows,))

    def discard(self, topics: Sequence[str]) -> None:
        """Drop the unsent notifications on these topics, and wait for those that are being sent."""
        notice_fork()
        with self._sending, self._lock:
            self._unsent.difference_update(topics)

    def is_listening(self) -> bool:
        """Return True if notifications from the server are being received."""
        notice_fork()
        return self._listener.is_listening

    def close(self) -> None:
        """Stop sending and receiving notifications."""
        notice_fork()
        self._listener.end()
        with self._lock:
            self._closed = True
            if self._listener.started:
                self._unsent.add(self._listener.own)  # ends the server-side wait
            self._changed.notify_all()
            thread = self._thread
        join_thread(thread)
        self._listener.join()
        self._sockets.close()
        self._local.close()

    def _start(self) -> None:
        if self._closed or self._thread is not None:
            return
        self._thread = started(self._run, "callboard-ring")

    def _run(self) -> None:
        keep_connected(self._serve, self._disconnected, lambda: self._closed and not self._unsent)

    def _serve(self) -> bool:
        self._served = False
        try:
            self._send_until_idle()
        except (MySQLError, OSError, QueueError) as error:
            if not (self._served or self._closed):
                _LOG.warning("other nodes can't be notified while the store is unavailable; they poll: %s", error)
            return self._served  # the connection may have died while idle
        return True

    def _disconnected(self, pause_s: float) -> None:
        with self._lock:
            if pause_s and self._changed.wait_for(lambda: self._closed, pause_s):
                self._unsent.clear()  # closing does not wait for an unreachable server

    def _send_until_idle(self) -> None:
        """Send notifications until there have been none for `_REST_S`."""
        self._has_work_within(None)
        if self._closed and not self._unsent:
            return
        if self.borrow is not None:
            self._send_on(self.borrow)
            return
        raw = self._connect(READ_TIMEOUT_S)
        try:
            self._send_on(lambda: nullcontext(MariadbConnection(raw)))
        finally:
            if raw.open:
                raw.close()

    def _send_on(self, borrow: Callable[[], AbstractContextManager[MariadbConnection]]) -> None:
        while self._has_work_within(_REST_S):
            with borrow() as connection, self._sending:
                self._send_pending(connection)
            self._served = True
            if self._closed:
                return

    def _send_pending(self, connection: MariadbConnection) -> None:
        """Handle the pending topics. This is a separate function so that the idle thread holds no reference to them."""
        new, unsent = self._next()
        if new:
            keys = Many(key_of(topic) for topic in new)
            self._listener.know(new, connection.run(self._statements["notifications.sent"], (keys,)).fetchall())
            unsent.append(self._listener.own)  # restart the listener's wait with the new topics
        if unsent:
            # Also while closing: a leader may just have resigned.
            self._send_or_keep(connection, unsent)

    def _has_work(self) -> bool:
        return bool(self._closed or self._unsent or self._listener.new())

    def _has_work_within(self, wait_s: float | None) -> bool:
        with self._lock:
            return self._changed.wait_for(self._has_work, wait_s)

    def _next(self) -> tuple[list[str], list[str]]:
        """Return the newly subscribed topics, and take those to notify."""
        with self._lock:
            unsent, self._unsent = sorted(self._unsent), set()
        return self._listener.new(), unsent

    def _send_or_keep(self, connection: MariadbConnection, topics: Sequence[str]) -> None:
        """Send notifications. If the connection has died, keep them for the next one."""
        try:
            self._send(connection, topics)
        except MySQLError, OSError:
            with self._lock:
                self._unsent.update(topics)
            raise

    def _send(self, connection: MariadbConnection, topics: Sequence[str]) -> None:
        if time.monotonic() - self._tidy_s > _TIDY_S:
            self._tidy_s = time.monotonic()
            connection.run(self._statements["notifications.drop_old"], (_KEEP_S,))
        notify_sql = self.notify_sql(*topics)
        try:
            connection.send([notify_sql])
        except MySQLError as error:
            if code_of(error) != ER.RECORD_FILE_FULL:
                raise
            connection.run(self._statements["notifications.drop_all"])  # a full table rejects even existing topics
            connection.send([notify_sql])


# Fetching of directly dispatched jobs. Notifications have no payload here, so each one triggers a read.


class DispatchedJobs:
    """The receiver of one pool's jobs. Assignment numbers grow in commit order, so any above the last seen are new."""

    def __init__(
        self, read: Callable[[Call], list[Any]], session: SessionId, pool: str, callback: Callable[[TakenJob], None]
    ) -> None:
        """Start with the jobs dispatched from now on. `read` runs a statement and returns its rows."""
        self._read = read
        self._session = session
        self._pool = pool
        self._callback = callback
        self._lock = new_lock()
        self._last: int | None = None
        with suppress(QueueError):  # jobs up to the first notification are then recovered as if it were lost
            self._last = self._last_assignment()

    def fetch(self) -> None:
        """Read and deliver the new jobs. Called at each notification, from any notifier thread."""
        with self._lock:
            try:
                if self._last is None:
                    self._last = self._last_assignment()
                    return
                given = self._read(("dispatch.assigned", self._session, self._pool, self._last))
            except QueueError as error:
                _LOG.debug("could not read the jobs dispatched to session %d: %s", self._session, error)
                return
            for row in map(TakenRow._make, given):
                self._last = row.assignment
                self._callback(taken(row))

    def _last_assignment(self) -> int:
        ((last,),) = self._read(("dispatch.last_assignment",))
        return int(last)
