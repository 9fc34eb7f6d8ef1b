"""Refused jobs: sagas without a deliberate error, and children that callboard itself has failed.

Nothing is undone until an operator decides. The run stores a mark in its saga, and a `refused` entry as an index. Both
last until a retry reads the job's steps, or the job is cancelled or gone. The leader stores them for a marked saga
whose run could not, and such a job counts as refused from its failure on. `docs/internals/durable.md` has the rules.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.durable.dependents import drop_mark, mark_id, marked, put_mark
from callboard.core.durable.ending import Mark
from callboard.core.execution.run_entries import SAGA_CHECK_MS, TOPIC, put_saga
from callboard.core.kv.kinds import REFUSED, SAGA, UNDO
from callboard.core.kv.store import entries_by_id, scan
from callboard.core.kv.values import Change, Drop, Expect, InList, Put
from callboard.core.records import JobState
from callboard.core.storage.end_errors import has_expired
from callboard.core.storage.ids import CHILD
from callboard.core.storage.job_states import IDS_MAX, in_parts, states_of
from callboard.core.storage.key_lists import serial_key

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import FlowChanges, JobRecord

_CHANGES_MAX: Final = 100
ASK_NEXT_SAGA: Final = InList(SAGA, limit=1)


def put_refusal(job_id: str, kept_key: str) -> list[Put]:
    """Return the writes that record a refusal. `kept_key` is the serial key whose turn the job keeps, or empty."""
    marks = [Mark.REFUSED, Mark.KEEPS_TURN] if kept_key else [Mark.REFUSED]
    return [*(put_mark(job_id, mark) for mark in marks), Put(REFUSED, job_id, kept_key.encode(), from_now=True)]


def refuse(job: JobRecord, marks: Collection[Mark], expects: Sequence[Expect]) -> Change:
    """Return the change that refuses a failed saga."""
    kept_key = serial_key(job.key_spec) if Mark.KEEPS_TURN in marks else None
    return Change([*put_refusal(job.id, kept_key or ""), put_saga(job.id, 0)], expects, notify=[TOPIC])


def refuse_now(store: JobStore, job_ids: Sequence[str] | None) -> None:
    """Store the refusals that the leader has yet to: of these jobs, or of all.

    It would take the deletion of such a job for a purge, and undo it.
    """
    for page in scan(store, SAGA, IDS_MAX) if job_ids is None else [entries_by_id(store, SAGA, job_ids).values()]:
        _refuse_failed(store, {entry.id: entry for entry in page})


def _refuse_failed(store: JobStore, sagas: Mapping[str, KvEntry]) -> None:
    jobs = _failed_with_mark(store, list(sagas))
    keeping = marked(store, [job.id for job in jobs], Mark.KEEPS_TURN)
    changes = [
        refuse(job, [Mark.KEEPS_TURN] if job.id in keeping else [], [Expect(SAGA, job.id, sagas[job.id].version)])
        for job in jobs
    ]
    for first in range(0, len(changes), _CHANGES_MAX):
        store.apply_changes(changes[first : first + _CHANGES_MAX], durable=True)


def _failed_with_mark(store: JobStore, job_ids: Sequence[str]) -> list[JobRecord]:
    """Return those of these jobs that have failed without a deliberate error."""
    return [
        job
        for part in in_parts(sorted(marked(store, job_ids, Mark.COMPENSATE_ON)))
        for job in store.records(part)
        if job.state is JobState.FAILED and not has_expired(job)
    ]


def decided_until_ms(next_saga: Sequence[KvEntry], now_ms: int) -> int:
    """Return the time up to which the leader has seen the failures of sagas, given the answer to ASK_NEXT_SAGA.

    A running saga is checked each second. One more allows for a job that fails during its check.
    """
    return min([now_ms, *(entry.position - 2 * SAGA_CHECK_MS for entry in next_saga)])


def drop_refusal(job_id: str) -> list[Drop]:
    """Return the deletion of those entries."""
    return [drop_mark(job_id, Mark.REFUSED), Drop(REFUSED, job_id)]


def end_refusal(
    job_id: str,
    state: JobState | None,
    expects: Sequence[Expect],
    saga_data: bytes | None = None,
) -> Change:
    """Return the change after which a job ends like any other. A child's workflow learns of its failure only now."""
    feed_items: list[tuple[str, JobState, bytes | None]] = []
    if job_id.startswith(CHILD) and state is JobState.FAILED:
        feed_items.append((job_id, state, None))
    writes: list[Put | Drop] = [
        *drop_refusal(job_id),
        drop_mark(job_id, Mark.COMPENSATE_ON),
        put_saga(job_id, 0, saga_data),
    ]
    return Change(writes, expects, feed_items=feed_items, notify=[TOPIC])


def refused_among(store: JobStore, job_ids: Sequence[str] | None) -> set[str]:
    """Return those of these jobs, or of all, that are refused. One that was just retried may be among them."""
    if job_ids is None:
        return {entry.id for page in scan(store, REFUSED, IDS_MAX) for entry in page}
    return {job.id for job in _failed_with_mark(store, job_ids)}.union(entries_by_id(store, REFUSED, job_ids))


def release(store: JobStore, job_id: str) -> bool:
    """Let a refused job be undone. Return False if it is not refused, or has not failed."""
    for kind, entry_id in ((REFUSED, job_id), (UNDO, mark_id(job_id, Mark.COMPENSATE_ON))):
        for entry in entries_by_id(store, kind, [entry_id]).values():
            state = store.job_states([job_id]).get(job_id)
            change = end_refusal(job_id, state, [Expect(kind, entry_id, entry.version)])
            return store.apply_changes([change], durable=True).done[0] and state is JobState.FAILED
    return False


def no_longer_failed(store: JobStore, job_ids: Sequence[str] | None) -> list[str]:
    """Return the refused ones among these jobs, or among all, that an operator has just retried or forgotten."""
    refused = sorted(refused_among(store, job_ids))
    states = states_of(store, refused)
    return [job_id for job_id in refused if states.get(job_id) is not JobState.FAILED]


def with_refused_as_waiting(
    store: JobStore, found: FlowChanges, states: Mapping[str, JobState]
) -> tuple[FlowChanges, Mapping[str, JobState]]:
    """Hide the failures of refused children from their workflows, so that their parents sleep on."""
    ends = [*((one.job_id, one.state) for one in found.feed), *states.items()]
    refused = refused_among(
        store, [job_id for job_id, state in ends if state is JobState.FAILED and job_id.startswith(CHILD)]
    )
    if not refused:
        return found, states

    def shown(job_id: str, state: JobState) -> JobState:
        return JobState.WAITING if state is JobState.FAILED and job_id in refused else state

    return (
        found._replace(feed=tuple(one._replace(state=shown(one.job_id, one.state)) for one in found.feed)),
        {job_id: shown(job_id, state) for job_id, state in states.items()},
    )
