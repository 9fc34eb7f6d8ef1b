"""Store queries for sleeping jobs and the things they wait for."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.core.durable.events import (
    AWAITED_MAX,
    Awaited,
    Receiver,
    all_awaited_by,
    answer_in,
    awaited_at,
    contested_among,
    event_id,
)
from callboard.core.durable.sleepers import Sleeper, is_asleep
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import EVENT
from callboard.core.kv.store import entries_by_id
from callboard.core.lifecycle import LIVE
from callboard.core.storage.ids import MEMBER, flow_of
from callboard.core.storage.job_states import states_of
from callboard.core.workflows.plan import At

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.core.workflows.plan import StepPlan

SCAN_MAX: Final = 200
"""The maximum active jobs read per workflow, and likewise jobs that wait for its events."""
_PER_STEP_MAX: Final = 20
_WAITS_MAX: Final = 50  # per job of a workflow
_LISTED_WAITS_MAX: Final = 10  # per job of a list


def sleeper_of(store: JobStore, job: JobRecord) -> Sleeper | None:
    """Return a job's waits, or None if it is not asleep."""
    return _sleepers(store, [job], all_awaited_by(store, [job.id], AWAITED_MAX))[0] if is_asleep(job) else None


def sleepers_among(store: JobStore, jobs: Sequence[JobRecord]) -> dict[str, Sleeper]:
    """Return the first waits of those jobs that are asleep, by id, in at most five reads."""
    if not (asleep := [job for job in jobs if is_asleep(job)]):
        return {}
    awaited = all_awaited_by(store, [job.id for job in asleep], _LISTED_WAITS_MAX)
    return {one.job.id: one for one in _sleepers(store, asleep, awaited)}


def sleepers_in(store: JobStore, flow: str, steps: Iterable[StepPlan]) -> list[Sleeper]:
    """Sample the sleeping jobs of these workflow steps: the first for each distinct set of waits in a step."""
    active = {step.name: step for step in steps if step.count(At.OPEN, At.AGAIN)}
    if not active:
        return []
    ids = (
        step.job_id(flow, position)
        for step in active.values()
        for position in islice(step.positions(At.OPEN, At.AGAIN), _PER_STEP_MAX)
    )
    # Children of its jobs wait for its events, too.
    receivers = (job_id for job_id in awaited_at(store, flow, SCAN_MAX) if flow_of(job_id) == flow)
    awaited = all_awaited_by(store, list({*islice(ids, SCAN_MAX), *receivers}), _WAITS_MAX)
    ours = sorted(job_id for job_id in awaited if step_name_of(job_id) in active)
    first: dict[object, JobRecord] = {}
    for job in store.records(ours) if ours else ():
        if is_asleep(job):
            first.setdefault((step_name_of(job.id), *((wait.what, wait.name) for wait in awaited[job.id])), job)
    return _sleepers(store, list(first.values()), awaited)


def step_name_of(job_id: str) -> str:
    """Return the name of the step that a workflow's job belongs to."""
    return job_id.partition(MEMBER)[2].partition(MEMBER)[0]


def _sleepers(store: JobStore, jobs: Sequence[JobRecord], awaited: Mapping[str, Sequence[Awaited]]) -> list[Sleeper]:
    waits = [(job, wait) for job in jobs for wait in awaited.get(job.id, ()) if wait.what is not WaitKind.TIME]
    ids = list({event_id(wait.mailbox_id, wait.name) for _, wait in waits if wait.what is WaitKind.EVENT})
    events = entries_by_id(store, EVENT, ids)
    states = states_of(store, list({wait.mailbox_id for job, wait in waits if wait.mailbox_id != job.id}))
    live = {mailbox_id for mailbox_id, state in states.items() if state in LIVE}
    shared = {
        (wait.mailbox_id, wait.name)
        for job, wait in waits
        if wait.what is WaitKind.EVENT and wait.mailbox_id != job.id and wait.mailbox_id in live
    }
    open_events = shared - contested_among(store, shared)
    return [_sleeper(job, awaited.get(job.id, ()), events, live, open_events) for job in jobs]


def _sleeper(
    job: JobRecord,
    waits: Sequence[Awaited],
    events: Mapping[str, KvEntry],
    live: Collection[str],
    open_events: Collection[tuple[str, str]],
) -> Sleeper:
    """Return a job's waits, and the first that has its answer.

    A job waits for one event in several mailboxes: its own, its ancestors' and its workflow's. The event is shown once,
    under the topmost ancestor that still takes it, and for which no other job waits: those are the `open_events`.
    """

    def is_workflows_event(wait: Awaited) -> bool:
        return wait.what is WaitKind.EVENT and wait.mailbox_id != job.id and wait.mailbox_id == flow_of(job.id)

    shown: dict[tuple[WaitKind, str], Awaited] = {}
    answered: list[Awaited] = []
    receiver = Receiver(job.id, [job.id, *{wait.mailbox_id for wait in waits}])
    # The workflow's mailbox is stored first, but comes after the job's own and its ancestors'.
    for wait in sorted(waits, key=is_workflows_event):
        shown_before = shown.setdefault((wait.what, wait.name), wait)
        if wait.what is WaitKind.JOB and wait.mailbox_id not in live:
            answered.append(wait)
        elif wait.what is WaitKind.EVENT:
            event = events.get(event_id(wait.mailbox_id, wait.name))
            if event is not None and (wait.mailbox_id == job.id or _is_for(event, receiver)):
                answered.append(wait)
            elif event is None and shown_before.mailbox_id == job.id and (wait.mailbox_id, wait.name) in open_events:
                shown[wait.what, wait.name] = wait
    return Sleeper(job, tuple(shown.values()), next(iter(answered), None))


def _is_for(event: KvEntry, receiver: Receiver) -> bool:
    """Return False if it is another job's answer or deadline, or can't be read."""
    try:
        answer = answer_in(event)
    except CodecError:
        return False
    return answer.result is not None and not receiver.other_owner(answer)
