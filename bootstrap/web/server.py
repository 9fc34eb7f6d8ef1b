"""A web server in its own thread, for `callboard web` and for nodes."""

from __future__ import annotations

import socket
import threading
from typing import TYPE_CHECKING, Final

import uvicorn

from callboard.core.errors import InvalidArgument, Unavailable

if TYPE_CHECKING:
    from starlette.types import ASGIApp

PORT_MAX: Final = 65_535
STOP_S: Final = 5.0


def address_of(text: str) -> tuple[str, int]:
    """Split an address such as `127.0.0.1:8400` or `[::1]:8400` into host and port. Raises InvalidArgument."""
    host, colon, port = text.rpartition(":")
    if not colon or not host or not port.isdecimal() or int(port) > PORT_MAX or (":" in host) != (host[:1] == "["):
        raise InvalidArgument(f"an address to listen on is HOST:PORT, such as 127.0.0.1:8400, not {text[:100]!r}")
    return host.strip("[]"), int(port)


class WebServer:
    """A server for one ASGI application. Call `start`, then `stop`."""

    def __init__(self, app: ASGIApp, address: str) -> None:
        """Bind the address. Raises InvalidArgument, or Unavailable if binding fails."""
        host, port = address_of(address)
        try:
            family = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0][0]
            self._socket = socket.create_server((host, port), family=family)
        except OSError as error:
            raise Unavailable(f"{address} can't be listened on: {error.strerror or error}", cause=error) from error
        # asyncio sets this only on sockets that it makes. Without it, each response's body waits 40 ms for an ACK.
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.host, self.port = host, int(self._socket.getsockname()[1])
        config = uvicorn.Config(
            app,
            lifespan="off",
            log_level="warning",
            access_log=False,
            server_header=False,
            proxy_headers=False,
            timeout_graceful_shutdown=1,
            log_config=None,
        )  # its own handlers would write plain lines among a node's JSON
        self._server = uvicorn.Server(config)
        self._thread = threading.Thread(
            target=self._server.run, args=([self._socket],), name="callboard-web", daemon=True
        )

    @property
    def url(self) -> str:
        """The server's URL."""
        return f"http://{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}/"

    def start(self) -> None:
        """Start serving. Signals are left to the main thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop serving. This is idempotent."""
        self._server.should_exit = True
        if self._thread.is_alive():
            self._thread.join(STOP_S)
        self._socket.close()
