"""Calls to etcd: each with a deadline, at whichever of the servers answers.

Of python3-etcd3 this uses only the messages.
"""

from __future__ import annotations

import logging
import secrets
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from etcd3 import etcdrpc  # type: ignore[import-untyped]  # the package has no types

from callboard.backends import logins
from callboard.core.errors import ClusterUnavailable, InvalidArgument

from .address import parse_address
from .channel import Channel
from .connection import CallFailed

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterator, Sequence

_LOG: Final = logging.getLogger(__name__)
RETRY_S: Final = 0.5
"""Seconds for which a failed server is skipped while there are others."""
_SHARES_MAX: Final = 3
_ELSEWHERE: Final = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL")
"""Statuses that are retried at another server. The outcome is unknown, so every call must be safe to repeat."""

_NO_VOTE: Final = "not supported for learner"
"""The error text of a non-voting member. Its status differs between etcd versions."""


class LeaseGone(ClusterUnavailable):
    """Raised when a lease is unknown to etcd or has expired."""


class AnswerTooLarge(ClusterUnavailable):
    """Raised when an answer is longer than `connection.ANSWER_MAX_BYTES`."""


class Login:
    """User, password, certificates, and the token that etcd gave; one for all clients of a cluster."""

    def __init__(self, url: str) -> None:
        """Parse the address and read its certificates, without requesting a token. Raises InvalidArgument."""
        self.address = parse_address(url)
        self._pems = self.address.pems()
        self._tls = self.address.tls_context() if self.address.tls else None
        self.token = ""
        self._login = logins.Login(url, _is_refusal, self._renewed)

    def _renewed(self, url: str) -> None:
        self.address = parse_address(url)

    @property
    def needed(self) -> bool:
        """Return True if calls need a token."""
        return bool(self.address.user)

    def tls_context(self) -> ssl.SSLContext:
        """Return the context for a new connection: of today's certificates, or of the last that could be used."""
        try:
            if (pems := self.address.pems()) != self._pems or self._tls is None:
                self._tls, self._pems = self.address.tls_context(), pems
        except InvalidArgument as error:  # they may be mid-rotation
            if self._tls is None:
                raise
            _LOG.warning("certificates can't be read again: %s", error.message)
        return self._tls

    def token_for(self, server: Channel, timeout_s: float) -> str:
        """Return the token, or "" if none is needed. A missing one is asked of this server. Raises CallFailed."""

        def authenticate() -> Any:
            request = etcdrpc.AuthenticateRequest(name=self.address.user, password=self.address.password)
            return server.call("Auth/Authenticate", request, etcdrpc.AuthenticateResponse, timeout_s)

        token = self.token
        if self.needed and not token:
            token = self.token = str(self._login.connect(authenticate).token)
        return token


