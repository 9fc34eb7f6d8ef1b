"""Leases: each is a Consul session that lives while the TTL check of its own service passes.

A plain session lasts at least 10 s, and up to twice its TTL. The check instead runs on the clock of the agent that
registered it, which ends it and the lease at the TTL and reports that to Consul's servers at once.
"""

from __future__ import annotations

import logging
import secrets
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import ClusterUnavailable

from .client import NOT_FOUND, OK, SERVER_ERROR

if TYPE_CHECKING:
    from callboard.core.ports import Clock

    from .client import ConsulClient

REMOVED_AFTER: Final = "1m"
"""The time after which Consul removes a critical service. It is Consul's minimum, and is checked every 30 s."""
BALANCED: Final = (
    "is a load balancer before several agents? A lease belongs to one agent: name that one, as in "
    "consul://127.0.0.1:8500"
)
AGAIN_S: Final = 0.005
_UNKNOWN_CHECK: Final = ("does not have associated TTL", "Unknown check")
"""Error texts for an unknown check. Consul 1.8 sends status 500, later versions 404."""
_LOG: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Lease:
    """One lease.

    Attributes:
        handle: A random name for the lease and its service.
        session: The Consul session that holds the key.
        endpoint: The index of the agent that runs its TTL check.
    """

    handle: str
    session: str
    endpoint: int


class Leases:
    """The creation, renewal and ending of one installation's leases."""

    def __init__(self, client: ConsulClient, renewals: ConsulClient) -> None:
        """Use `client` to create leases, and `renewals` to renew and end them."""
        self._client = client
        self._renewals = renewals
        self._name = f"{client.address.name}-lease"
        self._closed = threading.Event()

    def make(self, ttl_s: float) -> Lease:
        """Create a lease that lasts `ttl_s` from now.

        Raises:
            ClusterUnavailable: The lease could not be created. Any leftovers expire.
        """
        handle = secrets.token_hex(16)
        endpoint = register(self._client, self._service(handle), self._name, ttl_s)
        try:
            # A check that has passed once keeps its status when the agent restarts; otherwise it starts as critical.
            if not pass_check(self._client, self._service(handle), endpoint):
                raise self._client.unavailable(f"forgot a check that it had just registered: {BALANCED}")
            return Lease(handle, self._session(handle, ttl_s, endpoint), endpoint)
        except ClusterUnavailable:
            self._deregister(handle, endpoint)
            raise

    def _session(self, handle: str, ttl_s: float, endpoint: int) -> str:
        """Create a session for the check, retrying until the agent has synced the check to Consul's servers."""
        check = f"service:{self._service(handle)}"
        body = {
            "Name": self._name,
            "LockDelay": "0s",
            "Behavior": "delete",
            "NodeChecks": ["serfHealth"],
            "ServiceChecks": [{"ID": check}],
        }
        end_s = time.monotonic() + min(ttl_s, self._client.timeout_s)
        while True:
            answer = self._client.put("session/create", body, endpoint=endpoint)
            match answer.data:
                case {"ID": str(session)} if answer.status == OK:
                    return session
                case _ if answer.status == SERVER_ERROR and check in answer.error_text() and time.monotonic() < end_s:
                    self._closed.wait(AGAIN_S)  # there is no event to wait for
                case _:
                    raise self._client.unexpected(answer)

    def keep(self, lease: Lease, ttl_s: float, *, changed: bool) -> bool:
        """Renew a lease. Return False if its agent no longer knows it.

        Args:
            lease: The lease.
            ttl_s: Its TTL from now on.
            changed: The TTL differs from the previous one.
        """
        if changed:
            register(self._renewals, self._service(lease.handle), self._name, ttl_s, endpoint=lease.endpoint)
        known = pass_check(self._renewals, self._service(lease.handle), lease.endpoint)
        if not known:
            _LOG.warning(
                "cluster on %s: knows nothing of a lease that was made there: it was over, or %s",
                self._client.address.shown,
                BALANCED,
            )
        return known

    def end(self, session: str, handle: str, endpoint: int | None = None) -> None:
        """End a lease now, releasing the keys that its session holds.

        Raises:
            ClusterUnavailable: The outcome is unknown. The lease then expires with its ttl.
        """
        answer = self._renewals.put(f"session/destroy/{session}")
        self._deregister(handle, endpoint)
        if answer.status != OK:
            raise self._client.unexpected(answer)

    def drop(self, session: str, handle: str, endpoint: int | None = None) -> None:
        """Try to end a lease. On failure it expires with its ttl."""
        try:
            self.end(session, handle, endpoint)
        except ClusterUnavailable as error:
            _LOG.info("a lease could not be ended, it ends with its ttl: %s", error)

    def _deregister(self, handle: str, endpoint: int | None) -> None:
        with suppress(ClusterUnavailable):  # then Consul removes it by itself
            deregister(self._renewals, self._service(handle), endpoint)

    def _service(self, handle: str) -> str:
        return f"{self._name}-{handle}"

    def close(self) -> None:
        """Interrupt all waits."""
        self._closed.set()


