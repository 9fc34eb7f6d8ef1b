"""Refused jobs: sagas and children that callboard itself has failed. Nothing is undone until an operator decides.

The run stores a mark in its saga, and a `refused` entry as an index. Both last until a retry reads the job's steps, or
the job is cancelled or gone. `docs/internals/durable.md` has the rules.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.durable.dependents import drop_mark, put_mark
from callboard.core.durable.ending import Mark
from callboard.core.execution.run_entries import TOPIC, put_saga
from callboard.core.kv.kinds import REFUSED
from callboard.core.kv.store import KvStore, entries_by_id, scan
from callboard.core.kv.values import Change, Drop, Expect, Put
from callboard.core.records import JobState
from callboard.core.storage.ids import CHILD
from callboard.core.storage.job_states import IDS_MAX, states_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import FlowChanges


def put_refusal(job_id: str, kept_key: str) -> list[Put]:
    """Return the writes that record a refusal. `kept_key` is the serial key whose turn the job keeps, or empty."""
    marks = [Mark.REFUSED, Mark.KEEPS_TURN] if kept_key else [Mark.REFUSED]
    return [*(put_mark(job_id, mark) for mark in marks), Put(REFUSED, job_id, kept_key.encode(), from_now=True)]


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
    return Change(
        [*drop_refusal(job_id), put_saga(job_id, 0, saga_data)], expects, feed_items=feed_items, notify=[TOPIC]
    )


def refused_among(store: KvStore, job_ids: Sequence[str] | None) -> set[str]:
    """Return those of these jobs, or of all, that are refused. One that was just retried may be among them."""
    if job_ids is None:
        return {entry.id for page in scan(store, REFUSED, IDS_MAX) for entry in page}
    return set(entries_by_id(store, REFUSED, job_ids))


def release(store: JobStore, job_id: str) -> bool:
    """Let a refused job be undone. Return False if it is not refused, or has not failed."""
    for entry in entries_by_id(store, REFUSED, [job_id]).values():
        state = store.job_states([job_id]).get(job_id)
        change = end_refusal(job_id, state, [Expect(REFUSED, job_id, entry.version)])
        return store.apply_changes([change], durable=True).done[0] and state is JobState.FAILED
    return False


def no_longer_failed(store: JobStore, job_ids: Sequence[str] | None) -> list[str]:
    """Return the refused ones among these jobs, or among all, that an operator has just retried or forgotten."""
    refused = sorted(refused_among(store, job_ids))
    states = states_of(store, refused)
    return [job_id for job_id in refused if states.get(job_id) is not JobState.FAILED]


def with_refused_as_waiting(
    store: KvStore, found: FlowChanges, states: Mapping[str, JobState]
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
