"""The number that autoscalers read: the jobs that run or could start, and at least 1 while anything is due.

Only a leader makes jobs ready, so a cluster that has scaled to zero shows none. All reads are bounded. Where a bound
hides the answer, a node is asked for.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.checks import PAGE_MAX
from callboard.core.errors import InvalidSchedule
from callboard.core.execution.slots import wanted
from callboard.core.kv.kinds import PLAN, SAGA, WAKES
from callboard.core.kv.values import NUMBER_MAX, InList
from callboard.core.leader.stored_holds import read_unroutable
from callboard.core.lifecycle import LIVE
from callboard.core.limits.stored_admission import load_tickets
from callboard.core.limits.wait_reason import HoldReason
from callboard.core.monitoring.runnable import count_prefetched
from callboard.core.monitoring.waits import count_runnable, read_keys
from callboard.core.records import JobState, ListHead, PageMark
from callboard.core.scheduling import debounce
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.scheduling.cron_reads import due_schedules
from callboard.core.scheduling.opening_hours import closed_of, openings
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import states_of
from callboard.core.storage.key_lists import serial_of_list, spec_of
from callboard.core.storage.wait_lists import ADMIT_LATER, FOR_ADMISSION, LATER
from callboard.core.workflows.stored_plans import URGENT

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, QueueCounts, ScheduleRow

_PAGE: Final = 100
_PAGES_MAX: Final = 20


def demand(store: JobStore, queues: Sequence[str] | None, has_leader: Callable[[], bool]) -> int:
    """Return the demand for the slots of these queues, or with None of all. Raises StoreUnavailable."""
    counts, closed = store.counts(queues), closed_of(openings(store))
    waiting = {one.queue for one in counts if one.delayed and not one.paused and one.queue not in closed}
    if jobs := _count_active(store, counts, closed) + (count_runnable(store, waiting) if waiting else 0):
        return jobs
    now_ms = store.store_now_ms()
    timed = queues_due(store, now_ms)
    due = due_schedules(store, now_ms, PAGE_MAX)
    ticks = [row for row in due.rows if is_tick_due(row, now_ms)]
    debounced = debounce.due_queues(store, PAGE_MAX)
    if any(queues is None or queue in queues for queue in (*debounced, *(row.job.queue for row in ticks))):
        return 1
    if waiting and (
        any(not waiting.isdisjoint(some) for some in timed)
        or _awaits_admission(store, waiting)
        or any(group.queue in waiting for group in read_unroutable(store, with_trials=True).groups)
    ):
        return 1
    is_cut = due.next is not None or any(len(some) >= PAGE_MAX for some in (*timed, debounced))
    is_unknown = is_cut or any(row.steps for row in ticks)
    return int((is_unknown or needs_leader(store)) and not has_leader())


def _count_active(store: JobStore, counts: Sequence[QueueCounts], closed: Collection[str]) -> int:
    """Count the jobs that run or are ready, except those that wait on a node for their key.

    A queue that has only such jobs counts as 1, since they need a node to go on.
    """
    active = {one.queue: jobs for one in counts if (jobs := wanted([one], closed))}
    if not active:
        return 0
    prefetched = count_prefetched(store)
    return sum(max(1, jobs - prefetched[queue]) for queue, jobs in active.items())


def queues_due(store: JobStore, now_ms: int) -> list[list[str]]:
    """Return the queues of the first delayed jobs that are due: of those without keys, and of those with keys."""
    heads = store.read_wait_lists([ListHead(LATER, PAGE_MAX), ListHead(ADMIT_LATER, PAGE_MAX)]).heads
    return [[one.queue for one in head if one.position <= now_ms] for head in heads]


def is_tick_due(row: ScheduleRow, now_ms: int) -> bool:
    """Return whether a cron entry has a tick to decide. Unlike `schedule.due`, this needs no payload key."""
    try:
        tick_ms = None if row.paused else next_after(parse(row.cron, row.timezone), row.last_tick_ms)
    except InvalidSchedule:  # no node could fire it either
        return False
    return tick_ms is not None and tick_ms <= now_ms


def needs_leader(store: JobStore, until_ms: int | None = None) -> bool:
    """Return whether a workflow, a wake-up, a freed key or a saga waits for a leader, which alone knows its queue.

    With `until_ms`, wake-ups and sagas count if they are due by then. Otherwise all wake-ups do, and the sagas due now.
    """
    found = store.read_entries(
        [
            InList(WAKES, limit=1, last=until_ms or NUMBER_MAX),
            InList(PLAN, limit=1, last=URGENT),
            InList(SAGA, limit=PAGE_MAX, last=until_ms),
        ],
        feed_max=PAGE_MAX,
    )
    wakeups, plans, sagas = found.entries
    if (
        wakeups
        or plans
        or max(len(sagas), len(found.feed)) >= PAGE_MAX
        or any(one.job_id != LIMITED for one in found.feed)
    ):  # the others only count what the wait lists show
        return True
    states = states_of(store, [entry.id for entry in sagas])
    return any(states.get(entry.id) not in LIVE for entry in sagas)


def _awaits_admission(store: JobStore, queues: Collection[str]) -> bool:
    """Return whether a job of these queues waits for a key or a turn that it can get."""
    mark, only = None, next(iter(queues)) if len(queues) == 1 else None
    for _ in range(_PAGES_MAX):
        page = store.in_order(JobState.WAITING, only, _PAGE, mark)
        jobs = [
            job
            for job in page.jobs
            if job.queue in queues and job.list_name.startswith(FOR_ADMISSION) and job.list_name != ADMIT_LATER
        ]
        if jobs and _any_admissible(store, jobs):
            return True
        if (mark := page.next) is None or not mark.list_name.startswith(FOR_ADMISSION):
            return False
        # The rest of that list is held too.
        if mark.list_name == ADMIT_LATER or (jobs and jobs[-1].list_name == mark.list_name):
            mark = PageMark(NUMBER_MAX, 0, mark.list_name)
    return True


def _any_admissible(store: JobStore, jobs: Sequence[JobRecord]) -> bool:
    """Return False if each job has a stopped or throttled key, or follows a job that has its serial key's turn."""
    serials = sorted({key for job in jobs if (key := serial_of_list(job.list_name))})
    tickets = load_tickets(store, None, serials, ()) if serials else []
    turns = {one.key: one.job_id for one in reversed(tickets)}
    needs = [
        spec_of(job.key_spec or b"").keys
        for job in jobs
        if turns.get(serial_of_list(job.list_name) or "", job.id) == job.id
    ]
    known = read_keys(store, (key for keys in needs for key in keys))
    return any(all(known.why(key) is HoldReason.LIMIT for key in keys) for keys in needs)
