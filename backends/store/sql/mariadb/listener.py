"""The listener's thread. MariaDB itself waits for notifications, in one long statement; MySQL is polled."""

from __future__ import annotations

import logging
import threading
import time
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

from pymysql.err import MySQLError

from callboard.backends.notifier import keep_connected
from callboard.backends.store.sql.mariadb.connection import MariadbConnection
from callboard.backends.store.sql.mariadb.errors import is_gone
from callboard.backends.store.sql.mariadb.literals import Many
from callboard.backends.store.sql.poll_interval import LIVELY_S, POLL_MIN_S, PollInterval, is_of_node
from callboard.backends.threads import started
from callboard.core.errors import QueueError
from callboard.core.leader.due import DUE_TOPIC

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from callboard.backends.notifier import Notifier
    from callboard.backends.store.sql.mariadb.connection import Driver

_LOG: Final = logging.getLogger(__name__)
POLL_S: Final = 0.02
"""The interval of server-side polls while there are no notifications."""
_CALLERS_S: Final = 0.1
"""The interval of polls for jobs pushed in callers' own transactions."""
_WAIT_S: Final = 5.0
_ANSWER_S: Final = 15.0
"""The reply timeout. A busy server whose polls take as long as its pauses replies after twice `_WAIT_S`."""
_POLLS_S: Final = 60.0
"""The time for which the client polls after a server-side wait failed."""
_JOIN_S: Final = 2.0
_TOPIC_CHARS: Final = 64  # as wide as the column
_WAIT_SETTINGS: Final = f"SET SESSION max_statement_time = {_ANSWER_S:g}, long_query_time = 31536000"
"""Session settings that let the sleeping statement run long and keep it out of the slow query log."""


