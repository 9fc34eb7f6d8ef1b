"""Reads of the facts by which `stalls.py` judges. They are bounded, and end early unless a job is overdue."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.core.checks import PAGE_MAX
from callboard.core.errors import InvalidSchedule
from callboard.core.leader.outliers import queues_of
from callboard.core.leader.stored_outliers import read_outliers
from callboard.core.limits.stored_admission import read_holders
from callboard.core.monitoring.job_waits import is_unstarted
from callboard.core.monitoring.stalls import DueJob, Facts, idle_pool, is_overdue, waits_for_turn
from callboard.core.monitoring.waits import sample_runnable
from callboard.core.records import JobState, ListHead
from callboard.core.scheduling import debounce
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.scheduling.cron_reads import upcoming_schedules
from callboard.core.scheduling.opening_hours import closed_of, openings
from callboard.core.storage.permits import is_prefetched, is_promoted
from callboard.core.storage.wait_lists import ADMIT_LATER, LATER

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.core.monitoring.stalls import NodeReport
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, QueueCounts, SessionView

_ENDS: Final = (JobState.COMPLETED, JobState.FAILED)
_READY_HEAD: Final = 5
_JOBS_MAX: Final = 100
"""The number of assigned jobs read, and of those that have ended in each way. Their arguments may be large."""


def read_facts(
    store: JobStore,
    sessions: Sequence[SessionView],
    ask_nodes: Callable[[], Mapping[str, NodeReport]],
    counts: Sequence[QueueCounts] | None = None,
    running: Sequence[JobRecord] | None = None,
) -> Facts:
    """Read the facts about the queues that these nodes serve. Raises StoreUnavailable.

    Args:
        store: The cluster's store.
        sessions: The live nodes.
        ask_nodes: Returns what the nodes say of themselves, by boot id.
        counts: The counts of all queues, if the caller has just read them.
        running: Likewise, the jobs that the store counts as running.
    """
    served = {
        queue
        for view in sessions
        for pool in view.pools
        if pool.report.slots and not view.draining
        for queue in queues_of(pool)
    }
    if not served or getattr(store, "is_stand_in", False):  # a test's jobs wait until it drains them
        return Facts(0)
    counts = store.counts() if counts is None else counts
    served -= {one.queue for one in counts if one.paused}
    if running is None:
        running = store.jobs(JobState.RUNNING, None, PAGE_MAX) if any(one.running for one in counts) else ()
    assigned = store.jobs(JobState.ASSIGNED, None, _JOBS_MAX) if any(one.assigned for one in counts) else ()
    unstarted = [job for job in (*running, *assigned) if is_unstarted(job)]
    now_ms = store.store_now_ms()
    candidates = [
        *_in_lists(store, [one for one in counts if one.queue in served], now_ms),
        *(DueJob(job.queue, job.id, job.assigned_ms, "node", job.node or "") for job in unstarted if job.assigned_ms),
        *_not_pushed(store, full={one.queue for one in counts if _is_full(one)}),
    ]
    due = _allowed(store, [job for job in candidates if job.queue in served and is_overdue(job.since_ms, now_ms)])
    if not due:
        return Facts(now_ms)

    fence, reports = store.fence(), ask_nodes()
    in_turn = {job.id for job in unstarted if waits_for_turn(job, reports.values())}
    due = [job for job in due if job.id not in in_turn]
    ejected = {(one.session, one.pool) for one in read_outliers(store, fence.epoch, (v.session for v in sessions))}
    waiting = Counter((job.node, job.queue) for job in unstarted)
    pools = (
        idle_pool(
            view, pool, reports.get(view.info.boot_id), sum(waiting[view.info.node, queue] for queue in queues_of(pool))
        )
        for view in sessions
        for pool in view.pools
        if (view.session, pool.report.name) not in ejected
    )
    idle = [pool for pool in pools if pool is not None]
    leader = reports.get(fence.owner)
    has_stepped_down = leader is not None and leader.status is not None and not leader.status.leading
    has_leader = not has_stepped_down and any(view.info.boot_id == fence.owner for view in sessions)
    return Facts(now_ms, due, idle, _read_activity(store, running, _ENDS) if idle else {}, has_leader)


def read_active_queues(store: JobStore, running: Iterable[JobRecord], now_ms: int) -> set[str]:
    """Return the queues in which a job has started or ended within the time of a stall."""
    ends = [
        end
        for end in _ENDS
        if any(not is_overdue(job.finished_ms or 0, now_ms) for job in store.in_order(end, None, 1).jobs)
    ]
    return {queue for queue, at_ms in _read_activity(store, running, ends).items() if not is_overdue(at_ms, now_ms)}


def _read_activity(store: JobStore, running: Iterable[JobRecord], ends: Iterable[JobState]) -> dict[str, int]:
    """Return when a job of each queue last started or ended, as far as the running and the latest jobs show."""
    ended = (job for end in ends for job in store.in_order(end, None, _JOBS_MAX).jobs)
    times = [*((job.started_ms, job.queue) for job in running), *((job.finished_ms, job.queue) for job in ended)]
    return {queue: at_ms for at_ms, queue in sorted((at_ms, queue) for at_ms, queue in times if at_ms)}


def _in_lists(store: JobStore, counts: Sequence[QueueCounts], now_ms: int) -> Iterator[DueJob]:
    """Yield the first ready and delayed jobs of these queues, and the first whose limits have room."""
    has_delayed = any(one.delayed for one in counts)
    ready = [ListHead(one.queue, _READY_HEAD) for one in counts if one.ready]
    timed = [ListHead(LATER, 1), ListHead(ADMIT_LATER, 1)] if has_delayed else []
    heads = store.read_wait_lists([*ready, *timed]).heads if ready or timed else ()
    for head in heads[: len(ready)]:
        yield from (DueJob(job.queue, job.id, job.due_ms, "slot") for job in head if job.due_ms)
    late = [
        ListHead(ask.list_name, PAGE_MAX)
        for ask, head in zip(timed, heads[len(ready) :], strict=True)
        if head and is_overdue(head[0].position, now_ms)
    ]
    for head in store.read_wait_lists(late).heads if late else ():
        # While a leader works through many due jobs, each look finds other ones first.
        first = {job.queue: job for job in reversed(head)}
        yield from (DueJob(queue, f"{head[0].id} {job.id}", job.position, "leader") for queue, job in first.items())
    if has_delayed:
        for queue, wait in sample_runnable(store).without_costs().by_queue().items():
            if wait.since_ms is not None:
                yield DueJob(queue, "", wait.since_ms, "slot")


def _is_full(counts: QueueCounts) -> bool:
    return counts.max_depth is not None and counts.ready + counts.delayed >= counts.max_depth


def _not_pushed(store: JobStore, full: Collection[str]) -> Iterator[DueJob]:
    """Yield the jobs that the leader pushes: debounced ones, and cron ticks. A full queue may put them off."""
    found = [DueJob(queue, "", due_ms, "leader") for queue, due_ms in debounce.due_times(store, _JOBS_MAX)]
    for row in upcoming_schedules(store, _JOBS_MAX).rows:
        with suppress(InvalidSchedule):  # no node could fire it, and the Scheduler has logged that
            tick_ms = None if row.paused else next_after(parse(row.cron, row.timezone), row.last_tick_ms)
            if tick_ms is not None and not row.unreadable:
                found.append(DueJob(row.job.queue, row.name, tick_ms, "leader"))
    return (job for job in found if job.queue not in full)


def _allowed(store: JobStore, jobs: Sequence[DueJob]) -> list[DueJob]:
    """Leave out the jobs of closed queues, and those that were sent ahead to wait for a key or a rate on a node."""
    if not jobs:
        return []
    hours = openings(store)
    closed = closed_of(hours)
    job_ids = [job.id for job in jobs if job.id and job.needs != "leader"]
    prefetched = {
        holder.id
        for first in range(0, len(job_ids), PAGE_MAX)
        for holder in read_holders(store, job_ids[first : first + PAGE_MAX])
        if is_prefetched(holder.position) or is_promoted(holder.position)
    }
    return [
        job._replace(since_ms=max(job.since_ms, hours[job.queue].since_ms)) if job.queue in hours else job
        for job in jobs
        if job.queue not in closed and job.id not in prefetched
    ]
