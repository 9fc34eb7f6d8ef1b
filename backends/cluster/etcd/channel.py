"""gRPC calls to one etcd server, each on a connection that no other thread or process uses meanwhile."""

from __future__ import annotations

import socket
import threading
import time
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

from google.protobuf.message import DecodeError  # type: ignore[import-untyped]  # the package has no types
from h2.exceptions import H2Error

from callboard.backends.cluster.address import joined
from callboard.backends.forks import notice_fork, renew_in_children

from .connection import CallFailed, Connection, left_s

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Generator, Iterator, Sequence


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
        self._tls = tls
        self._timeout_s = timeout_s
        self._closed = False
        self._idle: list[Connection] = []
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Start without connections. Closing a child's copy of a socket sends nothing."""
        self._lock = threading.Lock()
        self._busy: set[Connection] = set()
        self._close_idle()

    def call(self, method: str, request: Any, kind: Any, timeout_s: float, token: str = "") -> Any:
        """Send one request to a method such as "KV/Txn", and return its answer, a `kind`. Raises CallFailed."""
        with self.stream(method, [request], kind, timeout_s, token, last=True) as answers:
            answer = next(answers, None)
            if answer is None or next(answers, None) is not None:  # the second also waits for the call's status
                raise CallFailed("INTERNAL", "the call did not get exactly one answer")
        return answer

    @contextmanager
    def stream(
        self, method: str, requests: Sequence[Any], kind: Any, timeout_s: float, token: str, *, last: bool = False
    ) -> Generator[Iterator[Any]]:
        """Send requests, and give an iterator over their answers. Leaving the block cancels the call.

        Without `last`, the request side stays open, because etcd's grpc-proxy treats closing it as a cancellation.

        Raises:
            CallFailed: The server sent an error, the connection broke, or `timeout_s` is over.
        """
        end_s = time.monotonic() + timeout_s
        headers = [
            (":method", "POST"),
            (":scheme", "https" if self._tls else "http"),
            (":authority", joined([(self._host, self._port)])),
            (":path", f"/etcdserverpb.{method}"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            *([("token", token)] if token else []),
        ]
        try:
            with self._connection(end_s) as connection:
                connection.send(headers, [request.SerializeToString() for request in requests], end_s, last=last)
                yield map(kind.FromString, connection.messages())
                connection.end_call()
        except CallFailed as error:
            if time.monotonic() < end_s:
                raise
            raise CallFailed("DEADLINE_EXCEEDED", "timed out") from error  # etcd may call its own timeout UNKNOWN
        except (OSError, H2Error, DecodeError) as error:
            self._close_idle()  # they have probably shared its fate, and each would cost a caller one try
            status = "DEADLINE_EXCEEDED" if isinstance(error, TimeoutError) else "UNAVAILABLE"
            raise CallFailed(status, _reason(error)) from None  # h2's errors can quote a header

    def close(self) -> None:
        """Close all connections; calls under way fail. Idempotent."""
        notice_fork()
        with self._lock:
            self._closed = True
            for connection in self._busy:
                connection.abort()
        self._close_idle()

    @contextmanager
    def _connection(self, end_s: float) -> Generator[Connection]:
        """Lend a connection. It is kept for the next call only if the block ends without an exception."""
        notice_fork()
        connection = self._take_idle() or self._connect(min(end_s, time.monotonic() + self._timeout_s))
        reusable = False
        try:
            with self._lock:
                if self._closed:
                    raise ConnectionError("the channel is closed")
                self._busy.add(connection)
            yield connection
            reusable = True
        finally:
            with self._lock:
                self._busy.discard(connection)
                if reusable and not self._closed:
                    self._idle.append(connection)
                else:
                    connection.socket.close()

    def _take_idle(self) -> Connection | None:
        while True:
            with self._lock:
                if not self._idle:
                    return None
                connection = self._idle.pop()
            if connection.is_alive():
                return connection
            connection.socket.close()

    def _close_idle(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, []
        for connection in idle:
            connection.socket.close()

    def _connect(self, end_s: float) -> Connection:
        """Connect to the first of the host's IP addresses that answers. They share the time, as one may be silent."""
        found = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        reason = ""
        for number, (family, _, _, _, address) in enumerate(found):
            try:
                return self._connect_to(family, address, time.monotonic() + left_s(end_s) / (len(found) - number))
            except (OSError, H2Error) as error:
                reason = _reason(error)
        raise ConnectionError(f"can't connect to {joined([(self._host, self._port)])}: {reason}")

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


def _reason(error: Exception) -> str:
    return str(error) if isinstance(error, OSError) else f"the answer is not valid gRPC ({type(error).__name__})"
