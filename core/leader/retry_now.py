"""An operator's order that a job which waits for its next attempt need not wait any longer."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.errors import Conflict, NotFound
from callboard.core.execution.steps import told_compensated
from callboard.core.kv.admission import HOLDS
from callboard.core.kv.sagas import undone_by
from callboard.core.kv.values import ABSENT, Change, Expect, Move
from callboard.core.lifecycle import Event
from callboard.core.limits.wait_lists import Joined
from callboard.core.records import JobState
from callboard.core.storage.change_feed import GATE
from callboard.core.storage.wait_lists import GATE_LATER

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, Token


def waits_to_retry(job: JobRecord) -> bool:
    """Whether its last attempt failed, and it waits for nothing but the time of the next."""
    if not job.history or (job.history[-1].end, job.history[-1].token) != (Event.RETRY.value, job.token):
        return False
    return job.state is JobState.DELAYED or (job.state is JobState.WAITING and job.line == GATE_LATER)


def retry(store: JobStore, job_id: str, token: Token | None) -> None:
    """As `JobStore.retry_failed`; and a job that waits to retry after the run of this very token is due now.

    That costs it nothing, and its limits hold as they did.
    """
    if undone_by(store, [job_id]):
        raise Conflict(told_compensated(job_id), job=job_id)
    try:
        store.retry_failed(job_id, token)
    except NotFound:
        job = None if token is None else store.job(job_id)
        if job is None or job.token != token or not waits_to_retry(job):
            raise
        if not store.note([_due_now(job, store.store_now_ms())], durable=True).done[0]:
            raise Conflict(f"job {job_id} is on its way just now: look at it, and try again if it still waits",
                           job=job_id) from None


def _due_now(job: JobRecord, now_ms: int) -> Change:
    if job.state is JobState.WAITING:  # it has keys or a tenant, and asks to be let in from now on
        move = Move(job.id, Event.STAND_BACK, needed=True, leaves=GATE_LATER, line=GATE_LATER, place=now_ms)
        return Change(moves=[move], tells=[(GATE, job.state, Joined(1, now_ms, GATE_LATER).pack())])
    # While it holds keys, the leader has yet to hear of its pause, and would put it back until then.
    return Change(expects=[Expect(HOLDS, job.id, ABSENT)], moves=[Move(job.id, Event.WAKE, needed=True)])
