"""A node's operations on the memory store."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store import refusals
from callboard.core.execution.prefetch import ByteBudget
from callboard.core.execution.run_entries import put_progress
from callboard.core.execution.slots import DESIRED, EVERY_NODE, HELD_NAMES, overrides_of
from callboard.core.kv.kinds import PROGRESS, STATE
from callboard.core.kv.rules import writes_of
from callboard.core.kv.values import ABSENT, ByIds, KvEntry
from callboard.core.leader.direct_dispatch import dispatch_topic
from callboard.core.leader.unroutable import pack_known
from callboard.core.lifecycle import HELD, Event, event_of
from callboard.core.records import (
    BeatReply,
    CancelRequest,
    FinishReceipt,
    Held,
    JobState,
    OutcomeKind,
    Released,
    SessionId,
    TakenJobs,
    jobs_in,
    outcomes_in,
)
from callboard.core.storage.assignments import ranges_of
from callboard.core.storage.end_errors import CLOSED, error_at_end
from callboard.core.storage.history import has_slept, runs_in
from callboard.core.storage.placement import Spot

from .base import MemoryBase
from .kv import write_entries
from .rows import SessionRow

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from callboard.core.cluster.status_write import StatusWrite
    from callboard.core.ports import Subscription
    from callboard.core.records import Completed, NodeInfo, Outcome, PoolReport, TakenJob
    from callboard.core.records.jobs import StateSave

    from .rows import JobRow
    from .table import Table


class NodeOperations(MemoryBase):
    """`callboard.core.ports.NodeStore`."""

    def open_session(
        self, info: NodeInfo, ttl_s: float, pools: Sequence[PoolReport], known: Collection[str] = ()
    ) -> SessionId:
        """Open a session for a node. The same boot id gets its existing session."""
        with self._lock:
            table = self._open()
            live = table.session_of_node.get(info.node)
            if live is not None:
                if live.info.boot_id != info.boot_id:
                    raise refusals.name_taken(info.node, live.info.pid, live.info.host, live.ttl_s)
                live.ttl_s, live.known = ttl_s, pack_known(known)
                live.counter += 1  # the node treats the reply as that of a heartbeat
                live.heartbeat_ms = self._now_ms()
                table.changes.record(live.session)
                self._replace_pools(table, live, pools)
                return live.session
            row = SessionRow(SessionId(table.next_session()), info, ttl_s)
            row.known, row.heartbeat_ms = pack_known(known), self._now_ms()
            table.sessions[row.session] = table.session_of_node[info.node] = row
            table.changes.record(row.session)
            self._replace_pools(table, row, pools)
            return row.session

    def beat(self, session: SessionId, pools: Sequence[PoolReport], status: StatusWrite | None = None) -> BeatReply:
        """Increment the session's heartbeat counter and replace its pool reports."""
        with self._lock:
            table = self._open()
            row = table.live_session(session)
            row.counter += 1
            row.heartbeat_ms = self._now_ms()
            self._replace_pools(table, row, pools)
            if status is not None:
                write_entries(table, writes_of([status.as_change()], row.heartbeat_ms))
            node = row.info.node
            queues = {share.queue for pool in row.pools.values() for share in pool.queues}
            entries = table.entries.find(ByIds(DESIRED, (EVERY_NODE, HELD_NAMES, node)), row.heartbeat_ms)
            desired, unreadable, holds = overrides_of([(entry.id, entry.data) for entry in entries], queues)
            cancels = [
                CancelRequest(job.job.id, job.token)
                for job in row.held.values()
                if job.cancel_asked and job.token is not None
            ]
            waiting = sum(1 for _ in row.rows(JobState.ASSIGNED))
            running = len(row.held) - waiting
            return BeatReply(desired, table.drains(node), tuple(cancels), waiting, running, unreadable, holds)

    def report(self, session: SessionId, pools: Sequence[PoolReport]) -> None:
        """Replace the pool reports between heartbeats."""
        with self._lock:
            table = self._open()
            self._replace_pools(table, table.live_session(session), pools)

    def close_session(self, session: SessionId, why: str = CLOSED) -> Released:
        """End the session of a node that is dead or about to be."""
        with self._lock:
            return self._end(self._open(), session, why)

    def take(self, session: SessionId, queues: Sequence[str], holding: Sequence[Held] | None = None) -> TakenJobs:
        """Move the session's assigned rows to running and return them, with running ones that `holding` lacks."""
        with self._lock:
            table = self._open()
            row = table.live_session(session)
            wanted = frozenset(queues)
            now_ms = self._now_ms()
            found: list[JobRow] = []
            if holding is not None:
                held = {(one.ref, one.token) for one in holding}
                found += [job for job in row.rows(JobState.RUNNING, wanted) if (job.ref, job.token) not in held]
            for job in ByteBudget().first(list(row.rows(JobState.ASSIGNED, wanted)), lambda job: len(job.job.body)):
                table.take(job, now_ms)
                found.append(job)
            return TakenJobs(ranges_of(job.taken(job.token) for job in found if job.token is not None))

    def subscribe_dispatch(self, session: SessionId, pool: str, callback: Callable[[TakenJob], None]) -> Subscription:
        """Call back with each job that is dispatched directly to this pool."""

        def deliver() -> None:
            with self._lock:
                row = self._table.sessions.get(session)
                given = row.given.pop(pool, ()) if row is not None else ()
            for job in given:
                callback(job)

        return self._notifier.listen(dispatch_topic(session, pool), deliver)

    def finish(
        self, session: SessionId, outcomes: Sequence[Outcome | Completed], started: Sequence[Held] = ()
    ) -> FinishReceipt:
        """Apply outcomes whose token matches, each at most once; the others are stale."""
        unmarked = self.mark_started(session, started) if started else ()
        with self._lock:
            table = self._open()
            now_ms = self._now_ms()
            stale: list[Held] = []
            quarantined: list[str] = []
            version = ABSENT
            awaited = False
            for outcome in outcomes_in(outcomes):
                row = table.rows.get(outcome.held.ref)
                if row is not None and _may_end(row, outcome) and _may_save(table, outcome.state):
                    if outcome.state is not None:
                        version = version or table.entries.next_version()
                        _save(table, outcome.state, version)
                    was_awaited = row.awaited
                    if _apply(table, row, outcome, now_ms) is Event.QUARANTINE:
                        quarantined.append(row.job.id)
                    awaited |= was_awaited and not row.awaited
                elif row is None or not _has_ended(row, outcome):
                    stale.append(outcome.held)
            self._wake_leader(table, room=True)
            return FinishReceipt(
                jobs_in(outcomes) - len(stale), tuple(stale), tuple(quarantined), version, unmarked, awaited
            )

    def mark_started(
        self, session: SessionId, jobs: Sequence[Held], meanwhile: Callable[[], None] | None = None
    ) -> tuple[Held, ...]:
        """Record that these executions have started, and return those that were refused."""
        del meanwhile  # there is no server
        with self._lock:
            table = self._open()
            now_ms = self._now_ms()
            refused: list[Held] = []
            for held in jobs:
                row = table.rows.get(held.ref)
                if row is None or not _runs(row, session, held):
                    refused.append(held)
                elif row.started_ms is None:
                    row.started_ms = now_ms
            return tuple(refused)

    def _replace_pools(self, table: Table, row: SessionRow, pools: Sequence[PoolReport]) -> None:
        for pool in pools:
            for share in pool.queues:
                table.queue(share.queue)  # known from now on, also while it is empty
        before, raised = row.pools, row.report(pools)
        if row.pools != before:
            table.changes.record(row.session)
        if raised:
            self._wake_leader(table, room=True)


