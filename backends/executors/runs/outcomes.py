"""The classification of a run that has returned or raised."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.executors.ports import providers
from callboard.backends.executors.runs.endings import Ending, unfit, with_timeout_message
from callboard.backends.executors.runs.error_records import MESSAGE_MAX, describe, in_a_line
from callboard.backends.interpreter.statements import replaces_interruption
from callboard.core.checks import from_now
from callboard.core.definitions.argument_fit import refused
from callboard.core.durable.steps import describe_replayed
from callboard.core.error_record import error_record
from callboard.core.errors import InvalidArgument, RetryLater, Snooze, Throttled, TimeLimitExceeded
from callboard.core.execution.error_groups import decisive, only_sleeps
from callboard.core.execution.runs import Discard, EndKind
from callboard.core.execution.stopping import Interrupted
from callboard.core.records import ErrorRecord, Step

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.executors.runs.run import Run

engine: Final = providers.engine()
_REFUSE_AGAIN_S: Final = 5.0
"""The pause before the next run of a job whose refusal the store has not taken."""


def completed(run: Run) -> Ending | bytes | None:
    """Return the outcome of a successful run: the bare result, unless that could overtake its messages."""
    state = None if (steps := run.steps()) is None else steps.deferred_state()
    if run.sent_retry is not None:
        error, delay_s = run.sent_retry
        return Ending(EndKind.COMPLETED, _kind_of(error), retry_after_s=delay_s, result=run.result, state=state)
    if state or run.reported or (run.has_logged and run.result is not None):
        return Ending(EndKind.COMPLETED, result=run.result, state=state)
    return run.result


def with_step_error(run: Run, ending: Ending) -> Ending:
    """Add to a sleep the error of the step whose next attempt it waits for."""
    if ending.kind is not EndKind.ASLEEP or (steps := run.steps()) is None or steps.retried_error is None:
        return ending
    return ending._replace(error=_kind_of(steps.retried_error))


def _kind_of(error: BaseException) -> ErrorRecord:
    """Return only an error's type, which is all that outlier detection reports."""
    return error_record(type(error).__name__, "")


def judge(run: Run, error: BaseException) -> Ending:
    """Turn a job's exception into its outcome. This may run user code: the `retry_after` method."""
    if isinstance(error, Discard):
        return Ending(EndKind.CANCELLED)
    steps = run.steps()
    if steps is not None and (left_s := steps.sleep_left_s()) is not None and only_sleeps(error):
        return Ending(EndKind.ASLEEP, snooze_s=left_s)
    ending = _judge(run, error)
    if isinstance(run.stopped, Interrupted) or (ending.result is None and run.interrupts(error)):
        ending = _interrupted(ending.error)
    if steps is not None and ending.error is not None and (replayed := steps.replayed_failures):
        kind, message, trace = ending.error[:3]
        ending = ending._replace(error=error_record(kind, message, f"{trace}{describe_replayed(replayed)}\n"))
    return _final_if_unsafe(run, ending)


def _judge(run: Run, error: BaseException) -> Ending:
    record = describe(error)
    is_permanent = run.is_permanent(error)
    error = decisive(error, run.permanent)
    if isinstance(error, Snooze):
        return _snoozed(run, error, record)
    misfit = isinstance(error, TypeError) and _misfit(run, error)
    if misfit and (need := refused(run.definition.signature, run.body.arguments, error)):
        return unfit(run.job, need, record._replace(kind="InvalidArgument"))
    if error is run.unreadable or misfit:
        return Ending(EndKind.RAISED, record._replace(kind="InvalidArgument"), permanent=True)
    if is_permanent:
        return Ending(EndKind.RAISED, record, permanent=True)
    retry_after_s = _retry_after(run, error)
    if isinstance(run.stopped, TimeLimitExceeded) and replaces_interruption(error):
        record, error = record._replace(message=f"{run.stopped} ({in_a_line(error)})"), run.stopped
    if isinstance(error, TimeLimitExceeded):
        return Ending(EndKind.TIMED_OUT, record._replace(kind="Timeout"), retry_after_s=retry_after_s)
    return Ending(EndKind.RAISED, record, retry_after_s=retry_after_s, asks_retry=isinstance(error, RetryLater))


