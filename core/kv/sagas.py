"""Compensations, and children to cancel, of jobs that may fail. `docs/internals/durable.md` has the rules.

| kind | id | list | position | data |
|---|---|---|---|---|
| `saga` | job | | when the leader checks the job | whether its function has returned |
| `undo` | job and name | job | its number | the job to push, or the id of the child to cancel |
| `data` | `undone` and job | job | | the id of the workflow that runs its compensations |
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.cron import job_data, job_in
from callboard.core.kv.events import event_id
from callboard.core.kv.job_states import in_parts, states_of
from callboard.core.kv.runs import DATA, RETURNED, SAGA, SAGA_CHECK_MS, TOPIC, UNDO, put_saga, undone_id
from callboard.core.kv.values import ByIds, Change, InList, Put
from callboard.core.lifecycle import HELD, LIVE
from callboard.core.records import JobState, NewJob
from callboard.core.storage.ids import FLOW_NAME, MEMBER
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord

COMPENSATIONS_MAX: Final = 100
_SOON_MS: Final = 50
_READY_MS: Final = 60_000
_ASLEEP_MS: Final = 3_600_000
_MAX_BYTES: Final = 2 * FRAME_MAX_BYTES
_ID_MAX: Final = 180


def put_undo(job_id: str, name: str, number: int, undo: NewJob | str) -> Put:
    """Return the write that records a compensation, or a child to cancel."""
    data = encode(undo if isinstance(undo, str) else job_data(undo), max_bytes=_MAX_BYTES, flat=True)
    return Put(UNDO, event_id(job_id, name), data, job_id, number)


def undo_in(note: KvEntry) -> NewJob | str:
    """Decode what `put_undo` wrote. Raises CodecError."""
    found: Any = decode(note.data, max_bytes=_MAX_BYTES)
    try:
        return found if isinstance(found, str) else job_in(found)
    except (TypeError, LookupError, ValueError) as error:
        raise CodecError(f"a compensation of job {note.line} can't be read: another program has written it") from error


def needs_undo(saga: KvEntry, state: JobState | None) -> bool:
    """Return True if a job that is no longer live has not completed. A completed one may be pruned already."""
    if state in (None, JobState.FORGOTTEN):
        return saga.data != RETURNED
    return state is not JobState.COMPLETED


def next_check_ms(job: JobRecord, now_ms: int) -> int:
    """Return the time until a live job is checked again: longer, the longer nothing has happened to it."""
    quiet_ms = now_ms - max(job.taken_ms or 0, job.history[-1].ended_ms if job.history else 0)
    if job.state in HELD:
        return max(_SOON_MS, min(quiet_ms, SAGA_CHECK_MS))
    # An execution that fails before its first step notifies nobody, so also check when the job is due.
    due_ms = job.place if job.state is JobState.WAITING else job.due_ms
    instants = [abs(at_ms - now_ms) for at_ms in (due_ms, job.expires_ms) if at_ms]
    longest_ms = _READY_MS if job.state is JobState.READY else _ASLEEP_MS
    return max(_SOON_MS, min(max(quiet_ms, SAGA_CHECK_MS), longest_ms, *instants))


def undo_workflow_id(job_id: str, salt: int = 0) -> str:
    """Return the id of the workflow that compensates a job; with a salt, one to use if that is taken."""
    plain = f"undo.{job_id.replace(MEMBER, '.')}"[:_ID_MAX]
    return f"{plain}.{sha256(f'{job_id} {salt}'.encode()).hexdigest()[:12]}" if salt else plain


def workflow_of(flow_id: str, compensations: Sequence[NewJob]) -> list[NewJob]:
    """Return a workflow that runs the compensations one by one, the last first, however each ends."""
    steps: list[StepPlan] = []
    jobs: list[NewJob] = []
    for number, job in enumerate(reversed(compensations), 1):
        step = StepPlan(f"{number}-{job.name[:90]}", tuple(one.name for one in steps[-1:]), always=bool(steps),
                        many=False, delay_s=job.delay_s, jobs=bytearray([At.WAITS]))
        steps.append(step)
        jobs.append(replace(job, id=step.job_id(flow_id, 0), waits=True, delay_s=0.0))
    return [NewJob(flow_id, FLOW_NAME, jobs[0].queue, pack_body(steps, "compensations"), waits=True), *jobs]


def undone_by(store: KvStore, job_ids: Sequence[str]) -> dict[str, str]:
    """Return the compensating workflow of each of these jobs that has one; an empty id if it can't be decrypted."""
    (notes,) = store.notes([ByIds(DATA, [undone_id(job_id) for job_id in job_ids])]).notes
    return {note.line: note.data.decode() if note.data.isascii() else "" for note in notes}


def check_now(store: KvStore, job_ids: Sequence[str], epoch: Epoch | None = None) -> None:
    """Have the leader check at once those of these jobs that have something to undo."""
    for part in in_parts(job_ids):
        if found := store.notes([ByIds(SAGA, part)]).notes[0]:
            store.note([Change([put_saga(note.id, 0) for note in found], rings=[TOPIC])], epoch)


def check_ended(store: JobStore) -> None:
    """Have the leader check at once all jobs that have something to undo and are no longer live."""
    job_ids = [note.id for note in store.notes([InList(SAGA)]).notes[0]]
    states = states_of(store, job_ids)
    check_now(store, [job_id for job_id in job_ids if states.get(job_id) not in LIVE])