class Listener:
    """The receiver of other processes' notifications. It has its own connection and calls the local subscribers."""

    def __init__(
        self,
        connect: Callable[[float], Driver],
        statements: Mapping[str, str],
        local: Notifier,
        sender: str,
        *,
        callers: bool,
    ) -> None:
        """Set up the listener without starting it.

        Args:
            connect: Opens a connection with the given read timeout in seconds.
            statements: The dialect's statements.
            local: This process's subscribers.
            sender: The local sender's id. Its notifications are already delivered locally.
            callers: If True, poll for jobs pushed in callers' own transactions, whose commits do not notify.
        """
        self._connect = connect
        self._statements = statements
        self._local = local
        self._sender = sender
        self.own = f"own-{sender}"
        self._changed = threading.Condition()
        self._seen: dict[str, int] = {}
        self._callers: int | None = 0 if callers else None
        self._lively_s = time.monotonic()
        self._paused_s = 0.0
        self._polls_until_s = 0.0
        self._is_down = False
        self._closed = False
        self._raw: Driver | None = None
        self._thread: threading.Thread | None = None
        self.is_listening = False

    def start(self) -> None:
        """Start the thread. Idempotent."""
        with self._changed:
            if self._thread is None and not self._closed:
                self._thread = started(self._run, "callboard-listen")

    @property
    def started(self) -> bool:
        """True once the thread has been started."""
        return self._thread is not None

    def new(self) -> list[str]:
        """Return the subscribed topics that have no baseline yet."""
        topics = self._local.topics()
        with self._changed:
            return sorted(topics - self._seen.keys())

    def know(self, topics: Collection[str], rows: Sequence[Any]) -> None:
        """Record the topics' latest notifications as the baseline for detecting new ones."""
        found = {key: counter for key, counter, _ in rows}
        with self._changed:
            for topic in self._local.topics().intersection(topics):  # a subscriber may have left meanwhile
                self._seen.setdefault(topic, found.get(key_of(topic), 0))
            self._changed.notify_all()

    def forget(self, topic: str) -> None:
        """Drop the topic's baseline if it has no subscribers left."""
        with self._changed:
            if topic not in self._local.topics():
                self._seen.pop(topic, None)

    def wait_for(self, topic: str, wait_s: float) -> None:
        """Wait until the topic is being watched, or until that has failed."""
        with self._changed:
            self._changed.wait_for(lambda: topic in self._seen or self._is_down or self._closed, wait_s)

    def mark_active(self) -> None:
        """Record activity, which speeds up polling for a while."""
        self._lively_s = time.monotonic()

    def end(self) -> None:
        """Stop listening once the current statement ends."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def join(self) -> None:
        """Wait for the thread to end, and disconnect if the server does not reply."""
        thread = self._thread
        if thread is None or thread is threading.current_thread():
            return
        thread.join(_JOIN_S)
        raw = self._raw
        if thread.is_alive() and raw is not None:
            raw.hang_up()
            thread.join(_JOIN_S)

    def _run(self) -> None:
        keep_connected(self._serve, self._disconnected, lambda: self._closed)

    def _serve(self) -> None:
        try:
            self._receive()
        except (MySQLError, OSError, QueueError) as error:
            if not self._closed:
                _LOG.warning(
                    "notifications between nodes are unavailable until the store is reachable again; "
                    "polling continues: %s",
                    error,
                )

    def _disconnected(self, pause_s: float) -> None:
        self.is_listening = False
        with self._changed:
            self._is_down = True  # subscribers fall back to polling
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._closed, pause_s)

    def _receive(self) -> None:
        self._raw = raw = self._connect(_ANSWER_S)
        try:
            connection = MariadbConnection(raw)
            if "notifications.wait" not in self._statements:
                self._poll(connection)
                return
            connection.send([_WAIT_SETTINGS])
            pace = PollInterval()
            self._poll_once(connection)
            while not self._closed:
                if time.monotonic() >= self._polls_until_s and self._wait(connection):
                    continue
                self.is_listening = False
                self._pause(pace)
                self._poll_once(connection)
        finally:
            self._raw = None
            if raw.open:
                raw.close()

    def _poll(self, connection: MariadbConnection) -> None:
        """Make the checks of `notifications.wait` from the client, until closed."""
        pace, callers_s = PollInterval(), 0.0
        while not self._closed:
            begun_s = time.monotonic()
            if self._callers is not None and begun_s >= callers_s:
                callers_s = begun_s + _CALLERS_S
                rows = self._poll_once(connection, "notifications.sent_and_callers")
                self._check_caller_pushes(next(number for key, number, _ in rows if not key))
            else:
                self._poll_once(connection)
            self.is_listening = True
            self._pause(pace, time.monotonic() - begun_s)

    def _pause(self, pace: PollInterval, took_s: float = 0.0) -> None:
        lively = self._lively_s >= self._paused_s
        self._paused_s = time.monotonic()
        pause_s = pace.next_s(lively=lively, took_s=took_s, is_node=is_of_node(self._local.topics()))
        with self._changed:
            self._changed.wait_for(lambda: self._closed, pause_s)

    def _listened(self) -> list[str]:
        return [*self._local.topics(), self.own]

    def _poll_once(self, connection: MariadbConnection, name: str = "notifications.sent") -> list[Any]:
        """Poll once for notifications, and return the statement's rows."""
        topics = self._listened()
        keys = Many(key_of(topic) for topic in topics)
        rows = connection.run(self._statements[name], (keys,)).fetchall()
        self._deliver_new(topics, rows)
        return rows

    def _wait(self, connection: MariadbConnection) -> bool:
        """Wait for a notification on the server. Return False if the server can't do that."""
        topics = self._listened()
        with self._changed:
            known = Many({0, *self._seen.values()})
        quick = time.monotonic() - self._lively_s < LIVELY_S
        wait_s, pause_s = (LIVELY_S, POLL_MIN_S) if quick else (_WAIT_S, POLL_S)
        values = (
            Many(key_of(topic) for topic in topics),
            known,
            self._sender,
            round(wait_s / pause_s),
            pause_s,
            self._callers,
            round(_CALLERS_S / pause_s),
        )
        self.is_listening = True
        try:
            rows = connection.block(self._statements["notifications.wait"], values)
        except (MySQLError, OSError) as error:
            self._polls_until_s = time.monotonic() + _POLLS_S
            if is_gone(error):  # perhaps a proxy ends long statements
                raise
            _LOG.debug("the server can't wait for notifications; polling instead: %s", error)
            return False
        self._deliver_new(topics, rows)
        self._check_caller_pushes(next(number for key, number, _ in rows if not key))
        return True

    def _deliver_new(self, topics: Sequence[str], rows: Sequence[Any]) -> None:
        """Call the subscribers of the topics that other senders have notified since the last poll."""
        found = {key: (counter, sender) for key, counter, sender in rows}
        notified: list[str] = []
        with self._changed:
            missed, self._is_down = self._is_down, False
            listened = {*self._local.topics(), self.own}
            for topic in topics:
                counter, sender = found.get(key_of(topic), (0, ""))
                before = self._seen.get(topic)
                if topic in listened:
                    self._seen[topic] = counter
                if missed or (before not in (None, counter) and counter and sender != self._sender):
                    notified.append(topic)  # if missed: it may have been notified while disconnected
            self._changed.notify_all()
        if notified:
            self.mark_active()
        for topic in notified:
            self._local.notify(topic)

    def _check_caller_pushes(self, callers: int | None) -> None:
        """Notify the leader if the count of jobs pushed in callers' transactions has changed. Pruning resets it."""
        before, self._callers = self._callers, callers
        if callers and callers != before:
            self.mark_active()
            for topic in ("leader", DUE_TOPIC, "flows"):
                self._local.notify(topic)


def key_of(topic: str) -> str:
    """Return the topic's key in the table, which is a digest if the topic is long."""
    if len(topic) <= _TOPIC_CHARS:
        return topic
    return f"#{sha256(topic.encode()).hexdigest()[: _TOPIC_CHARS - 1]}"