def _runs(row: JobRow, session: SessionId, held: Held) -> bool:
    return (
        row.state is JobState.RUNNING and row.session == session and row.job.id == held.id and row.token == held.token
    )


def _may_end(row: JobRow, outcome: Outcome) -> bool:
    if row.job.id != outcome.held.id or row.token != outcome.held.token:
        return False
    if outcome.kind is OutcomeKind.HANDED_BACK:
        return row.state in HELD
    return row.state is JobState.RUNNING


def _may_save(table: Table, state: StateSave | None) -> bool:
    """Return False if a state has another version than the job read."""
    if state is None:
        return True
    entry = table.entries.of_kind(STATE).get(state.key)
    return state.version == (ABSENT if entry is None else entry.version)


def _save(table: Table, state: StateSave, version: int) -> None:
    for write in state.writes:
        if write.data is None:
            table.entries.drop(write.kind, write.id)
        else:
            table.entries.put(write.kind, KvEntry(write.id, version, write.list_name, write.position, write.data))


def _has_ended(row: JobRow, outcome: Outcome) -> bool:
    """Return True if this outcome was already applied and its reply was lost."""
    return row.job.id == outcome.held.id and row.token == outcome.held.token and row.done is outcome.kind


def _apply(table: Table, row: JobRow, outcome: Outcome, now_ms: int) -> Event:
    event = event_of(
        outcome.kind,
        row.step,
        row.losses,
        has_hook=row.job.has_failed_hook,
        cancel_asked=row.cancel_asked,
        once=row.job.at_most_once,
    )
    error = error_at_end(event, outcome.kind, outcome.error)
    if outcome.progress is not None:
        entry = table.entries.of_kind(PROGRESS).get(row.job.id) if has_slept(runs_in(row.history)) else None
        table.entries.write(
            put_progress(row.job.id, outcome.held.token, *outcome.progress, entry and entry.data), now_ms
        )
    table.move(
        row, event, now_ms, delay_s=outcome.delay_s, error=error, result=outcome.result, ordered=Spot(outcome.shelf, 0)
    )
    row.done = outcome.kind
    return event
