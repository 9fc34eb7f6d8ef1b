"""Calls to etcd: each with a deadline, at whichever of the servers answers.

Of python3-etcd3 this uses the endpoints and the messages. Its client shares stubs between threads and forgets them when
one call fails, asks for a token once in its life, and its watcher ends with a NameError.
"""

from __future__ import annotations

import logging
import secrets
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import etcd3  # type: ignore[import-untyped]  # the package has no types
import grpc  # type: ignore[import-untyped]  # as above
from etcd3 import etcdrpc  # pyright: ignore[reportMissingTypeStubs]  # as above

from callboard.backends import logins
from callboard.core.errors import ClusterUnavailable, InvalidArgument
from callboard.core.text.printable import printable

from .address import parse_address

if TYPE_CHECKING:
    from collections.abc import Iterator

_LOG: Final = logging.getLogger(__name__)
RETRY_S: Final = 0.5
"""Seconds for which a failed server is skipped while there are others. The package's default is five minutes."""
ANSWER_MAX_BYTES: Final = 32 << 20
_SHARES_MAX: Final = 3
_DETAILS_MAX: Final = 200
_ELSEWHERE: Final = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.INTERNAL)
"""Codes that are retried at another server. The outcome is unknown, so every call must be safe to repeat."""

_NO_VOTE: Final = "not supported for learner"
"""The error text of a non-voting member. Its code differs between etcd versions."""


class LeaseGone(ClusterUnavailable):
    """Raised when a lease is unknown to etcd or has expired."""


class AnswerTooLarge(ClusterUnavailable):
    """Raised when an answer is longer than ANSWER_MAX_BYTES."""


class Login:
    """User, password, and the token that etcd gave for them; one for all clients of a cluster."""

    def __init__(self, url: str) -> None:
        """Parse the address, without requesting a token. Raises InvalidArgument."""
        self.address = parse_address(url)
        self.token = ""
        self._login = logins.Login(url, _is_refusal, self._renewed)

    def _renewed(self, url: str) -> None:
        self.address = parse_address(url)

    @property
    def needed(self) -> bool:
        """Return True if calls need a token."""
        return bool(self.address.user)

    def ask(self, server: Server, timeout_s: float) -> None:
        """Get an authentication token from this server. Raises grpc.RpcError."""

        def authenticate() -> Any:
            request = etcdrpc.AuthenticateRequest(name=self.address.user, password=self.address.password)
            return server.auth.Authenticate(request, timeout=timeout_s)

        self.token = str(self._login.connect(authenticate).token)


class Server:
    """A client's own connection to one etcd server."""

    def __init__(self, host: str, port: int, credentials: Any, timeout_s: float) -> None:
        options: Any = (
            ("grpc.use_local_subchannel_pool", 1),  # else all clients of the process would share one connection
            ("grpc.max_receive_message_length", ANSWER_MAX_BYTES),
            ("grpc.initial_reconnect_backoff_ms", 100),
            ("grpc.min_reconnect_backoff_ms", int(timeout_s * 1_000)),  # also how long connecting may take
            ("grpc.max_reconnect_backoff_ms", 500),
            ("grpc.keepalive_time_ms", 10_000),  # etcd allows one in 5 s
            ("grpc.keepalive_timeout_ms", int(timeout_s * 1_000)),
            ("grpc.enable_http_proxy", 0),
        )
        self.endpoint = etcd3.Endpoint(
            host, port, secure=credentials is not None, creds=credentials, time_retry=RETRY_S, opts=options
        )
        channel = self.endpoint.channel
        self.kv = etcdrpc.KVStub(channel)
        self.lease = etcdrpc.LeaseStub(channel)
        self.watch = etcdrpc.WatchStub(channel)
        self.auth = etcdrpc.AuthStub(channel)


