"""Requests to the first of several Consul agents that can be reached, each with a timeout."""

from __future__ import annotations

import json
import threading
import time
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from weakref import WeakSet

from consul.std import HTTPClient  # type: ignore[import-untyped] # neither library has types for it
from requests.adapters import HTTPAdapter
from requests.exceptions import ConnectionError as NotConnected
from requests.exceptions import ConnectTimeout, RequestException, Timeout
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.connectionpool import HTTPConnectionPool, HTTPSConnectionPool
from urllib3.exceptions import MaxRetryError, NewConnectionError

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.sockets import shut_down
from callboard.core.definitions.signatures import signature_of
from callboard.core.errors import ClusterUnavailable

from .address import parse_address

if TYPE_CHECKING:
    import socket
    from collections.abc import Sequence

    from requests import PreparedRequest, Response, Session

    from .address import ConsulAddress

OK: Final = 200
FORBIDDEN: Final = 403
NOT_FOUND: Final = 404
CONFLICT: Final = 409
SERVER_ERROR: Final = 500
_BUSY: Final = 429
_AWAY: Final = frozenset({502, 503, 504})
"""Statuses from a proxy or a stopping agent. A write may have been applied."""
_TEXT_MAX: Final = 200
_INDEX_MAX: Final = 1 << 63

Params = tuple[tuple[str, str | int], ...]
ANSWER_MAX_BYTES: Final = 16 << 20
_CHUNK_BYTES: Final = 1 << 16


class Answer(NamedTuple):
    """An agent's response.

    Attributes:
        status: The HTTP status.
        data: The decoded JSON, if any, or an error's text.
        cursor: The index with which a blocking query waits for the next change; 0 if there is none.
        endpoint: The number of the agent that responded.
    """

    status: int
    data: Any
    cursor: int
    endpoint: int

    def error_text(self) -> str:
        """Return the error text, truncated and printable."""
        text = self.data if isinstance(self.data, str) else json.dumps(self.data)
        return " ".join("".join(c if c.isprintable() else " " for c in text[:_TEXT_MAX]).split())


