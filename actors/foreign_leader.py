"""The Cluster actor's check for a leader of another store that uses the same cluster backend."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from callboard.core.cluster.foreign_leader import ForeignLeader, looked, remedy, unread
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.actors.base import Parts
    from callboard.actors.io_thread import IoThread
    from callboard.core.records import Term


class ForeignLeaderWatch:
    """A check that reads the store until the leader is known to be ours, on its own thread so no campaign waits."""

    def __init__(self, parts: Parts, thread: Callable[[], IoThread], emit: Callable[..., None]) -> None:
        """Start without observations. `thread` starts an I/O thread."""
        self._parts = parts
        self._thread = thread
        self._io: IoThread | None = None
        self._emit = emit
        self._state = ForeignLeader()
        self._looking = False

    def stands(self, term: Term | None) -> bool:
        """Observe the current term, and return whether this node may campaign once there is no leader."""
        if term is not None and not self._looking and not (self._state.ours and self._state.number == term.number):
            self._looking = True
            self._io = self._io or self._thread()
            self._io.run(partial(self._look, term))
        return self._parts.clock.boot_s() >= self._state.stands_from_s

    def won(self) -> None:
        """Record that this node leads."""
        self._state = ForeignLeader(home=True)

    def close(self) -> None:
        """End the thread, if there is one."""
        io, self._io = self._io, None
        if io is not None:
            io.close()

    def _look(self, term: Term) -> None:
        store, before = self._parts.store, self._state
        try:
            fence = store.fence()
            session = next((view for view in store.sessions() if view.info.boot_id == term.owner), None)
            self._state = looked(before, term, fence, session, self._parts.clock.boot_s(),
                                 self._parts.config.lease_ttl_s)
            if self._state.rival and self._state.rival != before.rival:
                self._tell(term.owner)
        except QueueError:  # the Heartbeat logs store outages, the Elector backend outages
            self._state = unread(before)
        finally:
            if self._state.ours:
                self.close()
            self._looking = False

    def _tell(self, owner: str) -> None:
        leader = next((info for info in self._parts.cluster.nodes() if info.boot_id == owner), None)
        self._emit("cluster.other_store", leader="" if leader is None else leader.node,
                   host="" if leader is None else leader.host, remedy=remedy(self._parts.config.place_option))
