"""The state that the memory store's operations share: table, lock, clock and notifier."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from callboard.backends.locks import new_lock
from callboard.backends.notifier import Notifier
from callboard.backends.store import refusals
from callboard.backends.store.refusals import StoreClosed
from callboard.core.errors import QueueFull
from callboard.core.leader.direct_dispatch import may_dispatch
from callboard.core.records import PushReceipt, Released, SessionView
from callboard.core.storage.ids import check_workflow_ids, flow_of
from callboard.core.storage.store_clock import Anchor, now_s
from callboard.core.storage.wait_lists import STEP

from .direct_dispatch import dispatch_job, dispatch_target
from .table import Table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.ports import Clock
    from callboard.core.records import NewJob, SessionId
    from callboard.core.storage.retention import Retention

    from .rows import JobRow


class MemoryBase:
    """The base of all operations.

    Each takes the lock once and notifies under it. Listeners run on the notifier's thread.
    """

    def __init__(self, max_jobs: int, clock: Clock, aging_s: float, retention: Retention) -> None:
        self._lock = new_lock()
        self._clock = clock
        self._anchor = Anchor("", clock.boot_s(), clock.wall_s())
        self._max_jobs = max_jobs
        self._notifier = Notifier("callboard-memory-bells")
        self._table = Table(aging_s, retention, lambda topic: self._notifier.notify(topic))  # noqa: PLW0108 - simulations replace the notifier
        self._closed = False

    def _now_ms(self) -> int:
        return round(now_s(self._anchor, "", self._clock.boot_s(), self._clock.wall_s()) * 1000)

    def _open(self) -> Table:
        if self._closed:
            raise StoreClosed("this memory store was closed; open another")
        return self._table

    def _write(self, table: Table, jobs: Sequence[NewJob], now_ms: int, *, dispatches: bool = False) -> PushReceipt:
        """Write new jobs atomically. With `dispatches`, the last job may be dispatched directly."""
        ids: list[str] = []
        new: dict[str, NewJob] = {}
        holders: dict[str, str] = {}
        left_out: set[str] = set()
        for job in jobs:
            if table.is_known(job.id) or job.id in new or flow_of(job.id) in left_out:
                ids.append(job.id)
                left_out.add(job.id)
                continue
            if job.unique is not None:
                holder = table.key_holder(job.unique, now_ms) or holders.get(job.unique)
                holder = holder or table.former_holder(job, now_ms)
                if holder is not None:
                    ids.append(holder)
                    left_out.add(job.id)
                    continue
                holders[job.unique] = job.id
            new[job.id] = job
            ids.append(job.id)
        check_workflow_ids(sorted(left_out), new)
        if table.live + len(new) > self._max_jobs:
            raise QueueFull(
                f"the memory store holds {table.live:,} of at most {self._max_jobs:,} jobs, and "
                f"{len(new):,} more don't fit; push again later, or raise its bound"
            )
        for name, count in Counter(job.queue for job in new.values()).items():
            if (queue := table.queues.get(name)) is not None and queue.refuses(count):
                raise QueueFull(
                    f"queue {name} may have {queue.limits.max_depth:,} jobs waiting, and {count:,} more "
                    "don't fit; push again later, or raise its max_depth"
                    f"{refusals.steps_hint(has_steps=STEP + name in table.wait_lists)}"
                )
        direct = dispatches and table.waiting and len(new) == len(jobs) and may_dispatch(jobs)
        listened = self._notifier.topics() if direct else ()
        rows: list[JobRow] = []
        for job in new.values():
            target = dispatch_target(table, job.queue, now_ms, listened) if listened and job.id == jobs[-1].id else None
            row = table.insert(job, now_ms)
            rows.append(row)
            if target is not None:
                self._notifier.notify(dispatch_job(table, row, target, now_ms))
        return PushReceipt(tuple(ids), len(new), self._notify_of_push(table, rows))

    def _notify_of_push(self, table: Table, rows: Sequence[JobRow]) -> bool:
        """Return whether the leader was notified of these new jobs. The simulation's store announces them."""
        del rows
        return self._wake_leader(table)

    def _wake_leader(self, table: Table, *, room: bool = False) -> bool:
        """Notify the waiting leader if a job became ready in a queue that it saw empty.

        Args:
            table: The table after the operation.
            room: Notify for any ready job, because the operation freed capacity or resumed a queue.
        """
        made_ready, table.made_ready = table.made_ready, set()
        if not table.waiting:
            return False
        fresh = any(queue.idle and not queue.paused for queue in map(table.queue, made_ready))
        if not fresh and not (room and any(queue.has_waiting() for queue in table.queues.values())):
            return False
        table.waiting = False
        self._notifier.notify("leader")
        return True

    def _stop(self, row: JobRow) -> None:
        """Ask the node of a running job to stop it."""
        row.cancel_asked = True
        self._notifier.notify(f"session-{row.session}")
        self._notifier.notify("nodes")  # the node's Heartbeat listens, and passes on which jobs to stop

    def _end(self, table: Table, session: SessionId, reason: str) -> Released:
        row = table.sessions.get(session)
        if row is None:
            return Released(0, 0)
        released = table.end(row, self._now_ms(), reason)
        self._wake_leader(table, room=True)
        self._notifier.notify(f"session-{session}")
        return released


def views(table: Table, since: int = 0) -> tuple[SessionView, ...]:
    """Return the leader's views of live sessions: all, or those changed after the change number `since`."""
    rows = [table.sessions[one] for one in table.changes.since(since)] if since else table.sessions.values()
    return tuple(row.view(draining=table.drains(row.info.node)) for row in rows)
