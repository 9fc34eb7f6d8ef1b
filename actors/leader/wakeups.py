"""The leader's store I/O for waking jobs. `core/durable/wakeups.py` makes the decisions. Store errors propagate."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING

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
    from callboard.core.ports import FlowStore
    from callboard.core.records import Epoch, FlowChanges


def wake(store: FlowStore, writer: RoundWriter, found: FlowChanges, concluded: Container[str] = ()) -> None:
    """Add to a round the wake-up calls that are due, and those for the parents of children that have ended.

    `concluded` has children whose completion is known to wake nobody.
    """
    due = {entry: call_in(entry) for entry in found.calls if entry.position <= found.now_ms}
    parents = calls_for_parents(found.feed, concluded) + _calls_after_purge(store, writer.epoch, found)
    waits_of = waiters(store, [*filter(None, due.values()), *parents])
    completed = completed_children(found.feed)
    _drop_gathered(writer, waits_of, [call for call in parents if call.mailbox_id in completed])
    calls: list[tuple[KvEntry | None, WakeRequest]] = [(entry, call) for entry, call in due.items() if call is not None]
    calls += [(None, call) for call in parents if waits_of[call]]
    if unreadable := [Drop(WAKES, entry.id) for entry, call in due.items() if call is None]:
        writer.add(RoundWrite((Change(unreadable),)))
    if not calls:
        return
    seen = _seen(store, {call: waits_of[call] for _, call in calls}, found.now_ms)
    sleepers = {waiter_of(one): one for one in chain(*waits_of.values())}
    wakeups = {job_id: change for job_id, one in sleepers.items() if (change := wake_up(one, seen)) is not None}
    refused: set[str] = set()
    for part in list(in_parts(list(wakeups)))[:-1]:  # too many for one write
        written = writer.commit(RoundWrite(tuple(map(wakeups.pop, part)), readies_others=True))
        refused.update(job_id for job_id, done in zip(part, written.done, strict=True) if not done)
    delayed = {job_id: change for job_id, change in wakeups.items() if seen.states[job_id] is JobState.DELAYED}
    changes = list(wakeups.values())
    for entry, call in calls:
        jobs = list(map(waiter_of, waits_of[call]))
        changes += after_call(
            entry,
            call,
            seen,
            [delayed[job_id] for job_id in jobs if job_id in delayed],
            again=stays(jobs, refused, seen),
        )
    writer.add(RoundWrite(tuple(changes), readies_others=bool(delayed)))


def _drop_gathered(
    writer: RoundWriter, waits_of: dict[WakeRequest, list[KvEntry]], completions: Sequence[WakeRequest]
) -> None:
    """Delete the waits that these completions end without waking their jobs, and remove them from `waits_of`."""
    over = [one for call in completions for one in waits_of[call] if is_gathered(one)]
    if over:
        waits_of.update({call: [one for one in waits_of[call] if not is_gathered(one)] for call in completions})
        writer.add(
            RoundWrite(tuple(Change([Drop(AWAITS, one.id)], [Expect(AWAITS, one.id, one.version)]) for one in over))
        )


def unawaited(store: FlowStore, children: Sequence[str]) -> set[str]:
    """Return those of these ended children for which no job sleeps. None will: it checks after registering its wait."""
    return {
        call.mailbox_id
        for call, parents in waiters(store, [WakeRequest(child, "") for child in children]).items()
        if not parents
    }


def waiters(store: FlowStore, calls: Sequence[WakeRequest]) -> dict[WakeRequest, list[KvEntry]]:
    """Return the `awaits` entries that each call is meant for."""
    waiting: dict[str, Sequence[KvEntry]] = {}
    for mailbox_ids in in_parts(list(dict.fromkeys(call.mailbox_id for call in calls)), CALLS_MAX):
        waiting.update(
            zip(
                mailbox_ids,
                store.read_entries([InList(AWAITS, mailbox_id) for mailbox_id in mailbox_ids]).entries,
                strict=True,
            )
        )
    return {call: called(call, waiting[call.mailbox_id]) for call in calls}


def _calls_after_purge(store: FlowStore, epoch: Epoch, found: FlowChanges) -> list[WakeRequest]:
    """Return calls for the parents of purged children. Their waits went with those, and are written again."""
    gone = {one.job_id for one in found.feed if one.state is JobState.FORGOTTEN}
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
            [Change([put_awaits(one.mailbox_id, one, number=-1)], owner=one.mailbox_id) for one in waits], epoch
        )
    return [WakeRequest(job_id, "") for job_id in parents]


def _seen(store: FlowStore, waits_of: Mapping[WakeRequest, Sequence[KvEntry]], now_ms: int) -> WakeSnapshot:
    """Read the states of the calls' mailbox owners and waiters."""
    job_ids = [*(call.mailbox_id for call in waits_of), *(waiter_of(one) for some in waits_of.values() for one in some)]
    states = states_of(store, list(dict.fromkeys(job_ids)))
    delayed = [job_id for job_id, state in states.items() if state is JobState.DELAYED]
    holders = holds_of(store, delayed)
    return WakeSnapshot(now_ms, states, holders)
