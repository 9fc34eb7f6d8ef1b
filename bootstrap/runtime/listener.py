"""A small read-only HTTP server without authentication, for health probes and metrics."""

from __future__ import annotations

import json
import socket
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import parse_qs, urlsplit

from callboard.backends.extras import install
from callboard.backends.threads import started
from callboard.core.errors import InvalidArgument, QueueError, UsageError
from callboard.core.monitoring.demand import demand

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

    from callboard.core.ports import JobStore

REQUEST_S: Final = 5.0
"""Timeout for a client's request."""
AT_ONCE: Final = 16
"""The maximum concurrent requests. Further ones are refused."""
_TEXT: Final = "text/plain; charset=utf-8"


class Answer(NamedTuple):
    """An HTTP response."""

    status: HTTPStatus
    content_type: str
    body: bytes


def address_of(text: str) -> tuple[str, int]:
    """Parse `9464`, `:9464`, `0.0.0.0:9464` or `[::]:9464` into host and port.

    The host defaults to 127.0.0.1. Raises InvalidArgument.
    """
    host, _, port = text.strip().removeprefix("http://").rstrip("/").rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not port.isascii() or not port.isdecimal() or not 0 <= int(port) <= 0xFFFF:  # noqa: PLR2004 - the last port
        raise InvalidArgument(f"monitor must be an address with a port, such as 127.0.0.1:9464, not {text!r}")
    return host or "127.0.0.1", int(port)


class Listener:
    """A threaded server at one address, with a method for each path."""

    def __init__(self, address: str) -> None:
        """Start listening; see `address_of`. Raises UsageError if the address can't be bound."""
        host, port = address_of(address)
        listener, room = self, threading.BoundedSemaphore(AT_ONCE)

        class Handler(BaseHTTPRequestHandler):
            timeout = REQUEST_S
            server_version, sys_version = "callboard", ""

            def do_GET(self) -> None:
                if not room.acquire(blocking=False):
                    self._send(Answer(HTTPStatus.SERVICE_UNAVAILABLE, _TEXT, b"too many requests at once\n"))
                    return
                try:
                    self._send(listener.answer(self.path, self.headers.get("Accept", "")))
                finally:
                    room.release()

            def do_HEAD(self) -> None:
                self.do_GET()

            def _send(self, answer: Answer) -> None:
                self.send_response(answer.status)
                for name, value in (
                    ("Content-Type", answer.content_type),
                    ("Content-Length", str(len(answer.body))),
                    ("Cache-Control", "no-store"),
                    ("X-Content-Type-Options", "nosniff"),
                ):
                    self.send_header(name, value)
                self.end_headers()
                if self.command != "HEAD":
                    self.wfile.write(answer.body)

            def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - its name in the standard library
                """Suppress the access log."""

        class Server(ThreadingHTTPServer):
            address_family = socket.AF_INET6 if ":" in host else socket.AF_INET

            def handle_error(self, request: object, client_address: object) -> None:
                """Ignore clients that disconnect or send invalid HTTP."""

        try:
            self._server = Server((host, port), Handler)
        except OSError as error:
            raise UsageError(f"monitor: can't listen at {host}:{port}: {error.strerror or error}") from error
        self.port = int(self._server.server_address[1])
        started(lambda: self._server.serve_forever(0.2), "callboard-monitor")

    def close(self) -> None:
        """Stop the server."""
        self._server.shutdown()
        self._server.server_close()

    def answer(self, target: str, accept: str = "") -> Answer:
        """Return the response for a request path."""
        path = urlsplit(target)
        try:
            match path.path:
                case "/live":
                    return self.live()
                case "/ready":
                    return self.ready()
                case "/metrics":
                    return self._metrics(accept)
                case "/scale":
                    number = demand(self.store(), parse_qs(path.query).get("queue") or None, self.has_leader)
                    return Answer(HTTPStatus.OK, "application/json", json.dumps({"jobs": number}).encode())
                case _:
                    return text_response(
                        HTTPStatus.NOT_FOUND, "there are /live, /ready, /metrics and /scale?queue=NAME"
                    )
        except QueueError as error:
            return text_response(HTTPStatus.SERVICE_UNAVAILABLE, error.message)

    def _metrics(self, accept: str) -> Answer:
        try:
            from callboard.runtime.metrics import exposition  # noqa: PLC0415 - an extra
        except ImportError:
            remedy = install("metrics", "prometheus-client")
            return text_response(
                HTTPStatus.NOT_IMPLEMENTED, f"metrics need prometheus-client, which is not installed: {remedy}"
            )
        return Answer(HTTPStatus.OK, *exposition(self.numbers(), accept))

    def live(self) -> Answer:
        """Answer the liveness probe, regardless of the store's state."""
        raise NotImplementedError

    def ready(self) -> Answer:
        """Answer the readiness probe."""
        raise NotImplementedError

    def numbers(self) -> Collector:
        """Return the collector for /metrics. Called only if prometheus-client is installed."""
        raise NotImplementedError

    def has_leader(self) -> bool:
        """Return whether a node leads. The store can't tell: it keeps the session of a last node that was killed."""
        raise NotImplementedError

    def store(self) -> JobStore:
        """Return the store whose jobs /scale counts."""
        raise NotImplementedError


def text_response(status: HTTPStatus, text: str) -> Answer:
    """Build a plain-text response."""
    return Answer(status, _TEXT, f"{text}\n".encode())
