"""Direct dispatch for stores whose commits wait for the disk; see `core/leader/direct_dispatch.py`.

A push reads the dispatch target along with the queue's settings. Only if there is one does a qualifying push lock the
session and the queue, in the round trip that writes the job. It skips locked rows, so it never waits for them.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError
from callboard.core.leader.direct_dispatch import beats, dispatch_topic
from callboard.core.records import JobState, SessionId

from .columns import unpack_queues
from .store import SqlStore

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import DirectDispatch, Epoch

    from .new_jobs import BatchGroup
    from .tx import StoreRow, Tx

_SEPARATOR: Final = " "


class DirectDispatcher:
    """The direct dispatch of a single job, pushed to a queue that has a dispatch target."""

    def __init__(self, tx: Tx, rule: str, row: BatchGroup, notify: Callable[[Tx, DirectDispatcher], None]) -> None:
        """Queue the checks of the target. Their results arrive with the next statement.

        Args:
            tx: The push's transaction, which has not written the job yet.
            rule: The dispatch target, as stored in the queue's row.
            row: The job.
            notify: Arranges for the node to be notified after the commit.
        """
        epoch, session, most, self.pool = rule.split(_SEPARATOR, 3)
        self.epoch, self.session, self._most = int(epoch), SessionId(int(session)), int(most)
        self._queue = row.queue
        self._notify_before_commit = notify
        ((_, key, _, _),) = row.own
        self._plain = int(key is None and row.common.key_spec is None)
        self.batch = 0
        self._locked = tx.ask("dispatch.lock", self.epoch, self.session, row.queue)
        self._capacity = tx.ask("dispatch.room", self.session, self.pool, row.queue)

    @property
    def topic(self) -> str:
        """The notification topic for the job."""
        return dispatch_topic(self.session, self.pool)

    def carry_out(self, tx: Tx, batch: int) -> bool:
        """Assign the job, whose batch is written, to the target pool. Return False if the target is no longer valid."""
        if not self._locked or not self._capacity or not self._has_capacity(*self._capacity[0]):
            return False
        ttl_s, heartbeat_ms = self._locked[0]
        if heartbeat_ms is None or not beats(tx.now_ms - heartbeat_ms, ttl_s * 1000):
            return False
        self.batch = batch
        tx.do("dispatch.assign", self.session, self._queue, self.pool, self.epoch, tx.now_ms, batch, self._plain)
        tx.moved(self._queue, None, JobState.RUNNING)
        tx.hold(self.session, self._queue, 1)
        self._notify_before_commit(tx, self)
        return True

    def _has_capacity(self, queues: str, capacity: int, held: str | None) -> bool:
        served = {share.queue for share in unpack_queues(queues)}
        rows: dict[str, int] = json.loads(held or "{}")
        return self._queue in served and sum(rows.get(queue, 0) for queue in served) < min(capacity, self._most)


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

    def _store_dispatches(self, tx: Tx, epoch: Epoch, rules: Sequence[DirectDispatch]) -> None:
        tx.do("dispatch.clear", tx.array([rule.queue for rule in rules]))
        tx.many(
            "dispatch.set_rules",
            [
                (_SEPARATOR.join(map(str, (epoch.number, rule.session, rule.most, rule.pool))), rule.queue)
                for rule in sorted(rules, key=lambda rule: rule.queue)
            ],
        )
