"""The node's end of the relay. Each connection of a worker process has one call at a time.

A connection has a thread, unless it is for shared commits.
"""

from __future__ import annotations

import logging
import socket
import threading
import time
from contextlib import suppress
from functools import partial
from itertools import chain
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.relay.commits import GroupCommit
from callboard.backends.relay.lanes import Lane, StoreCall
from callboard.backends.relay.wire import DECLINED, READS, REQUEST_MAX_BYTES, WRITES, Connection, encode_error, frame
from callboard.backends.store.lock_waits import waits_briefly
from callboard.backends.system import readable
from callboard.backends.threads import started
from callboard.core.errors import CodecError, QueueError, in_words
from callboard.core.kv.groups import split_found

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Ask, Found
    from callboard.core.ports import JobStore, Subscription

_LOG: Final = logging.getLogger(__name__)
STALL_S: Final = 5.0
_RECENT_S: Final = 1.0
_OVERLAP_POOL_MIN: Final = 6
_READ_GROUP_MAX: Final = 16


class RelayServer:
    """The store calls of one node's jobs.

    Writes may wait for locks. So they never take all connections, and neither heartbeats nor reads wait behind them.
    """

    def __init__(self, store: JobStore, pool_size: int) -> None:
        """Serve a store that has this many pooled connections. Worker processes do their own encryption."""
        self._store = store
        self._greeting = frame(store.characteristics, [name for name in dir(store) if not name.startswith("_")])
        self._commits: GroupCommit | None = None
        # SQLite has one writer, and a small pool would have no connection left for reads.
        self._may_overlap = store.characteristics.name != "sqlite" and pool_size >= _OVERLAP_POOL_MIN
        self.writes = Lane(pool_size // 2, STALL_S)
        self.reads = Lane(pool_size // 2, STALL_S, self._read_group, _READ_GROUP_MAX)
        self._lock = threading.Lock()
        self._sockets: set[socket.socket] = set()
        self._is_closed = False

    def shares_commits(self) -> bool:
        """Return True if calls have recently shared a commit, and so have waited for each other."""
        return self._commits is not None and time.monotonic() < self._commits.shared_at_s + _RECENT_S

    def adopt(self, sock: socket.socket) -> None:
        """Serve an authenticated socket until it closes. Raises RuntimeError if no thread can be started."""
        sock.settimeout(None)
        if sock.family == socket.AF_INET:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with self._lock:
            started(partial(self._serve, Connection(sock, REQUEST_MAX_BYTES)), "callboard-relay")
            self._sockets.add(sock)

    def close(self) -> None:
        """End all connections. A thread that is in a store call ends after it."""
        with self._lock:
            self._is_closed = True
            if self._commits is not None:
                self._commits.close()
            for sock in self._sockets:
                with suppress(OSError):  # its worker process has ended
                    sock.shutdown(socket.SHUT_RDWR)

    def _serve(self, connection: Connection) -> None:
        sock = connection.sock
        topics, is_passed_on = _Topics(self._store, sock), False
        try:
            with suppress(OSError):  # the job was interrupted, or its process has ended
                sock.sendall(self._greeting)
                while (request := connection.receive()) != ("commits",):
                    self._handle(request, sock, topics)
                while not (is_passed_on := self._pass_on(connection)):
                    connection.receive_body()
                    sock.sendall(DECLINED)
        except Exception as error:  # noqa: BLE001 - the job gets an error too, and other connections go on
            _LOG.warning("a worker process's connection for store calls was closed: %s", in_words(error))
        finally:
            topics.close()
            with self._lock:
                self._sockets.discard(sock)
                if not is_passed_on:
                    connection.close()

    def _pass_on(self, connection: Connection) -> bool:
        """Give a connection to the thread for shared commits. Return False if that can't take it now."""
        with self._lock, suppress(OSError, RuntimeError):  # out of descriptors or threads: writes commit alone
            if not self._is_closed:
                self._commits = self._commits or GroupCommit(self._store, may_overlap=self._may_overlap)
                return self._commits.adopt(connection)
        return False

    def _handle(self, request: Any, sock: socket.socket, topics: _Topics) -> None:
        match request:
            case (str(name), args, kwargs, *flags) if name in READS or name in WRITES:
                waits_briefly.set(flags == [True])  # a write runs in this connection's thread
                try:
                    outcome = self._call(name, args, kwargs, sock)
                    reply = frame(encode_error(outcome), None) if isinstance(outcome, Exception) else frame((), outcome)
                except QueueError as error:
                    reply = frame(encode_error(error), None)
                sock.sendall(reply)
            case ("notify", str(topic)):
                self._store.notify(topic)
            case ("listen", int(number), str(topic)):
                topics.listen(number, topic)
            case ("unlisten", int(number)):
                topics.unlisten(number)
            case _:
                raise CodecError("it sent something that is not a store call of a job")

    def _call(self, name: str, args: Any, kwargs: Any, sock: socket.socket) -> object:
        call = StoreCall(partial(getattr(self._store, name), *args, **kwargs), partial(readable, 0.0, sock.fileno()))
        if name == "read_entries" and not any((*args[1:], *kwargs.values())):
            call.items = args[0]
        return (self.reads if name in READS else self.writes).call(call)

    def _read_group(self, reads: list[Sequence[Ask]]) -> list[Found]:
        return split_found(self._store.read_entries(list(chain(*reads))), reads)


class _Topics:
    """One worker process's subscriptions. A thread sends their numbers, since the store's callbacks must not block."""

    def __init__(self, store: JobStore, sock: socket.socket) -> None:
        self._store, self._sock = store, sock
        self._subscriptions: dict[int, Subscription] = {}
        self._unsent: set[int] = set()
        self._due: SimpleQueue[int | None] = SimpleQueue()
        self._sender: threading.Thread | None = None

    def listen(self, number: int, topic: str) -> None:
        self._sender = self._sender or started(self._send, "callboard-relay-topics")
        self.unlisten(number)
        self._subscriptions[number] = self._store.listen(topic, partial(self._notify, number))
        self._due.put(number)  # the first one confirms the subscription

    def unlisten(self, number: int) -> None:
        if (subscription := self._subscriptions.pop(number, None)) is not None:
            subscription.close()

    def close(self) -> None:
        for number in list(self._subscriptions):
            self.unlisten(number)
        if self._sender is not None:
            with suppress(OSError):  # its worker process has ended
                self._sock.shutdown(socket.SHUT_RDWR)
            self._due.put(None)
            self._sender.join()

    def _notify(self, number: int) -> None:
        if number not in self._unsent:
            self._unsent.add(number)
            self._due.put(number)

    def _send(self) -> None:
        with suppress(OSError):  # as in `close`
            while (number := self._due.get()) is not None:
                self._unsent.discard(number)
                self._sock.sendall(frame(number))
