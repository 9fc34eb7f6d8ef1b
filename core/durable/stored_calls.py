"""The steps, waits, children and compensations in a job's history, and the kind of call that has stored each name."""

from __future__ import annotations

from itertools import count, takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable import history_format as keys
from callboard.core.durable.attempt_records import attempt_in
from callboard.core.durable.primitives import PRIMITIVES, WAITS

if TYPE_CHECKING:
    from callboard.core.durable.history import History
    from callboard.core.durable.steps import Primitive

_ERRORS_OF_CHILDREN: Final = ("JobFailed", "ResultLost")


class Call(NamedTuple):
    """A call's kind and name."""

    primitive: Primitive
    name: str

    def __str__(self) -> str:
        return f"the {PRIMITIVES[self.primitive].noun} {self.name!r}"


class KindChange(NamedTuple):
    """A call under a name that another kind of call has stored.

    Attributes:
        shares_outcome: Each would read the other's result or error as its own.
    """

    stored: Call
    shares_outcome: bool


def stored_calls(history: History) -> list[Call]:
    """Return the calls that a replay has to repeat, oldest first. Raises CodecError.

    It leaves out steps without an outcome, calls within a step, and takes that a fork or rerun has kept for later.
    """
    nested = {*history.nested.names(), *(key.partition(" ")[2] for key in history.registered.names())}
    calls: dict[Call, None] = {}
    for entry in filter(history.find, history.names("")):
        prefix, _, rest = entry.partition(" ")
        if wait := WAITS.get(f"{prefix} "):
            calls[Call(wait.name, rest)] = None
        elif keys.is_result(entry) and _has_step_result(history, entry):
            calls[Call("step", entry)] = None
        elif entry.startswith(keys.FAILED) and not _waits_named(history, name := rest.partition(" ")[2]):
            calls[Call("step", name)] = None
    return [
        call
        for call in calls
        if not history.find(keys.CARRIED + call.name)
        and call.name not in nested
        and call.name.rpartition(" (try ")[0] not in nested
    ]


def kind_changes(history: History, call: Call, key: str) -> list[KindChange]:
    """Return the other kinds of call that have stored this one's name, unless its own has too. Raises CodecError.

    `key` is the call's key for a failure. A job may use a name again once its call has failed or was cancelled.
    """
    primitive, name = call
    others = _waits_named(history, name)
    if primitive in others or (primitive == "step" and not others):
        return []
    failure = history.failures.get(key)
    error_class = "" if failure is None else keys.error_in(failure)[0]
    if primitive == "step":
        is_own_error = failure is not None and error_class not in _ERRORS_OF_CHILDREN
        if is_own_error or _has_step_result(history, name) or history.attempts.has(f"1 {name}"):
            return []
    elif failure is None:
        if _has_step_result(history, name):
            others.append("step")
    elif _is_error_of_step(history, name, error_class):
        others.append("step")
    elif error_class not in _ERRORS_OF_CHILDREN:  # its own: it could not begin
        return []
    return [
        KindChange(
            Call(other, name),
            failure is not None or (PRIMITIVES[other].has_result and PRIMITIVES[primitive].has_result),
        )
        for other in others
    ]


def _waits_named(history: History, name: str) -> list[Primitive]:
    return [wait.name for prefix, wait in WAITS.items() if history.find(prefix + name)]


def _has_step_result(history: History, name: str) -> bool:
    if history.find(name) is None:
        return False
    if not any(PRIMITIVES[one].has_result for one in _waits_named(history, name)):
        return True
    record = history.find(keys.DONE_AT + name)
    return record is not None and attempt_in(record).duration_ms is not None  # only a step's record has a duration


def _is_error_of_step(history: History, name: str, error_class: str) -> bool:
    """Return True if a step of this name has raised such an error. A child whose push fails stores only the error."""
    records = takewhile(bool, (history.attempts.get(f"{number} {name}") for number in count(1)))
    return error_class == "StepFailed" or any(one and one.error and one.error.kind == error_class for one in records)
