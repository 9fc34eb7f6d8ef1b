"""A worker process's notifications, which pass through its node on a connection of their own."""

from __future__ import annotations

import contextvars
import itertools
import socket
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_rlock
from callboard.backends.notifier import Listeners, SubscriptionHandle
from callboard.backends.relay.wire import frame
from callboard.backends.threads import started

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable

    from callboard.backends.relay.wire import Connection

_CONFIRM_S: Final = 5.0
"""The time that `listen` waits for the node. After that, listening starts in the background."""


class RelayNotifier:
    """Notifications through a node. Like all, they may be lost, so an error of the socket is not raised."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        """Connect at the first use. `connect` raises OSError."""
        self._connect = connect
        self._numbers = itertools.count()
        self._listeners = Listeners()
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Forget the parent's connection and thread."""
        self._lock = new_rlock()  # the garbage collector may close a subscription at any time
        self._connection: Connection | None = None
        self._reader: threading.Thread | None = None
        self._unconfirmed: dict[int, SimpleQueue[None]] = {}

    def notify(self, topic: str) -> None:
        self._send("notify", topic)

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        number = next(self._numbers)
        handle = self._listeners.listen(str(number), callback)

        def close() -> None:
            handle.close()
            if self._connection is not None:
                self._send("unlisten", number)

        confirmed = self._unconfirmed[number] = SimpleQueue[None]()
        try:
            if self._send("listen", number, topic):
                with suppress(Empty):
                    confirmed.get(timeout=_CONFIRM_S)
        except BaseException:  # the job's time limit
            close()
            raise
        finally:
            self._unconfirmed.pop(number, None)
        return SubscriptionHandle(close)

    def close(self) -> None:
        """End the connection and its thread."""
        notice_fork()
        with self._lock:
            connection, self._connection, self._reader = self._connection, None, None
        if connection is not None:
            with suppress(OSError):  # the node has ended
                connection.sock.shutdown(socket.SHUT_RDWR)

    def _send(self, verb: str, *parts: object) -> bool:
        notice_fork()
        with self._lock:
            try:
                connection = self._connection = self._connection or self._connect()
                if verb == "listen" and self._reader is None:  # in a context of its own: it works for no single job
                    read = partial(self._read, connection)
                    self._reader = contextvars.Context().run(started, read, "callboard-relay")
                connection.sock.sendall(frame(verb, *parts))
            except OSError:
                self.close()
                return False
        return True

    def _read(self, connection: Connection) -> None:
        with suppress(OSError):  # closed, by either end
            while True:
                with suppress(TimeoutError, BlockingIOError):
                    (number,) = connection.receive()
                    if (confirmed := self._unconfirmed.pop(number, None)) is None:
                        self._listeners.call(str(number))
                    else:
                        confirmed.put(None)
