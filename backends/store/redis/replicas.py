"""How many replicas a durable write waits for, and what it means if fewer confirm it."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from callboard.backends.store.transfer import stall_s

from .client import ReplicaWait

if TYPE_CHECKING:
    from .client import RedisClient
    from .failover import Server
    from .server_check import ServerCheck, ServerState

WAIT_S = 0.5
"""The longest wait for replicas. One that misses it is not awaited until the next check finds it current."""
_LOG: Final = logging.getLogger(__name__)


class Replicas:
    """The replicas that writes wait for. Thread-safe: a race only changes their number until the next check."""

    def __init__(self, client: RedisClient, check: ServerCheck) -> None:
        """Begin without asking the server."""
        self._client = client
        self._check = check
        self._counted_in: ServerState | None = None
        self._awaited = 1 if client.address.service else 0  # Sentinels that watch no replica may just have promoted it
        self._may_wait = True

    def wait_for(self, size_bytes: int) -> ReplicaWait | None:
        """Return the wait for a write of this size, or None if there is no replica. Raises StoreUnavailable."""
        if (state := self._check.recent()) is not self._counted_in:
            # A replica that is being promoted has left too. Its missing confirmation is what holds writes back.
            if state.current_replicas >= self._awaited or not self._client.is_deposed():
                self._awaited = state.current_replicas
            self._counted_in = state
        if not ((awaited := self._awaited) and self._may_wait):
            return None
        return ReplicaWait(awaited, WAIT_S + stall_s(size_bytes), self._on_missing)

    def _on_missing(self, server: Server, confirmed: int | None) -> None:
        """Go on without the replicas that did not confirm a write. Raises as `RedisClient.await_failover`."""
        self._client.await_failover(server)
        shown = self._client.address.shown
        if confirmed is None:
            self._may_wait = False
            _LOG.warning(
                "job store %s: it refuses WAIT, so a failover may lose acknowledged jobs; give the user +wait", shown
            )
        elif confirmed < self._awaited:
            self._awaited = confirmed
            _LOG.warning("job store %s: a replica did not confirm a write in time; pushes go on without it", shown)