class ConsulClient:
    """Connections to the agents of an address. Safe for threads.

    A failed read is retried at the next agent. A write is retried only if it was certainly not sent.
    """

    def __init__(self, address: ConsulAddress, timeout_s: float, *, hold_s: float = 0.0, connections: int = 8) -> None:
        """Create the client without connecting.

        Args:
            address: The agents.
            timeout_s: The timeout for connecting and for each response.
            hold_s: The wait time of blocking queries, which extends the timeout.
            connections: The pool size per agent.
        """
        self.address = address
        self.timeout_s = timeout_s
        self._at = 0
        self._closed = False
        self._lock = threading.Lock()
        self._used = address.login.address
        self._headers = _headers(address)
        self._transports: list[Transport] = []
        self._clients = [
            self._client(host, port, timeout_s + hold_s * 17 / 16, connections) for host, port in address.endpoints
        ]

    def _client(self, host: str, port: int, timeout_s: float, connections: int) -> Any:
        """Create the HTTP client of either Consul library. This layer reads no environment variables."""
        known = signature_of(HTTPClient.__init__).parameters
        timeout = "connections_timeout" if "connections_timeout" in known else "timeout"
        cert, key = self.address.cert, self.address.key
        client: Any = HTTPClient(
            host,
            port,
            self.address.scheme,
            self.address.ca or True,
            ((cert, key) if key else cert) if cert else None,
            **{timeout: timeout_s},
        )
        transport = Transport(connections)
        transport.mount(client.session)
        self._transports.append(transport)
        return client

    def get(self, path: str, *params: tuple[str, str | int], endpoint: int | None = None) -> Answer:
        """Read; any agent will do unless one is named.

        Raises:
            ClusterUnavailable: None answers in time, or it refuses.
        """
        return self._ask("get", path, params, "", endpoint)

    def put(self, path: str, body: object = None, *, endpoint: int | None = None) -> Answer:
        """Send a write. Raises as `get` does, in which case its outcome is unknown."""
        return self._ask("put", path, (), "" if body is None else json.dumps(body), endpoint)

    def _ask(self, verb: str, path: str, params: Params, body: str, endpoint: int | None) -> Answer:
        begun_s = time.monotonic()
        first = self._at if endpoint is None else endpoint
        tries = len(self._clients) if endpoint is None else 1
        for turn in range(tries):
            at = (first + turn) % len(self._clients)
            more = turn < tries - 1 and time.monotonic() - begun_s < self.timeout_s
            try:
                answer = self._once(verb, path, params, body, at)
            except (RequestException, ValueError, RecursionError) as error:
                self._leave(at, endpoint)
                self._transports[at].close()  # idle connections may be dead too: each would cost a timeout
                if self._closed or not more or not (verb == "get" or _never_sent(error)):
                    raise self._error(error) from None  # its request would show the token to a debugger's log
                continue
            if answer.status != _BUSY and answer.status < SERVER_ERROR:
                return self._checked(answer)
            self._leave(at, endpoint)  # it has no leader, or too much to do; another may do better
            if not more or not (verb == "get" or answer.status == _BUSY):
                return self._checked(answer)
        raise self.unavailable("names no agent")  # not reached: an address names at least one

    def _once(self, verb: str, path: str, params: Params, body: str, at: int) -> Answer:
        if self._closed:
            raise ClusterUnavailable("this cluster backend was closed; open another")
        if self.address.dc:
            params = (*params, ("dc", self.address.dc))
        more = {"data": body} if verb == "put" else {}
        raw = getattr(self._clients[at], verb)(
            lambda response: response, f"/v1/{path}", params=list(params), headers=dict(self._headers), **more
        )
        text = str(raw.body)
        if raw.code == FORBIDDEN and self.address.login.has_newer(self._used):
            self._used = self.address.login.address
            self._headers = _headers(parse_address(self._used))
            return self._once(verb, path, params, body, at)
        if raw.code == FORBIDDEN:
            raise self.unavailable(
                f"the token may not do this: {verb.upper()} {path.partition('/')[0]}: "
                f"{Answer(raw.code, text, 0, at).error_text()}"
            )
        index = str(raw.headers.get("X-Consul-Index") or "0")
        number = int(index) if index.isascii() and index.isdecimal() else 0
        data: Any = text
        if raw.code in {OK, CONFLICT}:
            data = json.loads(text or "null")
        return Answer(raw.code, data, number if number < _INDEX_MAX else 0, at)

    def _checked(self, answer: Answer) -> Answer:
        """Return a response that callers can interpret, or raise for any other status."""
        if answer.status == _BUSY:
            raise self.unavailable("has too much to do: it limits requests (HTTP status 429)")
        if answer.status in _AWAY:
            raise self.unavailable(f"is unavailable behind a proxy, or stopping (HTTP status {answer.status})")
        if answer.status not in {OK, CONFLICT, NOT_FOUND, SERVER_ERROR}:
            raise self.unavailable(f"answers with HTTP status {answer.status}: {answer.error_text()}")
        return answer

    def _leave(self, at: int, endpoint: int | None) -> None:
        """Begin with the next agent from now on."""
        with self._lock:
            if endpoint is None and self._at == at:
                self._at = (at + 1) % len(self._clients)

    def unexpected(self, answer: Answer) -> ClusterUnavailable:
        """Return the error for an unexpected response, and switch to the next agent."""
        self._leave(answer.endpoint, None)
        return self.unavailable(f"answers with HTTP status {answer.status}: {answer.error_text()}")

    def unavailable(self, what: str) -> ClusterUnavailable:
        """Return an error that names the cluster's address."""
        return ClusterUnavailable(f"cluster on {self.address.shown}: {what}")

    def _error(self, error: Exception) -> ClusterUnavailable:
        if self._closed:
            return ClusterUnavailable("this cluster backend was closed; open another")
        if isinstance(error, Timeout):
            return self.unavailable(f"no answer within {self.timeout_s} s")
        reason: BaseException | None = error
        for _ in range(8):
            inner = reason and (getattr(reason, "reason", None) or reason.__cause__ or reason.__context__)
            if not isinstance(inner, BaseException):
                break
            reason = inner
        return self.unavailable(f"can't be reached: {str(reason)[:_TEXT_MAX]}")

    def close(self) -> None:
        """Cut every connection, also those that someone waits on. Idempotent."""
        self._closed = True
        for transport, client in zip(self._transports, self._clients, strict=True):
            transport.cut()
            client.session.close()