class EtcdClient:
    """A channel to each server; safe between threads."""

    def __init__(self, login: Login, timeout_s: float) -> None:
        """Create the client without connecting.

        Args:
            login: The cluster's credentials.
            timeout_s: How long a call may take, at all servers together.
        """
        self.login = login
        self._timeout_s = timeout_s
        tls = login.tls_context if login.address.tls else None
        self._servers = [Channel(host, port, tls, timeout_s) for host, port in login.address.servers]
        self._skipped_until_s = dict.fromkeys(self._servers, 0.0)
        self._share_s = timeout_s / min(len(self._servers), _SHARES_MAX)
        self._turn = secrets.randbelow(len(self._servers))
        self._closed = False

    # Calls

    def txn(self, compare: list[Any], success: list[Any], failure: list[Any]) -> Any:
        """Run a transaction. Like every call here, it may have been applied even if it raises ClusterUnavailable."""
        request = etcdrpc.TxnRequest(compare=compare, success=success, failure=failure)
        return self._call("KV/Txn", request, etcdrpc.TxnResponse)

    def grant(self, ttl_s: int) -> tuple[int, float]:
        """Grant a lease, and return its id and TTL, which is no shorter than etcd's elections allow."""
        answer = self._call("Lease/LeaseGrant", etcdrpc.LeaseGrantRequest(TTL=ttl_s), etcdrpc.LeaseGrantResponse)
        if answer.TTL <= 0:
            raise self._unavailable("granted a lease that is over at once")
        return int(answer.ID), float(answer.TTL)

    def keep(self, lease: int) -> int:
        """Renew a lease. Return the Raft term of the etcd leader that did so, or 0 if the lease has expired."""
        request, kind = etcdrpc.LeaseKeepAliveRequest(ID=lease), etcdrpc.LeaseKeepAliveResponse

        def first_answer(server: Channel, timeout_s: float, token: str) -> Any:
            return server.stream("Lease/LeaseKeepAlive", [request], kind, timeout_s, token, _first)

        answer = self._retry(first_answer)
        return int(answer.header.raft_term) if answer is not None and answer.TTL > 0 else 0

    def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes its keys. Idempotent."""
        with suppress(LeaseGone):
            self._call("Lease/LeaseRevoke", etcdrpc.LeaseRevokeRequest(ID=lease), etcdrpc.LeaseRevokeResponse)

    def watch(self, requests: Sequence[Any], timeout_s: float, read: Callable[[Iterator[Any]], None]) -> None:
        """Give `read` a stream of events, which raises CallFailed after `timeout_s`, or when the client is closed."""
        server = self._pick()
        token = self.login.token_for(server, self._share_s)
        server.stream("Watch/Watch", requests, etcdrpc.WatchResponse, timeout_s, token, read)

    def failed(self) -> None:
        """Record a stream's failure. The next call prefers other servers, with a new token."""
        self._skip(self._servers[self._turn])
        self.login.token = ""

    def close(self) -> None:
        """Close all connections; calls under way fail. Idempotent."""
        self._closed = True
        for server in self._servers:
            server.close()

    def _call(self, method: str, request: Any, kind: Any) -> Any:
        return self._retry(lambda server, timeout_s, token: server.call(method, request, kind, timeout_s, token))

    def _retry(self, ask: Callable[[Channel, float, str], Any]) -> Any:
        end_s, problem = time.monotonic() + self._timeout_s, ""
        for _ in range(len(self._servers) + 1):  # once more: for a token, or a connection that had been idle for long
            left_s = min(end_s - time.monotonic(), self._share_s)
            if left_s <= 0.0:
                break
            server = self._pick()
            try:
                return ask(server, left_s, self.login.token_for(server, left_s))
            except CallFailed as error:
                problem = self._retryable_error(server, error)
        raise self._unavailable(f"does not answer: {problem}")

    def _skip(self, server: Channel) -> None:
        self._skipped_until_s[server] = time.monotonic() + RETRY_S

    def _pick(self) -> Channel:
        """Return the current server or, if it failed recently, the next one, preferring those that did not."""
        if self._closed:
            raise self._unavailable("was closed here; open the cluster again")
        turns = [(self._turn + n) % len(self._servers) for n in range(len(self._servers))]
        healthy = [turn for turn in turns if self._skipped_until_s[self._servers[turn]] <= time.monotonic()]
        self._turn = (healthy or turns[1:] or turns)[0]
        return self._servers[self._turn]

    def _retryable_error(self, server: Channel, error: CallFailed) -> str:
        """Describe an error that a retry may fix, and raise any other."""
        status, text = error.status, str(error)
        if self._closed:
            raise self._unavailable("was closed here; open the cluster again", error) from error
        if status in _ELSEWHERE or _NO_VOTE in text:
            self._skip(server)
            return text
        if status == "NOT_FOUND" and "lease" in text:
            raise LeaseGone(f"the lease on etcd at {self.login.address.shown} is over", cause=error) from error
        if status == "RESOURCE_EXHAUSTED" and "larger than max" in text:
            raise AnswerTooLarge(f"etcd at {self.login.address.shown} sent too large a reply", cause=error) from error
        if _is_refusal(error):
            raise self._unavailable("knows no such user and password", error) from error
        stale = status == "UNAUTHENTICATED" or ("auth" in text and status == "INVALID_ARGUMENT")
        if stale and self.login.needed:
            self.login.token = ""
            return text
        raise self._unavailable(f"refuses: {text}", error) from error

    def _unavailable(self, what: str, cause: Exception | None = None) -> ClusterUnavailable:
        return ClusterUnavailable(f"the cluster on {self.login.address.shown} {what}", cause=cause)


def _first(answers: Iterator[Any]) -> Any:
    return next(answers, None)


def _is_refusal(error: Exception) -> bool:
    return isinstance(error, CallFailed) and "authentication failed" in str(error)
