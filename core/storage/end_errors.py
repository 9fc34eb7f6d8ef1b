"""The errors of jobs that end without a report from a node, because the node is gone or the job expired."""

from __future__ import annotations

from typing import Final

from callboard.core.error_record import encode_error
from callboard.core.lifecycle import Event, Holding
from callboard.core.records import ErrorRecord, JobRecord, OutcomeKind
from callboard.core.storage.history import may_have_run, runs_in

EXPIRED: Final = encode_error(ErrorRecord("Expired", "it had not started when its time was up (`expires`)"))
"""The error of a job that expired before it ran."""
BEGUN_EXPIRED: Final = encode_error(
    ErrorRecord("Expired", "its time was up (`expires`) while it waited to run again; a part of its work may be done")
)
"""The error of a job that expired while it slept or waited for a retry."""
FLOW_EXPIRED: Final = encode_error(ErrorRecord("Expired", "its steps were not all done by its deadline (`expires`)"))
"""The error of an expired workflow."""
CLOSED: Final = "it closed its session with the job still running"
"""The reason for a loss when the node closed its session."""
PROCESS_ENDED: Final = "its process has ended"
"""The reason for a loss when the node is proven dead."""
_LOST: Final = encode_error(ErrorRecord("NodeLost", "the process that ran the job vanished"))
_SNOOZED_ONCE: Final = encode_error(
    ErrorRecord("Snooze", "it asked to be run again later, but it starts at most once (`at_most_once`)")
)
_FINAL: Final = frozenset({Event.QUARANTINE, Event.LOSE_ONCE, Event.LOSE_ONCE_TO_HOOK, Event.FAIL, Event.FAIL_TO_HOOK})


def expiry_error(history: bytes | None, *, flow: bool) -> bytes:
    """Return the error of a job, or a workflow, that expires with this history."""
    if flow:
        return FLOW_EXPIRED
    return BEGUN_EXPIRED if may_have_run(runs_in(history)) else EXPIRED


def expiry_event(error: bytes, *, has_hook: bool, cancels: bool) -> Event:
    """Return the event for this `expiry_error`: a job that has started fails, unless its expiry always `cancels` it."""
    if cancels or error != BEGUN_EXPIRED:
        return Event.EXPIRE
    return Event.EXPIRE_TO_HOOK if has_hook else Event.EXPIRE_STARTED


def has_expired(job: JobRecord | None) -> bool:
    """Return True if a job has expired after it had started."""
    return job is not None and job.error == BEGUN_EXPIRED


def node_lost(node: str, reason: str) -> bytes:
    """Return the error of an execution whose session has ended."""
    return encode_error(ErrorRecord("NodeLost", f"node {node} was lost: {reason}"))


def node_stopped(node: str) -> bytes:
    """Return the error of an execution whose node was shutting down."""
    return encode_error(ErrorRecord("Interrupted", f"node {node} stopped before the job was done"))


def release_error(job: Holding, event: Event, error: bytes) -> bytes | None:
    """Return the error to record for a job whose session has ended: none if it is known not to have started."""
    return None if event is Event.RELEASE and job.careful and not job.started else error


def error_at_end(event: Event, kind: OutcomeKind, error: bytes | None) -> bytes | None:
    """Return the error that the node reported or, if there is none and the job fails, a default one."""
    if error is not None or event not in _FINAL:
        return error
    return {OutcomeKind.LOST: _LOST, OutcomeKind.SNOOZED: _SNOOZED_ONCE, OutcomeKind.ASLEEP: _SNOOZED_ONCE}.get(kind)
