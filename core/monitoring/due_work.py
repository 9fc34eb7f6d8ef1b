"""The work that is due for one node, and the work that is left for later. Reads are bounded; store errors propagate.

Unlike `demand`, which asks for a node when in doubt, this counts only what could go on now, or within seconds
under a rate.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.sleepers import is_asleep, wakes_ms
from callboard.core.errors import InvalidSchedule
from callboard.core.kv.values import InList
from callboard.core.leader.stored_holds import read_holds, read_unroutable
from callboard.core.leader.unroutable import takes
from callboard.core.monitoring.demand import is_tick_due, needs_leader, queues_due
from callboard.core.monitoring.waits import is_runnable_within
from callboard.core.records import ListHead, WaitingCount
from callboard.core.scheduling import debounce
from callboard.core.scheduling.cron_reads import due_schedules, upcoming_schedules
from callboard.core.scheduling.opening_hours import closed_of, openings
from callboard.core.scheduling.schedule import due
from callboard.core.storage.wait_lists import ADMIT_LATER, LATER
from callboard.core.text.printable import span

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from callboard.core.ports import JobStore
    from callboard.core.records import QueueCounts, SessionView

_ENTRIES_MAX: Final = 100
_RATE_WAIT_S: Final = 10.0
"""The longest wait for a rate that still counts as due. It is below `burst.LEADER_S`, after which a burst gives up."""


class DueWork(NamedTuple):
    """The work that is due for a node.

    Attributes:
        queues: Its queues that have a job which it could start, now or once its rate has room within seconds.
        needs_leader: The leader has work that may bring more jobs, such as a cron entry or a workflow's next step.
        progress: Counts that change when jobs of its queues move on.
    """

    queues: frozenset[str] = frozenset()
    needs_leader: bool = False
    progress: tuple[int, ...] = ()


def read_due_work(store: JobStore, own: SessionView, ahead_s: float) -> DueWork:
    """Read what is due for a session. Wake-ups and sagas count if the leader checks them within `ahead_s`."""
    now_ms = store.store_now_ms()
    # In the order in which work moves, so that none slips between two reads.
    is_leaders_turn = (
        any(is_tick_due(row, now_ms) for row in due_schedules(store, now_ms, _ENTRIES_MAX).rows)
        or bool(debounce.due_queues(store, 1))
        or needs_leader(store, now_ms + round(ahead_s * 1000))
        or any(queues_due(store, now_ms))
    )
    served = _served_by(own) - closed_of(openings(store))
    counts = [one for one in store.counts(sorted(served)) if not one.paused] if served else []
    queues = {one.queue for one in counts if one.ready}
    if not queues and (waiting := {one.queue for one in counts if one.delayed}):
        unroutable = read_unroutable(store, with_trials=True)
        queues = {group.queue for group in unroutable.groups if takes(unroutable, own.session, group)} & waiting
        queues |= waiting if is_runnable_within(store, waiting, _RATE_WAIT_S) else set[str]()
    progress = tuple(jobs for one in counts for jobs in (one.ready, one.failed, one.completed, one.cancelled))
    return DueWork(frozenset(queues), is_leaders_turn, progress)


def describe_left(store: JobStore, own: SessionView) -> list[str]:
    """Return a line for each queue with unfinished jobs, and for the debounced jobs and cron entries to come."""
    served = _served_by(own)
    closed = closed_of(openings(store))
    waiting = {one.queue: one for one in store.waiting()}
    groups, holds = store.unroutable_jobs().groups, read_holds(store)
    lines: list[str] = []
    for one in store.counts():
        waits = waiting.get(one.queue, WaitingCount(one.queue, 0, 0))
        unroutable = sum(group.jobs for group in groups if group.queue == one.queue)
        held = sum(group.jobs for group in groups if group.queue == one.queue and holds.keeps(group))
        kinds = {
            "ready": one.ready,
            "delayed or asleep": one.delayed - waits.lines - waits.others - unroutable,
            "waiting for a limit or key": waits.lines,
            "waiting for other jobs": waits.others,
            "waiting for a node with their code or payload key": unroutable - held,
            "paused or held by name": held,
            "running": one.assigned + one.running,
        }
        if parts := [f"{jobs:,} {kind}" for kind, jobs in kinds.items() if jobs > 0]:
            lines.append(f"queue {one.queue}{_why_held(one, served, closed)}: {', '.join(parts)}")
    return [*_describe_next(store), *lines]


def _why_held(counts: QueueCounts, served: Collection[str], closed: Collection[str]) -> str:
    if counts.paused:
        return " (paused)"
    if counts.queue in closed:
        return " (outside its opening hours)"
    return "" if counts.queue in served else " (no slots on this node)"


def _describe_next(store: JobStore) -> Iterator[str]:
    now_ms = store.store_now_ms()
    heads = store.read_wait_lists([ListHead(LATER, 1), ListHead(ADMIT_LATER, 1)]).heads
    first = min((job for head in heads for job in head), key=lambda job: job.position, default=None)
    # A job that waits for an event without a deadline has a position too.
    if first is not None and (job := store.job(first.id)) and not (is_asleep(job) and wakes_ms(job) is None):
        yield f"the next delayed job is due in {span(max(first.position - now_ms, 0))}"
    for entry in store.read_entries([InList(debounce.DEBOUNCE, limit=1)]).entries[0]:
        yield f"the next debounced job is due in {span(max(entry.position - now_ms, 0))}"
    ticks_ms: dict[str, int] = {}
    for row in upcoming_schedules(store, _ENTRIES_MAX).rows:
        with suppress(InvalidSchedule):  # the Scheduler has logged it
            if (next_ms := due(row, now_ms).next_ms) is not None:
                ticks_ms[row.name] = next_ms
    if ticks_ms:
        name = min(ticks_ms, key=ticks_ms.__getitem__)
        yield f"the next cron entry, {name}, is due in {span(max(ticks_ms[name] - now_ms, 0))}"


def _served_by(own: SessionView) -> set[str]:
    pools = () if own.draining else own.pools
    return {share.queue for pool in pools if pool.report.slots for share in pool.report.queues}