def _check_throttled_key(key: object, keys: Sequence[str]) -> None:
    """Raise InvalidArgument for what no job has as its key, such as a `Limit`, or a key that is not filled in."""
    if key is not None and key not in keys and (not isinstance(key, str) or "{" in key):
        raise InvalidArgument(
            f"Throttled(key=...) takes the text of one limit key with its values filled in, not {key!r}: "
            f"this job has {', '.join(map(repr, keys))}"
        )


def _snoozed(run: Run, error: Snooze, record: ErrorRecord) -> Ending:
    try:
        snooze_s = from_now(error.after, "Snooze(after)")
        if isinstance(error, Throttled) and (keys := run.body.options.get("limit")):
            from callboard.core.limits.stored_admission import report_throttle  # noqa: PLC0415 - few jobs need it

            _check_throttled_key(error.key, keys)
            report_throttle(engine.store_of_jobs(), run.context.job_id, snooze_s, error.key)
        return Ending(EndKind.RAISED, record, snooze_s=snooze_s)
    except InvalidArgument as invalid:
        return Ending(EndKind.RAISED, error_record("InvalidArgument", str(invalid), record.traceback))


def _misfit(run: Run, error: TypeError) -> bool:
    """Return True if the arguments do not fit the signature, so that no retry can succeed."""
    if run.instance is not None or run.job.step == Step.FAILED_HOOK:
        return False
    return run.definition.callee.refuses(run.body.arguments, error)


def _retry_after(run: Run, error: BaseException) -> float | None:
    """Return the retry delay that the job requests, in seconds, or None."""
    method = run.instance.retry_after if run.instance is not None else run.definition.retry_method
    try:
        if isinstance(error, RetryLater) and error.after is not None:
            return from_now(error.after, "RetryLater(after)")
        if run.job.step == Step.FAILED_HOOK or run.definition.retry_method is None:
            return None
        if run.job.backoff is not None:  # the job has a method, so this is the push's override
            return None
        if method is None or (run.definition.is_class and run.instance is None):
            return None  # its own __init__ raised: there is nothing to ask
        return from_now(method(run.job.attempt), "what retry_after returned")
    except TimeLimitExceeded:
        raise
    except BaseException as failure:  # noqa: BLE001 - user code may raise anything; the job's own end counts
        run.log_event("job.retry_after_failed", {"error": in_a_line(failure)})
        return None


def _interrupted(error: ErrorRecord | None) -> Ending:
    """Return the outcome of a run that has failed after SIGTERM to all processes. It shows the job's own error."""
    if error is None or error.kind == Interrupted.__name__:
        return Ending(EndKind.INTERRUPTED, error)
    return Ending(EndKind.INTERRUPTED, error_record(Interrupted.__name__, str(Interrupted(error)), error.traceback))


def unjudged(run: Run, error: BaseException) -> Ending:
    """Return the outcome for an error that the time limit or user code raised during `Runs.judge`."""
    if isinstance(error, TimeLimitExceeded):
        return _final_if_unsafe(run, Ending(EndKind.TIMED_OUT, describe(error)._replace(kind="Timeout")))
    return _final_if_unsafe(run, Ending(EndKind.RAISED, describe(error)))


def _final_if_unsafe(run: Run, ending: Ending) -> Ending:
    """Make a failure permanent if the job has misused its steps, or a retry would repeat one that is not stored."""
    steps = run.steps()
    if steps is not None and steps.owes_refusal and not steps.undone:  # as a failure, it would be undone
        return Ending(EndKind.RAISED, ending.error, snooze_s=_REFUSE_AGAIN_S)
    why = "" if steps is None else str(steps.misuse or steps.undone)
    if not why or (error := with_timeout_message(ending, run.batch.timeout_s).error) is None:
        return ending
    message = error.message[:MESSAGE_MAX]
    if why not in error.message:
        message = f"{message}; {why}" if message else why
    kind = EndKind.RAISED if ending.kind is EndKind.INTERRUPTED else ending.kind
    return Ending(kind, error._replace(message=message), permanent=True)
