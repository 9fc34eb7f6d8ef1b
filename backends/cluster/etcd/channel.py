"""gRPC calls to one etcd server, each on a connection that no other thread or process uses meanwhile."""

from __future__ import annotations

import itertools
import socket
import time
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError  # type: ignore[import-untyped]  # the package has no types
from h2.exceptions import H2Error

from callboard.backends.cluster.address import joined
from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.greenlets import yield_until
from callboard.backends.locks import new_lock

from .connection import CallFailed, Connection, left_s

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterator, Sequence

CONNECTIONS_MAX: Final = 16
"""To one server. Further callers wait for their turn, which is quicker than a burst of TLS handshakes."""


class _Slot:
    """The place of one connection, which belongs to the holder of the lock."""

    def __init__(self) -> None:
        self.lock = new_lock()
        self.connection: Connection | None = None

    def empty(self) -> None:
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.close()


class Channel:
    """A pool of connections to one server, opened when they are needed; safe between threads and after a fork."""

    def __init__(self, host: str, port: int, tls: Callable[[], ssl.SSLContext] | None, timeout_s: float) -> None:
        """Create the channel without connecting.

        Args:
            host: The server's name or IP address.
            port: Its port.
            tls: Returns the context of a new connection, or None for connections in the clear.
            timeout_s: How long connecting may take, and the answer to a ping.
        """
        self._host, self._port = host, port
        self._shown = joined([(host, port)])
        self._tls = tls
        self._timeout_s = timeout_s
        self._closed = False
        self._answered_s = 0.0
        self._turns = itertools.count()
        self._slots: list[_Slot] = []
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Start without connections. Closing a child's copy of a socket sends nothing."""
        for slot in self._slots:
            if slot.connection is not None:
                slot.connection.socket.close()
        self._slots = [_Slot() for _ in range(CONNECTIONS_MAX)]

    def call(self, method: str, request: Any, kind: Any, timeout_s: float, token: str = "") -> Any:
        """Send one request to a method such as "KV/Txn", and return its answer, a `kind`. Raises CallFailed."""
        return self.stream(method, [request], kind, timeout_s, token, _only_answer, last=True)

    def stream[T](
        self,
        method: str,
        requests: Sequence[Any],
        kind: Any,
        timeout_s: float,
        token: str,
        read: Callable[[Iterator[Any]], T],
        *,
        last: bool = False,
    ) -> T:
        """Send requests, and return what `read` makes of their answers. The call is then cancelled.

        Without `last`, the request side stays open, because etcd's grpc-proxy treats closing it as a cancellation.

        Raises:
            CallFailed: The server sent an error, the connection broke, or `timeout_s` is over.
        """
        headers = [
            (":method", "POST"),
            (":scheme", "https" if self._tls else "http"),
            (":authority", self._shown),
            (":path", f"/etcdserverpb.{method}"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            *([("token", token)] if token else []),
        ]

        def exchange(connection: Connection, end_s: float) -> T:
            connection.send(headers, [request.SerializeToString() for request in requests], end_s, last=last)
            result = read(map(kind.FromString, connection.messages()))
            connection.end_call()
            return result

        try:
            return self._with_connection(exchange, timeout_s)
        except (OSError, H2Error, DecodeError) as error:
            self._close_idle()  # they have probably shared its fate, and each would cost a caller one try
            status = "DEADLINE_EXCEEDED" if isinstance(error, TimeoutError) else "UNAVAILABLE"
            raise CallFailed(status, _reason(error)) from None  # h2's errors can quote a header
        finally:
            if self._closed:
                self._close_idle()

    def close(self) -> None:
        """Close all connections; calls under way fail. Idempotent."""
        notice_fork()
        self._closed = True
        for slot in self._slots:
            if (connection := slot.connection) is not None:
                connection.abort()
        self._close_idle()

    def _with_connection[T](self, use: Callable[[Connection, float], T], timeout_s: float) -> T:
        """Give `use` a connection and its deadline. The connection is kept for the next call only if that returns."""
        notice_fork()
        began_s = time.monotonic()
        slot = next((slot for slot in self._slots if not slot.lock.locked()), None)
        slot = slot or self._slots[next(self._turns) % len(self._slots)]
        yield_until(lambda: not slot.lock.locked())
        with slot.lock:  # it needs no timeout, since the calls before this one have their deadlines
            end_s = max(began_s, self._answered_s) + timeout_s  # waiting counts only while the server is silent
            left_s(end_s)  # a call that has waited too long must not cost the next its connection
            try:
                if slot.connection is None or not slot.connection.is_usable():
                    slot.empty()
                    self._check_open()
                    slot.connection = self._connect(min(end_s, time.monotonic() + self._timeout_s))
                self._check_open()  # from here on, `close` finds the connection
                result = use(slot.connection, end_s)
            except BaseException as error:
                slot.empty()
                if isinstance(error, CallFailed):
                    left_s(end_s)  # past the deadline it is a timeout, which etcd may call UNKNOWN
                raise
            self._answered_s = time.monotonic()
            return result

    def _check_open(self) -> None:
        if self._closed:
            raise ConnectionError("the channel is closed")

    def _close_idle(self) -> None:
        for slot in self._slots:
            if not slot.lock.locked():
                with slot.lock:
                    slot.empty()

    def _connect(self, end_s: float) -> Connection:
        """Connect to the first of the host's IP addresses that answers. They share the time, as one may be silent."""
        try:
            found = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:  # the second is for a name such as "a..b"
            raise ConnectionError(f"can't look up {self._host}: {error}") from error
        reason = ""
        for number, (family, _, _, _, address) in enumerate(found):
            try:
                return self._connect_to(family, address, time.monotonic() + left_s(end_s) / (len(found) - number))
            except (OSError, H2Error) as error:
                reason = _reason(error)
        raise ConnectionError(f"can't connect to {self._shown}: {reason}")

    def _connect_to(self, family: socket.AddressFamily, address: Any, end_s: float) -> Connection:
        with ExitStack() as on_failure:
            sock = on_failure.enter_context(socket.socket(family))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.settimeout(left_s(end_s))
            sock.connect(address)
            if self._tls:
                sock.settimeout(left_s(end_s))
                sock = on_failure.enter_context(self._tls().wrap_socket(sock, server_hostname=self._host))
            connection = Connection(sock, self._timeout_s)
            connection.greet(end_s)
            on_failure.pop_all()
        return connection


def _only_answer(answers: Iterator[Any]) -> Any:
    answer = next(answers, None)
    if answer is None or next(answers, None) is not None:  # the second also waits for the call's status
        raise CallFailed("INTERNAL", "the call did not get exactly one answer")
    return answer


def _reason(error: Exception) -> str:
    return str(error) if isinstance(error, OSError) else f"the answer is not valid gRPC ({type(error).__name__})"
