"""A candidate's standby lease, renewed while another node leads, so that taking over needs only one key write."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.errors import ClusterUnavailable

if TYPE_CHECKING:
    from callboard.core.ports import Clock

    from .leases import Lease, Leases


class _Ready(NamedTuple):
    """An unused lease, whose TTL check can't expire before sure_s on the local clock."""

    lease: Lease
    ttl_s: float
    sure_s: float


class StandbyLease:
    """One standby lease. Each campaign renews it, as long as campaigns come more often than its TTL."""

    def __init__(self, leases: Leases, clock: Clock) -> None:
        """Start without a lease."""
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
