"""Direct dispatch on MariaDB and MySQL; see `core/leader/direct_dispatch.py`.

A push reads the dispatch target along with the queue's settings. Only if there is one does a qualifying push lock the
session and the queue, in the round trip that writes the job. It skips locked rows, so it never waits for them.
"""

from __future__ import annotations

import json
from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.backends.store.sql.columns import unpack_queues
from callboard.core.leader.direct_dispatch import beats, dispatch_topic
from callboard.core.leader.dispatch_rules import by_queue
from callboard.core.records import JobState, SessionId

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.store.sql.new_jobs import BatchGroup
    from callboard.backends.store.sql.tx import Call, Tx
    from callboard.core.records import DirectDispatch, Epoch

_SEPARATOR: Final = " "


class DirectDispatcher:
    """The direct dispatch of a single job, pushed to a queue that has a dispatch target."""

    def __init__(self, tx: Tx, rule: str, row: BatchGroup) -> None:
        """Queue the checks of the target. They follow the job's insert, which may wait for another push of its id.

        Args:
            tx: The push's transaction, which has not written the job yet.
            rule: The dispatch target, as stored in the queue's row.
            row: The job.
        """
        epoch, session, most, self.pool = rule.split(_SEPARATOR, 3)
        self.epoch, self.session, self._most = int(epoch), SessionId(int(session)), int(most)
        self._queue = row.queue
        ((_, key, _, _),) = row.own
        self._plain = int(key is None and row.common.key_spec is None)
        self._lock: Call = "dispatch.lock", self.epoch, self.session, row.queue
        self._read_capacity: Call = "dispatch.room", self.session, self.pool, row.queue
        tx.after_next(self._lock, self._read_capacity)

    def carry_out(self, tx: Tx, batch: int) -> bool:
        """Assign the job, whose batch is written, to the target pool. Return False if the target is no longer valid."""
        locked = tx.run(*self._lock).fetchall()
        capacity = tx.run(*self._read_capacity).fetchall()
        if not locked or not capacity or not self._has_capacity(*capacity[0]):
            return False
        ttl_s, heartbeat_ms = locked[0]
        if heartbeat_ms is None or not beats(tx.now_ms - heartbeat_ms, ttl_s * 1000):
            return False
        tx.do("dispatch.assign", self.session, self._queue, self.pool, self.epoch, tx.now_ms, batch, self._plain)
        tx.moved(self._queue, None, JobState.RUNNING)
        tx.hold(self.session, self._queue, 1)
        tx.topics.add(dispatch_topic(self.session, self.pool))
        return True

    def _has_capacity(self, queues: str, capacity: int, held: str | None) -> bool:
        served = {share.queue for share in unpack_queues(queues)}
        rows: dict[str, int] = json.loads(held or "{}")
        return self._queue in served and sum(rows.get(queue, 0) for queue in served) < min(capacity, self._most)


def store_rules(tx: Tx, epoch: Epoch, rules: Sequence[DirectDispatch]) -> None:
    """Store one rule for each queue, which is all that its row has room for."""
    rules_of = by_queue(rules)
    held: Counter[tuple[int, str]] = Counter()
    if len(rules_of) < len(rules):
        pool_of = {(rule.session, rule.queue): rule.pool for rule in rules}
        for session, queue, jobs in tx.run("leader.held").fetchall():
            held[session, pool_of.get((session, queue), "")] += jobs
    rows: list[tuple[str, str]] = []
    for queue, candidates in sorted(rules_of.items()):
        best = min(candidates, key=lambda rule: held[rule.session, rule.pool] / max(1, rule.most))
        most = best.most
        if len(candidates) > 1:  # after one more job, another pool may be the least loaded
            most = min(most, held[best.session, best.pool] + 1)
        rows.append((_SEPARATOR.join(map(str, (epoch.number, best.session, most, best.pool))), queue))
    tx.do("dispatch.clear", tx.array(list(rules_of)))
    tx.many("dispatch.set_rules", rows)
