"""One ZooKeeper session: kazoo's client, with per-call deadlines and the state that kazoo hides.

kazoo does not expose the timeout that the server granted. It also queues requests while disconnected and sends them on
reconnection, however late, so no request is made on a disconnected session.
"""

from __future__ import annotations

import logging
import math
import os
import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from kazoo.client import KazooClient  # type: ignore[import-untyped]  # kazoo has no types
from kazoo.exceptions import (  # type: ignore[import-untyped]  # as above
    AuthFailedError,
    InvalidACLError,
    KazooException,
    NoAuthError,
    SessionClosedRequireSaslError,
    SessionExpiredError,
)
from kazoo.handlers.threading import SequentialThreadingHandler  # type: ignore[import-untyped]  # as above
from kazoo.protocol.connection import ConnectionHandler  # type: ignore[import-untyped]  # as above
from kazoo.protocol.states import KazooState  # type: ignore[import-untyped]  # as above
from kazoo.security import CREATOR_ALL_ACL  # type: ignore[import-untyped]  # as above

from callboard.backends.clock import SystemClock
from callboard.core.errors import ClusterUnavailable

from .address import parse_address
from .requests import ANSWERS, sync

if TYPE_CHECKING:
    from collections.abc import Callable

    from .address import ZookeeperAddress
    from .requests import Request

SESSION_MIN_S: Final = 1.0
"""kazoo pings up to 0.4 s late: a shorter session would end while its holder lives."""
_RETRY: Final = {"max_tries": -1, "delay": 0.05, "backoff": 2, "max_jitter": 0.4, "max_delay": 1.0}
_WATCH_XID: Final = -1
_SILENT_SHARE: Final = 0.7
"""The fraction of its timeout for which a session may safely be silent: see docs/internals/cluster.md."""
_DOUBT_SHARE: Final = 0.5
_REFUSED_MAX_S: Final = 2.0
"""How long a client insists on a server that has all the transactions that it has seen."""
_LOG: Final = logging.getLogger(__name__)
_clock = SystemClock()


class SessionOver(ClusterUnavailable):
    """Raised when the session is over, and with it what it held."""


class Refused(ClusterUnavailable):
    """Raised when the server is reachable but denies access."""


class _Reasons(logging.Logger):
    """A logger that only keeps kazoo's last warning for our errors. kazoo would flood, and log passwords at DEBUG."""

    def __init__(self) -> None:
        super().__init__("kazoo of callboard", logging.WARNING)
        self.last = "no answer"

    def handle(self, record: logging.LogRecord) -> None:
        """Remember the latest warning."""
        self.last = record.getMessage()[:200]


class _Connection(ConnectionHandler):  # type: ignore[misc]  # kazoo has no types
    """A connection that exposes the granted timeout, and when the session was last silent for dangerously long."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.granted_s = 0.0
        self.contact_s = 0.0
        """The time, by the boot clock, at which the last answered request was sent."""
        self.doubted_s = -math.inf
        self._sent: deque[float] = deque()
        self._connecting_since_s = math.inf

    @property
    def alive(self) -> bool:
        """True if its thread runs. kazoo's exits permanently on a protocol error or a refused login."""
        return self._connection_routine is not None and self._connection_routine.is_alive()

    def _connect(self, host: str, hostip: str, port: int) -> tuple[float, float]:
        self._sent.clear()
        asked_s = _clock.boot_s()
        self._connecting_since_s = min(self._connecting_since_s, asked_s)
        if asked_s - self._connecting_since_s > _REFUSED_MAX_S:
            # A server drops a client that has seen a later transaction than its own, so one that has lost its data
            # would never be reached. The session is kept, and a server that is merely behind catches up at `sync`.
            self.client.last_zxid = 0
        read_ms, connect_ms = super()._connect(host, hostip, port)
        self._connecting_since_s = math.inf
        self.granted_s = read_ms * 1.5 / 1000  # kazoo keeps two thirds of it only
        self._sent.clear()
        self.contact_s, self.doubted_s = asked_s, -math.inf  # the ensemble's leader has just accepted the session
        return read_ms, connect_ms

    def _authenticate_with_sasl(self, host: str, timeout: float) -> None:
        try:
            super()._authenticate_with_sasl(host, timeout)
        except SessionClosedRequireSaslError as error:  # a wrong password's; it would end kazoo's thread
            raise AuthFailedError(str(error)) from error

    def _invoke(self, timeout: float, request: Any, xid: int | None = None) -> Any:
        """Send a handshake request with our own timeout, as a starting server may accept it and never reply.

        kazoo would wait for the whole session timeout, and so lose the session.
        """
        return super()._invoke(min(timeout, self.handler.connect_s), request, xid)

    def _submit(self, request: Any, timeout: float, xid: int | None = None) -> None:
        self._sent.append(_clock.boot_s())
        super()._submit(request, timeout, xid)

    def _read_header(self, timeout: float) -> Any:
        found = super()._read_header(timeout)
        if found[0].xid != _WATCH_XID and self._sent:
            now_s = _clock.boot_s()
            if now_s - self.contact_s > self.granted_s * _SILENT_SHARE:
                self.doubted_s = now_s
            self.contact_s = self._sent.popleft()  # the send time: the response may have been buffered for long
        return found


