"""The record that a run has reached its end, which decides between a task's own callbacks and the errbacks of a loss.

The store takes it only while the run holds its job. So whoever reports the loss afterwards knows for certain.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Change, Put
from callboard.core.lifecycle import Event
from callboard.core.records import JobState

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, Token

_FAILURES: Final = (Event.LOSE_ONCE_TO_HOOK.value, Event.FAIL_TO_HOOK.value)


def holds_job(store: JobStore, job_id: str, token: Token) -> bool:
    """Return True if this run has not been declared lost."""
    job = store.job(job_id)
    return job is not None and job.state is JobState.RUNNING and job.token == token


def claim(store: JobStore, job_id: str, token: Token) -> bool:
    """Record that this run ends its task. Return False if it was declared lost first. Idempotent."""
    change = Change([Put(DATA, _entry_id(job_id, token), b"", job_id)], run=(job_id, token))
    return store.apply_changes([change]).done[0] or _has_claimed(store, job_id, token)


def was_claimed(store: JobStore, job_id: str) -> bool:
    """Return True if the run with which a job has failed had reached its end."""
    job = store.job(job_id)
    failed = [] if job is None else [run for run in job.history if run.end in _FAILURES]
    return bool(failed) and _has_claimed(store, job_id, failed[-1].token)


def has_failed(job: JobRecord) -> bool:
    """Return True if a task has failed. Its job stays live until its `failed` hook has run."""
    ends = [run.end for run in job.history if run.end in (*_FAILURES, Event.OPERATOR_RETRY.value)]
    return bool(ends) and ends[-1] in _FAILURES


def _has_claimed(store: JobStore, job_id: str, token: Token) -> bool:
    return bool(store.read_entries([ByIds(DATA, [_entry_id(job_id, token)])]).entries[0])


def _entry_id(job_id: str, token: Token) -> str:
    epoch, number = token
    return f"ending:{epoch}.{number} {job_id}"
