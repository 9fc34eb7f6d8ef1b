"""Translation of an execution's end, as the executor saw it, into an outcome for the store.

A job is charged an attempt for its own failures: an exception, a timeout, or the death of a process that ran nothing
else. It is charged a loss for outside causes. An interruption by its node's shutdown is always free, since the job is
not at fault; the error `Interrupted` stays in its history.

An at_most_once job never runs again once its handle() has started. A retry or snooze fails it permanently, and the
error says so. The store decides the effect of a loss.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from callboard.core.body import retry_delays_in
from callboard.core.checks import DELAY_MAX_S
from callboard.core.definitions.retry import DEFAULT_BACKOFF, DEFAULT_MAX_ATTEMPTS, backoff, listed_delay_s
from callboard.core.error_record import UNREADABLE, encode_error, read_error
from callboard.core.errors import Snooze
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.leader.unroutable import unroutable_list
from callboard.core.lifecycle import isolated
from callboard.core.records import Backoff, ErrorRecord, Held, Outcome, OutcomeKind, Step, TakenJob
from callboard.core.storage.payload_keys import needed
from callboard.core.storage.permits import AGAIN_S, PAUSE_MIN_S

UNKNOWN_JOB_DELAY_S: Final = 5.0
"""The delay before reassigning an isolated job that this node does not define or can't decrypt.

Other such jobs become unroutable: see `core/leader/unroutable.py`.
"""


class QueueDefaults(NamedTuple):
    """The settings that apply if neither the push nor the job's definition gives a value."""

    max_attempts: int = DEFAULT_MAX_ATTEMPTS
    timeout_s: float = 300.0
    backoff: Backoff = DEFAULT_BACKOFF
    retry_delays_s: tuple[float, ...] | None = None


_UNCHARGED: Final = {
    EndKind.COMPLETED: OutcomeKind.COMPLETED,
    EndKind.NOT_STARTED: OutcomeKind.HANDED_BACK,
    EndKind.CANCELLED: OutcomeKind.CANCELLED,
    EndKind.UNKNOWN_JOB: OutcomeKind.NOT_KNOWN,
}
_OWN_DOING: Final = frozenset({EndKind.RAISED, EndKind.TIMED_OUT, EndKind.CHILD_DIED, EndKind.ASLEEP})
_UNEXPLAINED: Final = {
    EndKind.RAISED: ErrorRecord("Exception", "the job raised, and nothing more is known"),
    EndKind.TIMED_OUT: ErrorRecord("Timeout", "the job ran longer than its timeout"),
    EndKind.CHILD_DIED: ErrorRecord("ChildDied", "the job's process ended under it"),
    EndKind.NEIGHBOUR_DIED: ErrorRecord("ChildDied", "the process ended while several jobs ran in it"),
    EndKind.DISPLACED: ErrorRecord("ChildDied", "its process was killed for the sake of another job"),
    EndKind.INTERRUPTED: ErrorRecord("Interrupted", "the node stopped before the job was done"),
}
_SLEPT_ONCE: Final = encode_error(
    ErrorRecord(
        "PermanentError",
        "it would sleep or wait, and start again after that, but it is at_most_once: it never starts "
        "twice; leave that option out, and do in a step what must be done once",
    )
)
_MADE_ROOM: Final = encode_error(ErrorRecord("Snooze", "it ended early, as its node was stopping"))


def outcome_of(end: RunEnd, held: Held, job: TakenJob, defaults: QueueDefaults, draw: float) -> Outcome:
    """Return the outcome to report for the end of an execution.

    Args:
        end: The executor's report.
        held: The job's identity in the store.
        job: The job as it was fetched.
        defaults: This node's settings for the job's queue. The job's own options override them.
        draw: A random number in [0, 1) for the backoff's jitter.
    """
    unfit = end.result if end.kind is EndKind.RAISED else None
    if end.kind is EndKind.UNKNOWN_JOB or unfit is not None:
        return _not_known(held, job, (unfit or b"").decode("ascii", "replace"))
    uncharged = _UNCHARGED.get(end.kind)
    if uncharged is not None:
        return Outcome(held, uncharged, result=end.result, state=end.state)
    if not (job.at_most_once and job.step is Step.HANDLE):
        if end.kind is EndKind.DISPLACED:
            return Outcome(held, OutcomeKind.SNOOZED)  # it had started, so it can't just be released
        if end.kind is EndKind.INTERRUPTED:  # also free, but it keeps its position in the queue
            return Outcome(held, OutcomeKind.HANDED_BACK, error=encode_error(_error(end)))
    if end.kind in _OWN_DOING:
        hook = job.step is Step.FAILED_HOOK and end.kind is not EndKind.ASLEEP
        return _failed_hook(end, held, job) if hook else _attempt(end, held, job, defaults, draw)
    error = _error(end)
    if end.kind is EndKind.INTERRUPTED:
        error = error._replace(message=f"{error.message}, and it is at_most_once: it never starts twice")
    return Outcome(held, OutcomeKind.LOST, error=encode_error(error))  # not the job's own fault