class EtcdClient:
    """A connection to each server, opened when it is needed; safe between threads."""

    def __init__(self, login: Login, timeout_s: float) -> None:
        """Create the client without connecting.

        Args:
            login: The cluster's credentials.
            timeout_s: How long a call may take, at all servers together.

        Raises:
            InvalidArgument: A certificate's file can't be read.
        """
        self.login = login
        self._timeout_s = timeout_s
        self._pems = login.address.pems()
        self._servers = self._connected()
        self._share_s = timeout_s / min(len(self._servers), _SHARES_MAX)
        self._turn = secrets.randbelow(len(self._servers))
        self._closed = False

    def _connected(self) -> list[Server]:
        """Create a channel to each server, with the certificates that were read last."""
        address = self.login.address
        credentials = grpc.ssl_channel_credentials(*self._pems) if address.tls else None
        return [Server(host, port, credentials, self._timeout_s) for host, port in address.servers]

    def _read_certificates(self) -> None:
        """Reconnect if the certificates have changed, as a gRPC channel keeps its initial ones.

        The old ones close when the last call on them is over.
        """
        try:
            pems = self.login.address.pems()
        except InvalidArgument as error:  # they may be mid-rotation; the next failure rereads them
            _LOG.warning("certificates can't be read again: %s", error.message)
            return
        if pems != self._pems and not self._closed:
            self._pems = pems
            self._servers = self._connected()
            _LOG.info("the certificates for %s have changed, and were read again", self.login.address.shown)

    # Calls

    def txn(self, compare: list[Any], success: list[Any], failure: list[Any]) -> Any:
        """Run a transaction. Like every call here, it may have been applied even if it raises ClusterUnavailable."""
        request = etcdrpc.TxnRequest(compare=compare, success=success, failure=failure)
        return self._call(lambda server, **how: server.kv.Txn(request, **how))

    def grant(self, ttl_s: int) -> tuple[int, float]:
        """Grant a lease, and return its id and TTL, which is no shorter than etcd's elections allow."""
        request = etcdrpc.LeaseGrantRequest(TTL=ttl_s)
        answer = self._call(lambda server, **how: server.lease.LeaseGrant(request, **how))
        if answer.TTL <= 0:
            raise self._unavailable("granted a lease that is over at once")
        return int(answer.ID), float(answer.TTL)

    def keep(self, lease: int) -> int:
        """Renew a lease. Return the Raft term of the etcd leader that did so, or 0 if the lease has expired."""
        request = etcdrpc.LeaseKeepAliveRequest(ID=lease)
        answer = self._call(lambda server, **how: _first_of(server.lease.LeaseKeepAlive, request, how))
        return int(answer.header.raft_term) if answer is not None and answer.TTL > 0 else 0

    def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes its keys. Idempotent."""
        request = etcdrpc.LeaseRevokeRequest(ID=lease)
        with suppress(LeaseGone):
            self._call(lambda server, **how: server.lease.LeaseRevoke(request, **how))

    def watch(self, requests: Iterator[Any], timeout_s: float) -> Any:
        """Open a stream of events that ends after `timeout_s`, or on cancel()."""
        server = self._pick()
        return server.watch.Watch(requests, timeout=timeout_s, metadata=self._metadata(server, self._share_s))

    def failed(self, error: Any) -> str:
        """Record and describe a stream's failure. The next call prefers other servers, with a new token."""
        self._servers[self._turn].endpoint.fail()
        self._read_certificates()
        self.login.token = ""
        return _describe(error)

    def close(self) -> None:
        """Close all connections; calls under way fail. Idempotent."""
        self._closed = True
        for server in self._servers:
            server.endpoint.close()

    def _call(self, ask: Any) -> Any:
        end_s, problem = time.monotonic() + self._timeout_s, ""
        for _ in range(len(self._servers) + 1):  # once more: for a token, or a connection that had been idle for long
            left_s = min(end_s - time.monotonic(), self._share_s)
            if left_s <= 0.0:
                break
            server = self._pick()
            try:
                return ask(server, timeout=left_s, metadata=self._metadata(server, left_s))
            except grpc.RpcError as error:
                problem = self._retryable_error(server, error)
            except ValueError as error:  # what grpc says of a closed channel
                raise self._unavailable("was closed here; open the cluster again", error) from error
        raise self._unavailable(f"does not answer: {problem}")

    def _metadata(self, server: Server, timeout_s: float) -> tuple[tuple[str, str], ...]:
        if not self.login.needed:
            return ()
        if not self.login.token:
            self.login.ask(server, timeout_s)
        return (("token", self.login.token),)

    def _pick(self) -> Server:
        """Return the current server or, if it failed recently, the next one, preferring those that did not."""
        if self._closed:
            raise self._unavailable("was closed here; open the cluster again")
        turns = [(self._turn + n) % len(self._servers) for n in range(len(self._servers))]
        healthy = [turn for turn in turns if not self._servers[turn].endpoint.is_failed()]
        self._turn = (healthy or turns[1:] or turns)[0]
        return self._servers[self._turn]

    def _retryable_error(self, server: Server, error: Any) -> str:
        """Describe an error that a retry may fix, and raise any other."""
        code, text = error.code(), _describe(error)
        if self._closed:
            raise self._unavailable("was closed here; open the cluster again", error) from error
        if code in _ELSEWHERE or _NO_VOTE in text:
            server.endpoint.fail()
            self._read_certificates()
            return text
        if code is grpc.StatusCode.NOT_FOUND and "lease" in text:
            raise LeaseGone(f"the lease on etcd at {self.login.address.shown} is over", cause=error) from error
        if code is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in text:
            raise AnswerTooLarge(f"etcd at {self.login.address.shown} sent too large a reply", cause=error) from error
        if "authentication failed" in text:
            raise self._unavailable("knows no such user and password", error) from error
        stale = code is grpc.StatusCode.UNAUTHENTICATED or ("auth" in text and code is grpc.StatusCode.INVALID_ARGUMENT)
        if stale and self.login.needed:
            self.login.token = ""
            return text
        raise self._unavailable(f"refuses: {text}", error) from error

    def _unavailable(self, what: str, cause: Exception | None = None) -> ClusterUnavailable:
        return ClusterUnavailable(f"the cluster on {self.login.address.shown} {what}", cause=cause)


def _is_refusal(error: Exception) -> bool:
    return isinstance(error, grpc.RpcError) and "authentication failed" in _describe(error)


def _first_of(call: Any, request: Any, how: dict[str, Any]) -> Any:
    """Return a stream's first response to a request, or None.

    The request side stays open until then, because etcd's grpc-proxy treats closing it as a cancellation.
    """
    answered = threading.Event()

    def requests() -> Iterator[Any]:
        yield request
        answered.wait(how["timeout"])

    stream = call(requests(), **how)
    try:
        return next(stream, None)
    finally:
        answered.set()
        stream.cancel()


def _describe(error: Any) -> str:
    """Format a gRPC error as one line, with the server's text truncated and made printable."""
    code = getattr(error.code(), "name", "unknown")
    return f"{code} {printable(error.details() or '')[:_DETAILS_MAX]}".strip()
