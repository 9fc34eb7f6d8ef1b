"""What SQL servers share: their clock, an idle leader's single statements, and the record that a node listens."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any

from callboard.core.cluster.leases import Renewal, renewal_in
from callboard.core.errors import QueueError
from callboard.core.kv.values import Change, WriteResult
from callboard.core.leader.poll_cache import Digest, PollCache

from .columns import new_version
from .store import SqlStore
from .versions import SCHEMA_VERSION

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Epoch, LeaderPoll, SessionId

    from .tx import StoreRow, Tx


class DirectDispatchStore(SqlStore):
    """A store on a database server, whose clock it uses. It supports direct dispatch."""

    _time_ms: Callable[[int], int] | None
    """For tests only: maps the server's time to the store's."""
    _subscribed: frozenset[SessionId] = frozenset()
    """This process's sessions that listen for directly dispatched jobs."""

    def other_roles(self) -> list[str]:
        """Return the other roles with rights on the tables. Raises StoreError if this user may not see them."""
        call = "rights.other_roles", self._options.table_prefix
        with self._read_tx(call) as tx:
            return sorted(name or "the anonymous user" for (name,) in tx.run(*call))

    def _now_ms(self, row: StoreRow) -> int:
        return self._store_ms(row.clock[0])

    def _store_ms(self, server_ms: int) -> int:
        return server_ms if self._time_ms is None else self._time_ms(server_ms)

    def _guard_values(self) -> tuple[int | None, str, int]:
        """Return what a single-statement write takes instead of reading the store row: a test's time, id, version."""
        return None if self._time_ms is None else self._time_ms(0), self._store_id, SCHEMA_VERSION

    def poll(self, epoch: Epoch) -> LeaderPoll:
        """Poll. While nothing changes, that takes one statement."""
        return self._polls.poll(epoch, self._read_digest, self._full_poll)

    @cached_property
    def _polls(self) -> PollCache:
        return PollCache()

    def _read_digest(self, _sessions: Sequence[SessionId]) -> Digest | None:
        if (row := self._read_alone(self._dialect.statements["leader.digest"])) is None:
            return None
        value, counters, server_ms = row
        return Digest(int(value), [int(one) for one in (counters or "").split()], self._store_ms(server_ms))

    def _read_alone(self, statement: str) -> Any:
        """Return a query's first row or None, without a transaction and without reading the store row."""
        raise NotImplementedError

    def apply_changes(
        self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False
    ) -> WriteResult:
        """Apply changes. A term's renewal takes one statement; if that refuses, the general path finds out why."""
        if epoch is None and (renewal := renewal_in(changes)) is not None:
            version = new_version()
            if (now_ms := self._renew_term(renewal, version)) is not None:
                return WriteResult((True,), version, now_ms)
        return super().apply_changes(changes, epoch, durable=durable)

    def _renew_term(self, renewal: Renewal, version: int) -> int | None:
        """Run `kv.renew_term`, and return the store's time if it has written."""
        raise NotImplementedError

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
