"""The errors that stop a run. `docs/internals/durable.md` has the reasons."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import Snooze, Throttled, TimeLimitExceeded
from callboard.core.execution.error_groups import decisive

if TYPE_CHECKING:
    from callboard.core.records import ErrorRecord

_MESSAGE_MAX: Final = 1_000


class StepTimeout(TimeLimitExceeded):
    """Raised in a step when its own timeout has passed. Stored failures name this module, so it must stay here."""

    def __init__(self) -> None:
        """Take no argument: another thread can raise only a class."""
        super().__init__("the step ran longer than its timeout")


class Interrupted(Snooze):
    """Takes the place of an error that SIGTERM to all processes can have caused. The run ends as if killed."""

    def __init__(self, error: ErrorRecord) -> None:
        """Name the error in the message."""
        super().__init__(0, f"the node stopped before the job was done ({error.kind}: {error.message[:_MESSAGE_MAX]})")


class Stopped(BaseException):
    """Raised by a step of a stopped run. It carries `error`, with which the run ends."""

    error: Exception


class _WithoutException(type):
    def mro(cls) -> list[type]:
        """Keep the class's bases for `except` clauses that name them, and leave out those that catch any error."""
        own, *bases = super().mro()
        return [
            own,
            *(
                base
                for base in bases
                if not issubclass(base, Exception) or issubclass(base, TimeLimitExceeded | Snooze)
            ),
        ]


@functools.cache
def _stopped_class(base: type) -> Any:
    return _WithoutException(base.__name__, (base, Stopped), {"__init__": BaseException.__init__})


def as_stopped(error: Exception) -> Stopped:
    """Wrap an error so that `except Exception` lets it pass. `except Snooze` or `except TimeLimitExceeded` does not."""
    base = next((kind for kind in (Throttled, Snooze) if isinstance(error, kind)), TimeLimitExceeded)
    stopped: Stopped = _stopped_class(base)(*error.args)
    vars(stopped).update(vars(error), error=error)
    return stopped.with_traceback(error.__traceback__)


def unwrapped(error: BaseException) -> BaseException:
    """Undo `as_stopped`, also within a group."""
    if isinstance(error, Stopped):
        return error.error.with_traceback(error.__traceback__)
    group: Any = error
    if issubclass(type(error), BaseExceptionGroup) and group.subgroup(Stopped) is not None:
        return BaseExceptionGroup(group.message, [unwrapped(part) for part in group.exceptions])
    return error


def stop_in(error: BaseException) -> Exception | None:
    """Return the snooze or the job's timeout for which this error stands, or None for a failure."""
    cause = decisive(error, ()) if isinstance(error, Exception) else None
    return cause if isinstance(cause, Snooze | TimeLimitExceeded) and not isinstance(cause, StepTimeout) else None
