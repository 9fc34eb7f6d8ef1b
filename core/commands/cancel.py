"""The cancel of many jobs in one transaction."""

from __future__ import annotations

from itertools import compress
from typing import TYPE_CHECKING, Final

from callboard.core.durable.dependents import marked
from callboard.core.durable.ending import Mark
from callboard.core.execution.run_entries import TOPIC, put_saga
from callboard.core.kv.kinds import REFUSED, SAGA
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import Change, Expect, Move, Unchanged
from callboard.core.lifecycle import HELD, LIVE, Event

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_WAITING: Final = LIVE - HELD


def cancel_waiting(store: JobStore, jobs: Iterable[JobRecord]) -> list[str]:
    """Durably cancel those of these jobs that wait in the store, and return their ids.

    The others need the command `CancelJob`: jobs that a node has, that have failed or may be refused, or that have
    changed since they were read.
    """
    waiting = {job.id: job for job in jobs if job.state in _WAITING}
    sagas = entries_by_id(store, SAGA, list(waiting))
    refusable = {*entries_by_id(store, REFUSED, list(waiting)), *marked(store, list(sagas), Mark.COMPENSATE_ON)}
    changes = {job.id: _change(job, sagas.get(job.id)) for job in waiting.values() if job.id not in refusable}
    if not changes:
        return []
    return list(compress(changes, store.apply_changes(list(changes.values()), durable=True).done))


def _change(job: JobRecord, saga: KvEntry | None) -> Change:
    """Return the change that cancels a job, unless it has run since it was read: it might have become a saga."""
    move = Move(job.id, Event.CANCEL, needed=True, unchanged=Unchanged(job.pushed_ms, job.token, job.list_name))
    if saga is None:
        return Change(moves=[move])
    # The leader does not poll a sleeping saga. The condition locks the entry before the job, as the leader does.
    return Change([put_saga(job.id, 0)], [Expect(SAGA, job.id, saga.version)], moves=[move], notify=[TOPIC])
