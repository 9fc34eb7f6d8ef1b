"""What becomes of a job whose run ended: the executor's view of the end turned into the store's outcome.

An attempt is charged for what the job itself did (an exception, a timeout, the death of a child that ran nothing else),
a loss for what ended it from outside. A run that its node cut off because it stops costs nothing, however often: that
tells nothing against the job. Its error (`Interrupted`) stays in the job's history.

An at_most_once job whose handle() has begun is never asked for again: what would be a retry or a snooze fails for good,
and the error says so; what becomes of a loss the store decides.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from callboard.core.checks import DELAY_MAX_S
from callboard.core.definitions.retry import backoff
from callboard.core.error_record import decode_error, encode_error
from callboard.core.errors import CodecError
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.leader.unroutable import shelf_line
from callboard.core.lifecycle import isolated
from callboard.core.limits.permits import AGAIN_S, PAUSE_MIN_S
from callboard.core.records import Backoff, ErrorRecord, Held, Outcome, OutcomeKind, Step, TakenJob
from callboard.core.storage.key_fingerprints import needed

UNKNOWN_JOB_DELAY_S: Final = 5.0
"""A job that must run alone, and that this node does not know or can't open, waits this long for its next node.

All others are put on a shelf: see `core/leader/unroutable.py`.
"""

_BACKOFF: Final = Backoff(60.0)


class QueueDefaults(NamedTuple):
    """What holds where neither the push nor the job's class says anything."""

    max_attempts: int = 3
    timeout_s: float = 300.0
    backoff: Backoff = _BACKOFF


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
_SLEPT_ONCE: Final = encode_error(ErrorRecord(
    "PermanentError", "it would sleep or wait, and start again after that, but it is at_most_once: it never starts "
    "twice; leave that option out, and do in a step what must be done once"))
_MADE_ROOM: Final = encode_error(ErrorRecord("Snooze", "it ended early, as its node was stopping"))


def outcome_of(end: RunEnd, held: Held, job: TakenJob, defaults: QueueDefaults, draw: float) -> Outcome:
    """The outcome to report for one run's end.

    Args:
        end: from the executor.
        held: the row's name, for the store.
        job: as it was taken.
        defaults: of the job's queue on this node; the job's own numbers go first.
        draw: a random number in [0, 1) for the backoff's jitter.
    """
    unfit = end.result if end.kind is EndKind.RAISED else None
    if end.kind is EndKind.UNKNOWN_JOB or unfit is not None:
        return _not_known(held, job, (unfit or b"").decode("ascii", "replace"))
    uncharged = _UNCHARGED.get(end.kind)
    if uncharged is not None:
        return Outcome(held, uncharged, result=end.result)
    if not (job.at_most_once and job.step is Step.HANDLE):
        if end.kind is EndKind.DISPLACED:
            return Outcome(held, OutcomeKind.SNOOZED)  # it had begun, so it is not as if it had never started
        if end.kind is EndKind.INTERRUPTED:  # the same, but it keeps its place in the queue
            return Outcome(held, OutcomeKind.HANDED_BACK, error=encode_error(_error(end)))
    if end.kind in _OWN_DOING:
        hook = job.step is Step.FAILED_HOOK and end.kind is not EndKind.ASLEEP
        return _failed_hook(end, held, job) if hook else _attempt(end, held, job, defaults, draw)
    error = _error(end)
    if end.kind is EndKind.INTERRUPTED:
        error = error._replace(message=f"{error.message}, and it is at_most_once: it never starts twice")
    return Outcome(held, OutcomeKind.LOST, error=encode_error(error))  # by what it did not do itself


def while_stopping(outcome: Outcome) -> Outcome:
    """The outcome on a node that is stopping: a job that asked to run again at once has made room for the stop.

    So it keeps its place in the queue, as if it had been cut off.
    """
    if outcome.kind is not OutcomeKind.SNOOZED or outcome.delay_s > 0:
        return outcome
    return outcome._replace(kind=OutcomeKind.HANDED_BACK, error=_MADE_ROOM)


def with_pause(outcome: Outcome, end: RunEnd, job: TakenJob) -> Outcome:
    """A job with keys that asks to run again at once makes a short pause, in which others can have its keys."""
    if job.gated and outcome.kind is OutcomeKind.SNOOZED and end.kind is EndKind.RAISED:
        return outcome._replace(delay_s=max(outcome.delay_s, PAUSE_MIN_S))
    return outcome


def not_let_in(job: TakenJob) -> Outcome:
    """The outcome of a job that has no leave to start: uncharged, it waits until the leader lets it in anew."""
    return Outcome(job.held, OutcomeKind.PUT_OFF if job.at_most_once else OutcomeKind.SNOOZED, AGAIN_S)


def not_opened(held: Held, job: TakenJob) -> Outcome:
    """The outcome of a job whose data this node can't open: it waits, uncharged, for one that can."""
    return _not_known(held, job, needed(job.body))


def _not_known(held: Held, job: TakenJob, mark: str = "") -> Outcome:
    if isolated(job.losses):  # at_most_once: it is its failed(), for its handle() ends with the first loss
        return Outcome(held, OutcomeKind.SNOOZED, UNKNOWN_JOB_DELAY_S)
    return Outcome(held, OutcomeKind.NOT_KNOWN, shelf=shelf_line(job.queue, job.name, mark))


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
    else:
        delay_s = backoff(defaults.backoff if job.backoff is None else job.backoff, job.attempt, draw)
    return Outcome(held, OutcomeKind.RETRY, delay_s, error)


def _failed_hook(end: RunEnd, held: Held, job: TakenJob) -> Outcome:
    """failed() itself failed: it had its run, and what the job failed of stays the reason on the failed list."""
    hook = _error(end)
    try:
        reason = decode_error(job.error) if job.error is not None else ErrorRecord(hook.kind, "the job failed")
    except CodecError:  # whatever a hostile row held, the job still ends on the failed list
        reason = ErrorRecord(hook.kind, "the job failed; its error can't be read")
    note = f"its failed() ended with {hook.kind}: {hook.message}"[:500]
    message = f"{reason.message[:1_400]}; {note}"
    return Outcome(held, OutcomeKind.FAILED, error=encode_error(reason._replace(message=message)))


def _once(end: RunEnd) -> ErrorRecord:
    """The error of a run that would come again, of a job that never starts twice."""
    error = _error(end)
    if end.snooze_s is not None:
        wish = f"it asked to be run again in {_bounded_s(end.snooze_s):g} s"
    elif end.retry_after_s is not None:
        wish = f"it asked to be tried again in {_bounded_s(end.retry_after_s):g} s"
    else:
        return error
    return error._replace(message=f"{error.message[:1_800]}; {wish}, but it is at_most_once: it never starts twice")


def _error(end: RunEnd) -> ErrorRecord:
    return _UNEXPLAINED[end.kind] if end.error is None else end.error


def _bounded_s(wish_s: float) -> float:
    """A job's own wish comes from user code: 0 to ten years, and 0 for what is no number."""
    return 0.0 if math.isnan(wish_s) else min(max(wish_s, 0.0), DELAY_MAX_S)
