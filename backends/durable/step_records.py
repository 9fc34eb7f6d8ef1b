"""The parts of steps' records that a run builds: bounded errors, and the short form of arguments."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Final

from callboard.core.definitions.signatures import signature_of
from callboard.core.error_record import shorten_traceback
from callboard.core.monitoring.causes import fold_frames
from callboard.core.monitoring.previews import CUT, preview_arguments, without_passwords
from callboard.core.records import ErrorRecord

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.backends.durable.step_history import StepHistory

ERRORS_MAX: Final = 1_000
"""The errors that are kept of one step. A further one replaces the last."""
STEP_TRACEBACKS_MAX: Final = 10
JOB_TRACEBACKS_MAX: Final = 50
"""Later errors are kept without a traceback, since each replay reads them all."""
_MESSAGE_MAX: Final = 500
_TRACEBACK_MAX: Final = 4_000


def attempt_entry(name: str, number: int) -> str:
    """Return the name of a failed attempt's entry in the job's history."""
    return f"{min(number, ERRORS_MAX)} {name}"


def next_attempt(history: StepHistory, name: str) -> int:
    """Return the number of a step's next attempt, counted over all runs."""
    if last := history.attempts.get(attempt_entry(name, ERRORS_MAX)):
        return last.number + 1
    return next(n for n in range(1, ERRORS_MAX + 1) if not history.attempts.has(attempt_entry(name, n)))


def bounded_error(history: StepHistory, number: int, error: ErrorRecord) -> ErrorRecord:
    """Return an attempt's error as it is to be stored, and count its traceback."""
    message, trace = without_passwords(error.message), ""
    count = history.tracebacks.get()
    if error.traceback and number <= STEP_TRACEBACKS_MAX and count < JOB_TRACEBACKS_MAX:
        trace = _short_traceback(without_passwords(error.traceback))
        history.tracebacks.set(count + 1)
    return ErrorRecord(error.kind, message[:_MESSAGE_MAX] + (CUT if len(message) > _MESSAGE_MAX else ""), trace)


def _short_traceback(text: str) -> str:
    """Fit a traceback into its limit. Libraries' frames go first."""
    if len(text) > _TRACEBACK_MAX:
        text = "".join(f"  [{part.label} left out]\n" if part.label else part.text for part in fold_frames(text))
    return shorten_traceback(text, _TRACEBACK_MAX)


def short_arguments(function: Any, values: Mapping[str, object], *, in_transaction: bool) -> dict[str, Any]:
    """Return the short form of `passed_values`, with positions replaced by the parameters' names."""
    while isinstance(function, functools.partial):
        function = function.func
    try:
        parameters = list(signature_of(function).parameters.values())
    except TypeError, ValueError:  # some built-in functions have no signature
        parameters = []
    names = [one.name for one in parameters if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]
    if in_transaction and names:
        del names[names[0] in ("self", "cls") and len(names) > 1]  # the connection
    named = {str(position): name for position, name in enumerate(names, 1)}
    rest = next((f" *{one.name}" for one in parameters if one.kind is one.VAR_POSITIONAL), "")
    labels = {key: key + rest for key in values if key.isdigit()} | named
    return preview_arguments({labels.get(key, key): value for key, value in values.items()})
