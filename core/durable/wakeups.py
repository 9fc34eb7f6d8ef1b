"""The leader's decisions on waking jobs when an event arrives or a child job ends."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.events import WakeRequest, awaited_in, put_call, waiter_of
from callboard.core.durable.steps import WaitKind
from callboard.core.execution.run_entries import SAGA_CHECK_MS, put_saga
from callboard.core.kv.kinds import AWAITS, EVENT, WAKES
from callboard.core.kv.values import ABSENT, Change, Drop, Expect, Move, Put, Sweep
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.ids import CHILD, is_member
from callboard.core.storage.key_lists import Joined
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.records import JobChange

FIRST_PAUSE_MS: Final = 10
_DOUBLINGS_MAX: Final = 7
"""Backoff limit (1.3 s) of a wake-up request for a running job, which may take long to reach its wait."""


class WakeSnapshot(NamedTuple):
    """The store's state, read after the wake-up requests.

    Attributes:
        holders: Admitted jobs, which hold their keys.
    """

    now_ms: int
    states: Mapping[str, JobState]
    holders: Collection[str]


def calls_for_parents(feed: Iterable[JobChange], concluded: Container[str] = ()) -> list[WakeRequest]:
    """Return wake-up requests for the parents of ended children, but for the completions in `concluded`."""
    ended = [
        one.job_id
        for one in feed
        if one.job_id.startswith(CHILD)
        and one.state not in LIVE
        and not (one.state is JobState.COMPLETED and one.job_id in concluded)
    ]
    return [WakeRequest(mailbox_id, "") for mailbox_id in dict.fromkeys(ended) if not is_member(mailbox_id)]


def called(request: WakeRequest, waiting: Iterable[KvEntry]) -> list[KvEntry]:
    """Return the waiters at the request's mailbox that it is meant for."""

    def is_meant(entry: KvEntry) -> bool:
        found = awaited_in(entry)
        return found is not None and (
            found.stored == (WaitKind.EVENT, request.name) if request.name else found.what is WaitKind.JOB
        )

    return list(filter(is_meant, waiting))


def is_gathered(entry: KvEntry) -> bool:
    """Return whether this waiter sleeps on when its child completes."""
    return (found := awaited_in(entry)) is not None and found.is_gathered


def completed_children(feed: Iterable[JobChange]) -> set[str]:
    """Return the children whose last change is their completion."""
    states = {one.job_id: one.state for one in feed if one.job_id.startswith(CHILD)}
    return {child for child, state in states.items() if state is JobState.COMPLETED}


def is_on_its_way(job_id: str, seen: WakeSnapshot) -> bool:
    """Return whether a job may be going to sleep: it runs, or admission has yet to process its sleep.

    If it were woken now, that pending change would put it back to sleep until its deadline.
    """
    state = seen.states.get(job_id)
    return state is JobState.RUNNING or (state is JobState.DELAYED and job_id in seen.holders)


def wake_up(entry: KvEntry, seen: WakeSnapshot) -> Change | None:
    """Return the change that wakes this entry's job; None if it can't be woken now, or will run anyway."""
    job_id = waiter_of(entry)
    writes: list[Put | Drop] = [Drop(AWAITS, entry.id), put_saga(job_id, SAGA_CHECK_MS)]
    state, common = seen.states.get(job_id), (writes, [Expect(AWAITS, entry.id, entry.version)])
    if state is JobState.WAITING:  # it has keys or a tenant, so it queues for admission from now
        move = Move(job_id, Event.REQUEUE, needed=True, leaves=ADMIT_LATER, list_name=ADMIT_LATER, position=seen.now_ms)
        return Change(*common, moves=[move], feed_items=[(LIMITED, state, Joined(1, seen.now_ms, ADMIT_LATER).pack())])
    if state is JobState.DELAYED and not is_on_its_way(job_id, seen):
        return Change(*common, moves=[Move(job_id, Event.WAKE, needed=True)])
    return None


def stays(jobs: Sequence[str], refused: Collection[str], seen: WakeSnapshot) -> bool:
    """Return whether a request must be retried; `refused` lists the jobs that the store did not wake.

    A waiting job that has left its wait list is already awake.
    """
    return any(
        is_on_its_way(job_id, seen) or (job_id in refused and seen.states[job_id] is JobState.DELAYED)
        for job_id in jobs
    )


def only_with(change: Change, *others: Change) -> Change:
    """Return a change that applies only if these others of the same write do, by repeating their conditions."""
    return change._replace(
        expects=[*change.expects, *(one for other in others for one in other.expects)],
        acks=[*change.acks, *(n for other in others for n in other.acks)],
        moves=[*change.moves, *(move for other in others for move in other.moves if move.needed)],
        unless_feed_of=max(one.unless_feed_of for one in (change, *others)),
    )


def after_call(
    entry: KvEntry | None, request: WakeRequest, seen: WakeSnapshot, wakeups: Sequence[Change], *, again: bool
) -> list[Change]:
    """Return the changes that keep a request for later, unless all its `wakeups` apply in the same write.

    `entry` is None for a request from the change feed. Of two writes to an entry, the last one counts.
    """
    if entry is None:
        put = put_call(request)
        keep, end = Change([put]), Change([Drop(WAKES, put.id)], [Expect(WAKES, put.id, ABSENT)])
    else:
        keep, end = settled(entry, request, seen, again=True), settled(entry, request, seen, again=False)
    if again:
        return [keep]
    if wakeups:
        return [keep, only_with(end, *wakeups)]
    return [] if entry is None else [end]


def settled(entry: KvEntry, request: WakeRequest, seen: WakeSnapshot, *, again: bool) -> Change:
    """Return the change that ends or postpones a request. Its event is deleted with its job, or now if that is gone."""
    same = [Expect(WAKES, entry.id, entry.version)]
    if seen.states.get(request.mailbox_id, JobState.FORGOTTEN) is JobState.FORGOTTEN and not again:
        return Change([Drop(WAKES, entry.id), Sweep(EVENT, request.mailbox_id)], same)
    if again:
        pause_ms = FIRST_PAUSE_MS << min(max(request.tries, 0), _DOUBLINGS_MAX)
        return Change([put_call(request._replace(tries=request.tries + 1), pause_ms)], same)
    return Change([Drop(WAKES, entry.id)], same, owner=request.mailbox_id if request.name else "")
