"""What SQL servers share for direct dispatch: the record that a node is alive and listens for jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.errors import QueueError

from .store import SqlStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.records import SessionId

    from .tx import StoreRow, Tx


class DirectDispatchStore(SqlStore):
    """A store on a database server, whose clock it uses. It supports direct dispatch."""

    _time_ms: Callable[[int], int] | None
    """For tests only: maps the server's time to the store's."""
    _subscribed: frozenset[SessionId] = frozenset()
    """This process's sessions that listen for directly dispatched jobs."""

    def _now_ms(self, row: StoreRow) -> int:
        server_ms: int = row.clock[0]
        return server_ms if self._time_ms is None else self._time_ms(server_ms)

    def _is_listening(self) -> bool:
        """Return True if this process receives notifications while the server is reachable."""
        return True

    def _enable_dispatch(self, session: SessionId) -> None:
        """Enable direct dispatch to the session. If the write fails, its next heartbeat repeats it."""
        self._subscribed |= {session}
        try:
            with self._write_tx() as tx:
                self._on_heartbeat(tx, session)
        except QueueError:
            return

    def _on_heartbeat(self, tx: Tx, session: SessionId) -> None:
        if session in self._subscribed and self._is_listening():
            tx.do("dispatch.heartbeat", tx.now_ms, session)
