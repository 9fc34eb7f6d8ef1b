"""The leader's part in sagas: cancel the children of a job that did not complete, then push its compensations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import CodecError, QueueFull
from callboard.core.kv import sagas, tags
from callboard.core.kv.job_states import in_parts, states_of
from callboard.core.kv.runs import DATA, SAGA, SAGA_CHECK_MS, UNDO, put_saga, undone_id
from callboard.core.kv.values import Change, Drop, Expect, InList, Move, Put, Sweep
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import plan_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch

Logged = tuple[str, dict[str, str]]
"""An event's name and fields."""
_BATCH: Final = 100
_STUCK_MS: Final = 10_000


def check_sagas(store: JobStore, epoch: Epoch) -> list[Logged]:
    """Check a batch of due sagas, and return the events to log."""
    found = store.notes([InList(SAGA, limit=_BATCH, last=None)], epoch)
    # Jobs are read after their entries, and each run writes its entry first, so a retried job is never undone.
    jobs = {job.id: job for job in store.records([saga.id for saga in found.notes[0]])}
    changes: list[Change] = []
    logged: list[Logged] = []
    for saga in found.notes[0]:
        job = jobs.get(saga.id)
        state = JobState.FORGOTTEN if job is None else job.state
        if job is not None and state in LIVE:
            changes.append(_later(saga, sagas.next_check_ms(job, found.now_ms)))
        elif not sagas.needs_undo(saga, state):
            changes.append(_closed(saga))
        else:
            try:
                logged += _undo(store, epoch, saga, state)
            except (CodecError, QueueFull) as error:
                changes.append(_later(saga, _STUCK_MS))
                logged.append(("dispatcher.compensation_delayed", {"job": saga.id, "error": error.message}))
    if changes:
        store.note(changes, epoch)
    return logged


def _later(saga: KvEntry, after_ms: int) -> Change:
    return Change([put_saga(saga.id, after_ms)], [Expect(SAGA, saga.id, saga.version)])


def _closed(saga: KvEntry, *more: Put) -> Change:
    return Change([Drop(SAGA, saga.id), Sweep(UNDO, saga.id), *more], [Expect(SAGA, saga.id, saga.version)])


def _undo(store: JobStore, epoch: Epoch, saga: KvEntry, state: JobState) -> list[Logged]:
    entries = [sagas.undo_in(note) for note in store.notes([InList(UNDO, saga.id)]).notes[0]]
    compensations = [entry for entry in entries if not isinstance(entry, str)]
    change = _stop_children(store, saga, [entry for entry in entries if isinstance(entry, str)])
    if change is not None or not compensations:
        store.note([change or _closed(saga)], epoch)
        return []
    flow_id = sagas.undo_workflow_id(saga.id)
    if store.job_states([flow_id]) or store.flow(flow_id):  # an earlier job had the same id
        flow_id = sagas.undo_workflow_id(saga.id, saga.version)
    jobs = sagas.workflow_of(flow_id, compensations)
    tags.index(store, jobs)
    change = _closed(saga) if state is JobState.FORGOTTEN else _closed(
        saga, Put(DATA, undone_id(saga.id), flow_id.encode(), saga.id))._replace(owner=saga.id)
    pushed = store.note([change._replace(jobs=jobs)], epoch, durable=True).done[0]
    return [("dispatcher.compensation_started", {"job": saga.id, "workflow": flow_id})] if pushed else []


def _stop_children(store: JobStore, saga: KvEntry, children: Sequence[str]) -> Change | None:
    """Return the change that cancels the children or waits for them; None once none of their jobs can run."""
    if live := [child for child, state in states_of(store, children).items() if state in LIVE]:
        return _later(saga, 0)._replace(moves=[Move(child, Event.CANCEL) for child in next(in_parts(live))])
    started = [step.job_id(row.flow, place) for part in in_parts(children) for row in store.flows(part)
               for step in plan_of(row).steps for place in step.places(At.OPEN, At.STOPS)]
    return None if LIVE.isdisjoint(states_of(store, started).values()) else _later(saga, SAGA_CHECK_MS)
