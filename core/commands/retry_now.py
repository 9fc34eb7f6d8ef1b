"""The admin command that retries a job at once, skipping the rest of its backoff."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.durable.sagas import undone_by
from callboard.core.durable.steps import describe_compensated
from callboard.core.errors import Conflict, NotFound
from callboard.core.kv.values import ABSENT, Change, Expect, Move
from callboard.core.lifecycle import Event
from callboard.core.limits.stored_admission import HOLDS
from callboard.core.records import JobState
from callboard.core.scheduling.replacements import check_not_replaced
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.key_lists import Joined
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, Token


def waits_to_retry(job: JobRecord) -> bool:
    """Return whether the job's last attempt failed and it only waits for its backoff to end."""
    if not job.history or (job.history[-1].end, job.history[-1].token) != (Event.RETRY.value, job.token):
        return False
    return job.state is JobState.DELAYED or (job.state is JobState.WAITING and job.list_name == ADMIT_LATER)


def retry(store: JobStore, job_id: str, token: Token | None) -> None:
    """Retry a failed job like `JobStore.retry_failed`, or end the backoff that follows the run with this token.

    Ending a backoff costs no attempt, and the job's limits still apply.
    """
    if undone_by(store, [job_id]):
        raise Conflict(describe_compensated(job_id), job=job_id)
    check_not_replaced(store, job_id)
    try:
        store.retry_failed(job_id, token)
    except NotFound:
        job = None if token is None else store.job(job_id)
        if job is None or job.token != token or not waits_to_retry(job):
            raise
        if not store.apply_changes([due_now(job, store.store_now_ms())], durable=True).done[0]:
            raise Conflict(
                f"job {job_id} is changing state right now: check it, and try again if it still waits", job=job_id
            ) from None


def due_now(job: JobRecord, now_ms: int) -> Change:
    """Return the change that ends a job's delay, and fails if that is over."""
    if job.state is JobState.WAITING:  # it has keys or a tenant, so it queues for admission from now
        move = Move(job.id, Event.REQUEUE, needed=True, leaves=ADMIT_LATER, list_name=ADMIT_LATER, position=now_ms)
        return Change(moves=[move], feed_items=[(LIMITED, job.state, Joined(1, now_ms, ADMIT_LATER).pack())])
    # While it holds keys, the leader has yet to process its backoff, and would delay it again.
    return Change(expects=[Expect(HOLDS, job.id, ABSENT)], moves=[Move(job.id, Event.WAKE, needed=True)])
