"""The leader's store I/O for waking jobs that wait for an event or a child.

A waiting job has an `awaits` entry, its *wait*, at a mailbox: the id of the job that gets the event, or of the child.
A `WakeRequest` asks the leader to wake a mailbox's waiters. It has one of two sources:

- The sender of an event stores it as a `wakes` entry, with the event's name.
- The leader derives it from a child's end in the change feed. It then has no name, and no entry yet.

A job may have registered its wait and still be running, so that it can't be woken yet. The request is then stored
for a later round. It is deleted only together with the wake-ups, so that a change of leader loses none.

`core/durable/wakeups.py` makes the decisions. Store errors propagate.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from callboard.core.durable.children import parents_of
from callboard.core.durable.events import Awaited, WakeRequest, call_in, put_awaits, waiter_of
from callboard.core.durable.sleepers import is_asleep
from callboard.core.durable.steps import WaitKind
from callboard.core.durable.wakeups import (
    WakeSnapshot,
    after_call,
    called,
    calls_for_parents,
    completed_children,
    is_gathered,
    stays,
    wake_up,
)
from callboard.core.kv.kinds import AWAITS, WAKES
from callboard.core.kv.values import Change, Drop, Expect, InList
from callboard.core.leader.round_writes import RoundWrite
from callboard.core.limits.stored_admission import holds_of
from callboard.core.records import JobState
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.workflows.plan import Root
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import CALLS_MAX

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

    from callboard.actors.leader.round_writer import RoundWriter
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, FlowChanges

_CHILD_ENDED: Final = ""
"""The name of a request that is not for an event."""


def wake(store: JobStore, writer: RoundWriter, found: FlowChanges, concluded: Container[str] = ()) -> None:
    """Add to a round the wake-ups for stored requests that are due, and for the parents of children that have ended.

    `concluded` has children whose completion is known to wake nobody.
    """
    stored = {entry: call_in(entry) for entry in found.calls if entry.position <= found.now_ms}
    for_parents = calls_for_parents(found.feed, concluded) + _requests_after_purge(store, writer.epoch, found)
    waits_of = waiters(store, [*filter(None, stored.values()), *for_parents])

    completed = completed_children(found.feed)
    _drop_gathered(writer, waits_of, [request for request in for_parents if request.mailbox_id in completed])

    if unreadable := [Drop(WAKES, entry.id) for entry, request in stored.items() if request is None]:
        writer.add(RoundWrite((Change(unreadable),)))

    # A stored request has to be deleted even if nobody waits. One from the feed then needs no write.
    requests: list[tuple[KvEntry | None, WakeRequest]] = [
        (entry, request) for entry, request in stored.items() if request is not None
    ]
    requests += [(None, request) for request in for_parents if waits_of[request]]
    if requests:
        snapshot = _seen(store, {request: waits_of[request] for _, request in requests}, found.now_ms)
        _write_wakeups(writer, requests, waits_of, snapshot)


def _write_wakeups(
    writer: RoundWriter,
    requests: Sequence[tuple[KvEntry | None, WakeRequest]],
    waits_of: Mapping[WakeRequest, Sequence[KvEntry]],
    snapshot: WakeSnapshot,
) -> None:
    """Wake the jobs that can be woken, and delete or postpone each request, which comes with its entry or None."""
    # A job with several waits is woken once.
    wait_of_job = {waiter_of(wait): wait for wait in chain(*waits_of.values())}
    wakeups = {
        job_id: change for job_id, wait in wait_of_job.items() if (change := wake_up(wait, snapshot)) is not None
    }

    # If they are too many for one write, all parts but the last are committed now. The last joins the round's write.
    refused: set[str] = set()
    for part in list(in_parts(list(wakeups)))[:-1]:
        written = writer.commit(RoundWrite(tuple(map(wakeups.pop, part)), readies_others=True))
        refused.update(job_id for job_id, done in zip(part, written.done, strict=True) if not done)

    # A request ends only if the wake-ups of its delayed jobs apply. A job that has left a wait list is awake anyway.
    delayed = {job_id: change for job_id, change in wakeups.items() if snapshot.states[job_id] is JobState.DELAYED}
    changes = list(wakeups.values())
    for entry, request in requests:
        job_ids = list(map(waiter_of, waits_of[request]))
        needed = [delayed[job_id] for job_id in job_ids if job_id in delayed]
        changes += after_call(entry, request, snapshot, needed, again=stays(job_ids, refused, snapshot))
    writer.add(RoundWrite(tuple(changes), readies_others=bool(delayed)))


def _drop_gathered(
    writer: RoundWriter, waits_of: dict[WakeRequest, list[KvEntry]], completions: Sequence[WakeRequest]
) -> None:
    """Delete the waits that these completions end without waking their jobs, and remove them from `waits_of`.

    A parent that gathers many children would otherwise replay once for each of them.
    """
    ended = [wait for request in completions for wait in waits_of[request] if is_gathered(wait)]
    if not ended:
        return
    for request in completions:
        waits_of[request] = [wait for wait in waits_of[request] if not is_gathered(wait)]
    drops = [Change([Drop(AWAITS, wait.id)], [Expect(AWAITS, wait.id, wait.version)]) for wait in ended]
    writer.add(RoundWrite(tuple(drops)))


def unawaited(store: JobStore, children: Sequence[str]) -> set[str]:
    """Return those of these ended children for which no job sleeps.

    No job will sleep for them later either: a parent checks its child again after registering its wait.
    """
    waits_of = waiters(store, [WakeRequest(child, _CHILD_ENDED) for child in children])
    return {request.mailbox_id for request, waits in waits_of.items() if not waits}


def waiters(store: JobStore, requests: Sequence[WakeRequest]) -> dict[WakeRequest, list[KvEntry]]:
    """Return the `awaits` entries that each request is meant for."""
    mailbox_ids = list(dict.fromkeys(request.mailbox_id for request in requests))
    waits_at: dict[str, Sequence[KvEntry]] = {}
    for part in in_parts(mailbox_ids, CALLS_MAX):
        read = store.read_entries([InList(AWAITS, mailbox_id) for mailbox_id in part])
        waits_at.update(zip(part, read.entries, strict=True))
    return {request: called(request, waits_at[request.mailbox_id]) for request in requests}


def _requests_after_purge(store: JobStore, epoch: Epoch, found: FlowChanges) -> list[WakeRequest]:
    """Return requests for the parents of purged children.

    A purge deletes the child's mailbox, and the parent's wait with it. So a new wait is written at the parent's own
    mailbox, through which it is woken as usual.
    """
    gone = {change.job_id for change in found.feed if change.state is JobState.FORGOTTEN}
    links = parents_of(
        store,
        [row.flow for row in found.flows if row.flow in gone and (not row.version or plan_of(row).root is Root.OPEN)],
    )
    names = {link.parent: link.name for link in links.values()}
    parents = [
        job.id
        for part in in_parts(list(names))
        for job in store.records(part)
        if job.state is JobState.RUNNING or is_asleep(job)
    ]
    if parents:
        waits = [Awaited(WaitKind.JOB, names[job_id], found.now_ms, None, job_id) for job_id in parents]
        store.apply_changes(
            [Change([put_awaits(wait.mailbox_id, wait, number=-1)], owner=wait.mailbox_id) for wait in waits], epoch
        )
    return [WakeRequest(job_id, _CHILD_ENDED) for job_id in parents]


def _seen(store: JobStore, waits_of: Mapping[WakeRequest, Sequence[KvEntry]], now_ms: int) -> WakeSnapshot:
    """Read the states of the requests' mailbox owners and waiters."""
    job_ids = [request.mailbox_id for request in waits_of]
    job_ids += map(waiter_of, chain(*waits_of.values()))
    states = states_of(store, list(dict.fromkeys(job_ids)))
    delayed = [job_id for job_id, state in states.items() if state is JobState.DELAYED]
    holders = holds_of(store, delayed)
    return WakeSnapshot(now_ms, states, holders)