def while_stopping(outcome: Outcome) -> Outcome:
    """Adjust an outcome on a stopping node, where `Snooze(0)` means that the job yielded to the shutdown.

    Such a job keeps its position in the queue, as if it had been interrupted.
    """
    if outcome.kind is not OutcomeKind.SNOOZED or outcome.delay_s > 0:
        return outcome
    return outcome._replace(kind=OutcomeKind.HANDED_BACK, error=_MADE_ROOM)


def with_pause(outcome: Outcome, end: RunEnd, job: TakenJob) -> Outcome:
    """Apply a minimum delay to the snooze of a job with limit keys, so that other jobs can get those keys."""
    if job.limited and outcome.kind is OutcomeKind.SNOOZED and end.kind is EndKind.RAISED:
        return outcome._replace(delay_s=max(outcome.delay_s, PAUSE_MIN_S))
    return outcome


def frees_keys(outcome: Outcome, end: RunEnd, job: TakenJob) -> bool:
    """Return whether another job may take over a run's limit keys before its outcome is stored.

    The job must not need them again at once, for another attempt or for its failed().
    """
    if outcome.kind is OutcomeKind.FAILED:
        return not job.has_failed_hook
    # Any subclass of Snooze may be a Throttled, after which the keys must wait.
    is_snooze = outcome.kind is OutcomeKind.SNOOZED and end.error is not None and end.error.kind == Snooze.__name__
    if is_snooze or outcome.kind in {OutcomeKind.RETRY, OutcomeKind.ASLEEP}:
        return outcome.delay_s >= PAUSE_MIN_S
    return outcome.kind is OutcomeKind.COMPLETED


def not_admitted(job: TakenJob) -> Outcome:
    """Return the outcome of a job without a start permit: it waits, uncharged, to be admitted again."""
    return Outcome(job.held, OutcomeKind.PUT_OFF, AGAIN_S)


def not_opened(held: Held, job: TakenJob) -> Outcome:
    """Return the outcome of a job that this node can't decrypt: it waits, uncharged, for a node that can."""
    return _not_known(held, job, needed(job.body))


def _not_known(held: Held, job: TakenJob, mark: str = "") -> Outcome:
    if isolated(job.losses):
        return Outcome(held, OutcomeKind.PUT_OFF, UNKNOWN_JOB_DELAY_S)
    return Outcome(held, OutcomeKind.NOT_KNOWN, shelf=unroutable_list(job.queue, job.name, mark))


def _attempt(end: RunEnd, held: Held, job: TakenJob, defaults: QueueDefaults, draw: float) -> Outcome:
    if end.kind is EndKind.ASLEEP:
        if job.at_most_once and job.step is Step.HANDLE:
            return Outcome(held, OutcomeKind.FAILED, error=_SLEPT_ONCE)
        return Outcome(held, OutcomeKind.ASLEEP, _bounded_s(end.snooze_s or 0.0))
    if job.at_most_once:
        return Outcome(held, OutcomeKind.FAILED, error=encode_error(_once(end)))
    if end.snooze_s is not None:
        return Outcome(held, OutcomeKind.SNOOZED, _bounded_s(end.snooze_s))
    error = encode_error(_error(end))
    attempts = defaults.max_attempts if job.max_attempts is None else job.max_attempts
    if end.permanent or job.attempt >= attempts:
        return Outcome(held, OutcomeKind.FAILED, error=error)
    if end.retry_after_s is not None:
        delay_s = _bounded_s(end.retry_after_s)
    elif delays_s := defaults.retry_delays_s if job.backoff is None else retry_delays_in(job.body):
        delay_s = listed_delay_s(delays_s, job.attempt)
    else:
        delay_s = backoff(defaults.backoff if job.backoff is None else job.backoff, job.attempt, draw)
    return Outcome(held, OutcomeKind.RETRY, delay_s, error)


def _failed_hook(end: RunEnd, held: Held, job: TakenJob) -> Outcome:
    """Return the outcome of a failure in failed(). It is not retried, and the job keeps its original error."""
    hook = _error(end)
    reason = ErrorRecord(hook.kind, "the job failed") if job.error is None else read_error(job.error)
    if reason is UNREADABLE:  # the job must end as failed even if its row is corrupt
        reason = ErrorRecord(hook.kind, "the job failed; its error can't be read")
    remark = f"its failed() ended with {hook.kind}: {hook.message}"[:500]
    message = f"{reason.message[:1_400]}; {remark}"
    return Outcome(held, OutcomeKind.FAILED, error=encode_error(reason._replace(message=message)))


def _once(end: RunEnd) -> ErrorRecord:
    """Return the error of an at_most_once job, mentioning any request to run again."""
    error = _error(end)
    if end.snooze_s is not None:
        request = f"it asked to be run again in {_bounded_s(end.snooze_s):g} s"
    elif end.retry_after_s is not None:
        request = f"it asked to be tried again in {_bounded_s(end.retry_after_s):g} s"
    else:
        return error
    return error._replace(message=f"{error.message[:1_800]}; {request}, but it is at_most_once: it never starts twice")


def _error(end: RunEnd) -> ErrorRecord:
    return _UNEXPLAINED[end.kind] if end.error is None else end.error


def _bounded_s(requested_s: float) -> float:
    """Clamp a delay from user code to between 0 and ten years. NaN becomes 0."""
    return 0.0 if math.isnan(requested_s) else min(max(requested_s, 0.0), DELAY_MAX_S)