class _Handler(SequentialThreadingHandler):  # type: ignore[misc]  # kazoo has no types
    """A handler that gives up on an unresponsive server early enough to try the next."""

    def __init__(self, connect_s: float) -> None:
        super().__init__()
        self.connect_s = connect_s

    def create_connection(self, *arguments: Any, **options: Any) -> Any:
        """Connect, within our own time instead of the session's."""
        options["timeout"] = min(options.get("timeout") or self.connect_s, self.connect_s)
        return super().create_connection(*arguments, **options)


class Session:
    """A session with one ensemble; after its end kazoo begins another with the same client, with another id."""

    def __init__(
        self, address: ZookeeperAddress, asked_s: float, timeout_s: float, changed: Callable[[], None] | None = None
    ) -> None:
        """Create the session without connecting.

        Args:
            address: The ensemble.
            asked_s: The requested session timeout. The server may grant another; see `granted_s`.
            timeout_s: The timeout for connecting and for each call.
            changed: A non-blocking callback for when the connection is made or lost.
        """
        self._address = address
        self._asked_s = max(asked_s, SESSION_MIN_S)
        self._timeout_s = timeout_s
        self._changed = changed or (lambda: None)
        self._connected = threading.Event()
        self._starting = threading.Lock()
        self._pid = os.getpid()
        self._closed = False
        self.over = False
        """True once a session of this client has ended."""
        self._client: Any = None
        self._reasons = _Reasons()

    @property
    def id(self) -> int:
        """The session's number; 0 while it is not connected."""
        found = self._client.client_id if self._client is not None else None
        return (found[0] or 0) if found else 0

    @property
    def granted_s(self) -> float:
        """The session's timeout, as the server granted it; known after the first answer."""
        return float(self._client._connection.granted_s)  # noqa: SLF001 - our own handler's

    def start(self) -> None:
        """Connect, and complete one round trip.

        Raises:
            ClusterUnavailable: That takes too long.
        """
        self.ask(sync("/"))

    def ask(self, *requests: Request) -> list[Any]:
        """Send requests in order, and return their replies. Errors about znodes are returned, not raised.

        Raises:
            SessionOver: The session has ended.
            Refused: The server refuses what was asked.
            ClusterUnavailable: There is no answer in time: what was asked may have been done, or may be
                done soon.
        """
        ends_s = time.monotonic() + self._timeout_s
        client = self._ready(ends_s)
        try:
            sent = [request(client) for request in requests]
            return [_checked(self._answer(one, ends_s)) for one in sent]
        except SessionExpiredError as error:
            raise SessionOver(f"the session with {self._address.shown} is over", cause=error) from error
        except SessionClosedRequireSaslError as error:
            raise Refused(
                f"{self._address.shown} wants users to log in by SASL: add ?auth=sasl to the address, with "
                "user and password",
                cause=error,
            ) from error
        except (NoAuthError, InvalidACLError, AuthFailedError) as error:
            raise Refused(
                f"{self._address.shown} refuses: check user, password and the rights of the nodes there "
                f"({type(error).__name__})",
                cause=error,
            ) from error
        except (KazooException, client.handler.timeout_exception) as error:
            raise self._unreachable(type(error).__name__) from error

    def vouch(self) -> None:
        """Check that the server's last reply can be trusted for the session's timeout.

        Raises:
            ClusterUnavailable: It may be about to end the session.
        """
        doubted_s = self._client._connection.doubted_s  # noqa: SLF001 - our own handler's
        if _clock.boot_s() - doubted_s < self.granted_s * _DOUBT_SHARE:
            raise ClusterUnavailable(
                "the session was silent for so long that ZooKeeper may be about to end it; the next tries will tell"
            )

    def send(self, request: Request, done: Callable[[Any], None]) -> None:
        """Send, and do not wait: `done` is called with kazoo's result, from a thread of kazoo's; it must not block."""
        if self._client is not None:
            request(self._client).rawlink(done)

    def close(self) -> None:
        """End the session, and with it what it holds. Idempotent. Takes up to the session's timeout."""
        with self._starting:
            self._closed = True
            client = self._client
        self._connected.set()
        if client is not None:
            _end(client)

    def _answer(self, result: Any, ends_s: float) -> Any:
        try:
            return result.get(timeout=max(0.001, ends_s - time.monotonic()))
        except ANSWERS as error:
            return error

    def _ready(self, ends_s: float) -> Any:
        """Return kazoo's client once it is connected."""
        if self._pid != os.getpid():
            raise SessionOver("this cluster backend was opened before a fork, its threads stayed there; open another")
        with self._starting:
            if self._closed:
                raise SessionOver("this cluster backend was closed; open another")
            if self._client is None or not self._client._connection.alive:  # noqa: SLF001 - our own handler's
                self._begin()
            client = self._client
        if not self._connected.wait(max(0.0, ends_s - time.monotonic())):
            raise self._unreachable(self._reasons.last)
        if self._closed:
            raise SessionOver("this cluster backend was closed; open another")
        return client

    def _begin(self) -> None:
        if self._client is not None:  # its thread has died of what a server sent
            threading.Thread(target=_end, args=(self._client,), name="callboard-zookeeper-end", daemon=True).start()
        address = self._address
        # with digest auth, a new login could not use the old one's znodes
        if address.sasl and address.filed.has_newer(address.filed.address):
            address = self._address = parse_address(address.filed.address)
        handler = _Handler(self._timeout_s / (address.hosts.count(",") + 1))
        client: Any = KazooClient(
            address.hosts,
            timeout=self._asked_s,
            handler=handler,
            connection_retry=_RETRY,
            logger=self._reasons,
            default_acl=CREATOR_ALL_ACL if address.login else None,
            auth_data=[("digest", address.login)] if address.login and not address.sasl else None,
            use_ssl=address.tls,
            ca=address.files.get("ca"),
            certfile=address.files.get("cert"),
            keyfile=address.files.get("key"),
            verify_certs=True,
            check_hostname=address.tls,
        )
        client._connection = _Connection(  # noqa: SLF001 - kazoo has no other way to learn what was granted
            client,
            client._connection.retry_sleeper,  # noqa: SLF001 - as above
            logger=self._reasons,
            sasl_options=_sasl(address.login) if address.sasl else None,
        )
        client.add_listener(self._state_changed)
        client.start_async()
        self._client = client

    def _state_changed(self, state: str) -> None:
        """Track the connection's state. This runs in kazoo's thread, and must not block."""
        if state == KazooState.CONNECTED:
            self._connected.set()
        else:
            self.over = self.over or state == KazooState.LOST
            if not self._closed:
                self._connected.clear()
        self._changed()

    def _unreachable(self, reason: str) -> ClusterUnavailable:
        if self._address.sasl and "Timeout" in reason:  # a server without SASL never answers to it
            reason += "; does the server know its users by SASL?"
        return ClusterUnavailable(f"the cluster on {self._address.shown} can't be reached: {reason}")


def _sasl(login: str) -> dict[str, str]:
    user, _, password = login.partition(":")
    return {"mechanism": "DIGEST-MD5", "username": user, "password": password}


def _checked(answer: Any) -> Any:
    """Raise any error in a transaction's results that is not about znodes, such as denied access."""
    if isinstance(answer, list):
        for one in answer:
            if isinstance(one, KazooException) and not isinstance(one, ANSWERS):
                raise one
    return answer


def _end(client: Any) -> None:
    try:
        client.stop()
        client.close()
    except Exception as error:  # noqa: BLE001 - kazoo raises of many kinds when its thread hangs; the server ends it then
        _LOG.debug("a session did not end cleanly: %s", error)
