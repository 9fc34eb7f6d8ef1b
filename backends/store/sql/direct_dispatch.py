"""Standing orders where each commit waits for the disk: `core/leader/direct_dispatch.py` says what they are.

A push reads its queue's order with what it reads anyway. Only where there is one, the push of a lone job locks the
session and the queue, with the statement that writes the job: it skips what others hold, so it never waits for them.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError
from callboard.core.leader.direct_dispatch import beats, given_topic
from callboard.core.records import JobState, SessionId

from .columns import unpack_queues
from .store import SqlStore

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import DirectDispatch, Epoch

    from .new_jobs import Alike
    from .tx import Tx

_SEPARATOR: Final = " "


class DirectDispatcher:
    """The push of a lone job, whose queue has an order."""

    def __init__(self, tx: Tx, order: str, row: Alike, tell: Callable[[Tx, DirectDispatcher], None]) -> None:
        """Ask whether the order holds; the answers come with the next statement that is run.

        Args:
            tx: the push's act, which has not written the job yet.
            order: as it stands at the queue.
            row: the job.
            tell: has the node hear of the job, once the act is committed.
        """
        epoch, session, most, self.pool = order.split(_SEPARATOR, 3)
        self.epoch, self.session, self._most = int(epoch), SessionId(int(session)), int(most)
        self._queue = row.queue
        self._tell = tell
        ((_, key, _, _),) = row.own
        self._plain = int(key is None and row.common.gate is None)
        self.pack = 0
        self._locked = tx.ask("standing.lock", self.epoch, self.session, row.queue)
        self._room = tx.ask("standing.room", self.session, self.pool, row.queue)

    @property
    def topic(self) -> str:
        """What is rung for the job."""
        return given_topic(self.session, self.pool)

    def carry_out(self, tx: Tx, pack: int) -> bool:
        """Give the job, whose pack has been written, to the order's pool. Returns False if the order is void."""
        if not self._locked or not self._room or not self._has_room(*self._room[0]):
            return False
        ttl_s, heard_ms = self._locked[0]
        if heard_ms is None or not beats(tx.now_ms - heard_ms, ttl_s * 1000):
            return False
        self.pack = pack
        tx.do("standing.give", self.session, self._queue, self.pool, self.epoch, tx.now_ms, pack, self._plain)
        tx.moved(self._queue, None, JobState.RUNNING)
        tx.hold(self.session, self._queue, 1)
        self._tell(tx, self)
        return True

    def _has_room(self, queues: str, capacity: int, held: str | None) -> bool:
        served = {share.queue for share in unpack_queues(queues)}
        rows: dict[str, int] = json.loads(held or "{}")
        return self._queue in served and sum(rows.get(queue, 0) for queue in served) < min(capacity, self._most)


class DirectDispatchStore(SqlStore):
    """A store that carries orders out."""

    _hearing: frozenset[SessionId] = frozenset()
    """Sessions of this process that hear of jobs which pushes gave."""

    def _hears(self) -> bool:
        """Whether rings reach this process, as long as the server does."""
        return True

    def _note_hearing(self, session: SessionId) -> None:
        """From now on this session may be given jobs by orders. What can't be written is, with its next heartbeat."""
        self._hearing |= {session}
        try:
            with self._act() as tx:
                self._has_beaten(tx, session)
        except QueueError:
            return

    def _has_beaten(self, tx: Tx, session: SessionId) -> None:
        if session in self._hearing and self._hears():
            tx.do("standing.heard", tx.now_ms, session)

    def _leave_orders(self, tx: Tx, epoch: Epoch, orders: Sequence[DirectDispatch]) -> None:
        tx.do("standing.clear", tx.array([order.queue for order in orders]))
        tx.many("standing.leave", [
            (_SEPARATOR.join(map(str, (epoch.number, order.session, order.most, order.pool))), order.queue)
            for order in sorted(orders, key=lambda order: order.queue)])
