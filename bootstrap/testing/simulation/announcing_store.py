"""A memory store whose leader waits as on PostgreSQL; see `notifications.sql` and `arrivals.py` of that store.

On other stores each notification ends the leader's wait. Here a push announces its jobs, and a free slot under a
backlog notifies the leader, while the wait and its dispatch rules stay in force.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store.memory import MemoryStore
from callboard.backends.store.memory.direct_dispatch import load_of, set_dispatch_rules
from callboard.core.leader.dispatch_rules import ARRIVAL_MARGIN_MS, JOBS_MAX, by_queue, spread
from callboard.core.records import Arrival, AssignReceipt, JobState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.store.memory.rows import JobRow, SessionRow
    from callboard.backends.store.memory.table import Table
    from callboard.core.ports import Clock
    from callboard.core.records import Epoch, NewJob, Plan, PushReceipt, QueueLimits, SessionId

    from .notifier import SimulatedNotifier


def waits_as_on_postgresql(seed: int) -> bool:
    """Return whether a seed has this store. Half of them have, independently of their workloads and faults."""
    return seed % 19 % 2 == 0 and seed % 8 != 1  # the latter have no direct dispatch


def new_store(notifier: SimulatedNotifier, max_jobs: int, clock: Clock, *, announces: bool) -> MemoryStore:
    """Return a store with simulated notifications, whose leader waits as on PostgreSQL or as on the other stores."""
    store = AnnouncingStore(notifier, max_jobs, clock) if announces else MemoryStore(max_jobs, clock)
    store._notifier = notifier  # type: ignore[assignment]  # it has all that the store uses
    return store


class AnnouncingStore(MemoryStore):
    """A memory store with PostgreSQL's arrivals and wait."""

    def __init__(self, notifier: SimulatedNotifier, max_jobs: int, clock: Clock) -> None:
        super().__init__(max_jobs, clock)
        self._announcer = notifier

    # Pushes and nodes

    def _write(self, table: Table, jobs: Sequence[NewJob], now_ms: int, *, dispatches: bool = False) -> PushReceipt:
        has_backlog = not _backlogged(table).isdisjoint(job.queue for job in jobs)
        return super()._write(table, jobs, now_ms, dispatches=dispatches and not has_backlog)

    def _notify_of_push(self, table: Table, rows: Sequence[JobRow]) -> bool:
        if len(rows) > JOBS_MAX:
            return self._wake_leader(table)
        ready = [row for row in rows if row.state is JobState.READY]
        table.made_ready -= {row.job.queue for row in ready}
        return self._announce(table, ready)

    def _announce(self, table: Table, rows: Sequence[JobRow]) -> bool:
        """Announce those of these ready jobs whose queues the waiting leader takes for empty."""
        ranks_of: dict[str, list[int]] = {}
        for row in rows:
            if _is_awaited(table, row.job.queue):
                ranks_of.setdefault(row.job.queue, []).append(row.position)
        for queue, ranks in ranks_of.items():
            self._announcer.notify("leader", Arrival(queue, min(ranks), max(ranks)))
        return bool(ranks_of)

    def set_queue(self, queue: str, *, paused: bool | None = None, limits: QueueLimits | None = None) -> None:
        """Change a queue's settings. The jobs of a resumed one count as newly ready."""
        if paused is False:
            self._table.made_ready.add(queue)
        super().set_queue(queue, paused=paused, limits=limits)

    def _wake_leader(self, table: Table, *, room: bool = False) -> bool:
        made_ready = table.made_ready
        table.made_ready = set()
        if not table.waiting:
            return False
        backlogged = _backlogged(table)
        _, rules_of = table.dispatch_rules
        has_isolated = any(queue.isolated and not queue.paused for queue in table.queues.values())
        needs_round = has_isolated or any(table.queue(name).has_ready() for name in backlogged - rules_of.keys())
        if any(_is_awaited(table, name) for name in made_ready) or (room and needs_round):
            table.waiting = False
            for name in made_ready:
                table.queue(name).idle = False
        elif not (room and backlogged & rules_of.keys()):
            return False
        self._announcer.notify("leader")
        return True

    # The leader

    def assign(self, epoch: Epoch, plan: Plan, take_for: SessionId | None = None) -> AssignReceipt:
        """Apply a plan. Of each queue with arrivals, assign all new jobs or none."""
        if not plan.arrivals:
            return super().assign(epoch, plan, take_for)
        table = self._open()
        table.fenced(epoch)
        given: list[tuple[SessionRow, JobRow]] = []
        is_complete = True
        for arrival in plan.arrivals:
            ranks = range(arrival.first_rank - ARRIVAL_MARGIN_MS, arrival.last_rank + ARRIVAL_MARGIN_MS + 1)
            rows = [row for row in _ready_in(table, arrival.queue) if row.position in ranks]
            rules = by_queue(plan.dispatch_rules).get(arrival.queue, [])
            jobs = min(len(rows), plan.by_rules // len(plan.arrivals))
            shares = spread(jobs, rules, [load_of(table, rule) for rule in rules])
            sessions = [table.sessions[share.session] for share in shares for _ in range(share.jobs)]
            has_expired = any(row.expired(self._now_ms()) for row in rows)
            if len(sessions) == len(rows) and _is_awaited(table, arrival.queue) and not has_expired:
                for session, row in zip(sessions, rows, strict=True):
                    table.give(row, session, table.next_token(epoch), self._now_ms())
                    given.append((session, row))
            elif rows:
                is_complete = False
        return self._deliver(table, given, take_for)._replace(idle=is_complete, placed=())

    def _begin_wait(self, table: Table, epoch: Epoch, plan: Plan, receipt: AssignReceipt) -> AssignReceipt:
        known = plan.backlogged if sum(receipt.assigned.values()) == plan.jobs else None
        has_same_rules = table.dispatch_rules == (epoch, by_queue(plan.dispatch_rules))
        if (plan.jobs or known) and table.waiting and has_same_rules and _backlogged(table) == known:
            return receipt._replace(idle=not known, still_waits=True)
        table.waiting = True
        for name, queue in table.queues.items():
            has_backlog = queue.has_ready() and (known is None or name in known)
            if has_backlog and queue.idle:  # a slot that became free since the survey has notified nobody
                self._announcer.notify("leader")
            queue.idle = not has_backlog
            if queue.idle:
                self._announce(table, _ready_in(table, name))
        set_dispatch_rules(table, epoch, plan.dispatch_rules)
        return receipt._replace(idle=not _backlogged(table))


def _backlogged(table: Table) -> frozenset[str]:
    return frozenset(name for name, queue in table.queues.items() if not queue.idle and not queue.paused)


def _is_awaited(table: Table, name: str) -> bool:
    queue = table.queue(name)
    return table.waiting and queue.idle and not queue.paused


def _ready_in(table: Table, name: str) -> Sequence[JobRow]:
    return table.first_of(name, table.queue(name).ready.alive)