def register(
    client: ConsulClient,
    service: str,
    name: str,
    ttl_s: float,
    *,
    meta: dict[str, str] | None = None,
    endpoint: int | None = None,
) -> int:
    """Register or update a service with a passing TTL check, and return its agent's number.

    Raises:
        ClusterUnavailable: It refuses, or does not answer.
    """
    check = {
        "TTL": f"{max(1, round(ttl_s * 1000))}ms",
        "Status": "passing",
        "DeregisterCriticalServiceAfter": REMOVED_AFTER,
    }
    body = {"ID": service, "Name": name, "Meta": meta or {}, "Check": check}
    answer = client.put("agent/service/register", body, endpoint=endpoint)
    if answer.status != OK:
        raise client.unexpected(answer)
    return answer.endpoint


def pass_check(client: ConsulClient, service: str, endpoint: int) -> bool:
    """Pass a service's check; False when the agent knows none.

    Raises:
        ClusterUnavailable: The agent does not answer.
    """
    answer = client.put(f"agent/check/pass/service:{service}", endpoint=endpoint)
    if answer.status == OK:
        return True
    if answer.status == NOT_FOUND or any(words in answer.error_text() for words in _UNKNOWN_CHECK):
        return False
    raise client.unexpected(answer)


def deregister(client: ConsulClient, service: str, endpoint: int | None) -> None:
    """Take a service off an agent; harmless when it has none of that id."""
    answer = client.put(f"agent/service/deregister/{service}", endpoint=endpoint)
    if answer.status not in {OK, NOT_FOUND}:
        raise client.unexpected(answer)


# A candidate's standby lease, renewed while another node leads, so that taking over needs only one key write.


class _Ready(NamedTuple):
    """An unused lease, whose TTL check can't expire before sure_s on the local clock."""

    lease: Lease
    ttl_s: float
    sure_s: float


class StandbyLease:
    """One standby lease. Each campaign renews it, as long as campaigns come more often than its TTL."""

    def __init__(self, leases: Leases, clock: Clock) -> None:
        self._leases = leases
        self._clock = clock
        self._ready: deque[_Ready] = deque(maxlen=1)  # popped by one thread of several

    def keep(self, ttl_s: float) -> None:
        """Create or renew the standby lease for `ttl_s` from now.

        Raises:
            ClusterUnavailable: No lease can be created, so this node could not lead either.
        """
        begun_s = self._clock.boot_s()
        lease = self.take(ttl_s) or self._leases.make(ttl_s)
        self._ready.append(_Ready(lease, ttl_s, begun_s + ttl_s))

    def take(self, ttl_s: float) -> Lease | None:
        """Renew and return the standby lease, or None if none is certainly alive.

        A doubtful lease is forgotten rather than ended: it expires by itself, and more requests would not help a
        service that was just unavailable.
        """
        ready = self._pop()
        if ready is None or ready.ttl_s != ttl_s:
            return None
        try:
            known = self._leases.keep(ready.lease, ttl_s, changed=False)
        except ClusterUnavailable:  # its agent is gone: the next one is made at another
            return None
        # As for a renewal: after sure_s, the agent may already be reporting the check as expired.
        return ready.lease if known and self._lives(ready) else None

    def _pop(self) -> _Ready | None:
        try:
            ready = self._ready.pop()
        except IndexError:
            return None
        return ready if self._lives(ready) else None

    def _lives(self, ready: _Ready) -> bool:
        return self._clock.boot_s() < ready.sure_s

    def close(self) -> None:
        """End the standby lease."""
        ready = self._pop()
        if ready is not None:
            self._leases.drop(ready.lease.session, ready.lease.handle, ready.lease.endpoint)