def _headers(address: ConsulAddress) -> dict[str, str]:
    return {"X-Consul-Token": address.token} if address.token else {}


def _never_sent(error: Exception) -> bool:
    """Return True if the agent can't have seen the request."""
    if isinstance(error, ConnectTimeout):
        return True
    inner = error.args[0] if isinstance(error, NotConnected) and error.args else None
    return isinstance(inner, MaxRetryError) and isinstance(inner.reason, NewConnectionError)


def rows(answer: Answer, client: ConsulClient, most: int) -> Sequence[dict[str, Any]]:
    """Return the objects in a list response, or none for a 404.

    Raises:
        ClusterUnavailable: The answer is something else.
    """
    if answer.status == NOT_FOUND:
        return ()
    if answer.status != OK or not isinstance(answer.data, list):
        raise client.unexpected(answer)
    return [row for row in answer.data[:most] if isinstance(row, dict)]


# The HTTP transport to an agent: size-limited responses, no redirects, and connections that can be aborted.


class Transport(HTTPAdapter):
    """The adapter for one agent's session. It never retries, as only the caller knows whether that is safe."""

    def __init__(self, connections: int) -> None:
        """Create the adapter with a pool of `connections`, without connecting."""
        self._sockets: WeakSet[socket.socket] = WeakSet()
        self._lock = threading.Lock()
        self._closed = False
        self._connections = connections
        self._parents: list[Any] = []
        super().__init__(pool_connections=1, pool_maxsize=connections, max_retries=0)
        renew_in_children(self)

    def after_fork(self) -> None:
        """Use a new pool in a forked child. On a shared connection, each process could get the other's response."""
        self._lock = threading.Lock()
        self._sockets = WeakSet()
        self._parents.append(self.poolmanager)  # its finalizer would need locks that the fork may have left held
        self.init_poolmanager(1, self._connections)

    def mount(self, session: Session) -> None:
        """Install this adapter in a session, and ignore the environment's proxy settings."""
        session.trust_env = False
        session.max_redirects = 0  # a redirect would carry the token to wherever it says
        session.mount("http://", self)
        session.mount("https://", self)

    def init_poolmanager(self, *arguments: Any, **options: Any) -> None:
        """Create the pool manager, with connections that register their sockets."""
        super().init_poolmanager(*arguments, **options)
        track = self._track

        class Plain(HTTPConnection):
            def connect(self) -> None:
                super().connect()
                track(self.sock)

        class Tls(HTTPSConnection):
            def connect(self) -> None:
                super().connect()
                track(self.sock)

        class PlainPool(HTTPConnectionPool):
            ConnectionCls = Plain  # pyright: ignore[reportAssignmentType] # a nested class to it, mypy agrees

        class TlsPool(HTTPSConnectionPool):
            ConnectionCls = Tls  # pyright: ignore[reportAssignmentType] # as above

        pools: Any = self.poolmanager  # typed by the two classes that it has at first
        pools.pool_classes_by_scheme = {"http": PlainPool, "https": TlsPool}

    def _track(self, sock: socket.socket | None) -> None:
        with self._lock:
            if sock is not None:
                self._sockets.add(sock)
            if not self._closed:
                return
        self.cut()

    def send(self, request: PreparedRequest, *arguments: Any, **options: Any) -> Response:
        """Send, and read an answer within the limit.

        Raises:
            requests.RequestException: There is none, or it is too long.
        """
        notice_fork()
        if self._closed:
            raise NotConnected("closed", request=request)
        response = super().send(request, *arguments, **{**options, "stream": True})
        body = bytearray()
        for chunk in response.iter_content(_CHUNK_BYTES):
            body += chunk
            if len(body) > ANSWER_MAX_BYTES:
                response.close()
                raise RequestException(f"an answer of more than {ANSWER_MAX_BYTES:,} bytes", request=request)
        vars(response)["_content"] = bytes(body)  # what Response.content would have read without a limit
        return response

    def cut(self) -> None:
        """End every connection, also those that someone waits on; it gets an error at once. None is opened again."""
        notice_fork()
        with self._lock:
            self._closed = True
            sockets = list(self._sockets)
        for sock in sockets:
            shut_down(sock)
