"""The errors that stop a run, and the code that may still call steps afterwards.

`docs/internals/decisions/durable.md` has the reasons.
"""

from __future__ import annotations

import dis
import functools
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import Snooze, Throttled, TimeLimitExceeded
from callboard.core.execution.error_groups import decisive

if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import CodeType

_JUMPS: Final = frozenset({"JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_BACKWARD_NO_INTERRUPT"})


class StepTimeout(TimeLimitExceeded):
    """Raised in a step when its own timeout has passed. Stored failures name this module, so it must stay here."""

    def __init__(self) -> None:
        """Take no argument: another thread can raise only a class."""
        super().__init__("the step ran longer than its timeout")


class Stopped(BaseException):
    """Raised by a step of a stopped run. It carries `error`, with which the run ends."""

    error: Exception


class _WithoutException(type):
    def mro(cls) -> list[type]:
        """Keep the class's bases for `except` clauses that name them, and leave out those that catch any error."""
        own, *bases = super().mro()
        return [own, *(base for base in bases
                       if not issubclass(base, Exception) or issubclass(base, TimeLimitExceeded | Snooze))]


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


@functools.lru_cache(maxsize=256)
def is_cleanup(code: CodeType, offset: int) -> bool:
    """Return True if this instruction is in a `finally` block, or in an `except` block that re-raises."""
    instructions = list(dis.get_instructions(code))
    current = next((one for one in reversed(instructions) if one.offset <= offset), instructions[0])
    # The compiler copies a `finally` block for each way out, and only the copy for exceptions raises again.
    return any(_reraises(instructions, index) for index, one in enumerate(instructions)
               if (one.opname, one.positions) == (current.opname, current.positions))


def _reraises(instructions: Sequence[dis.Instruction], start: int) -> bool:
    """Return True if the code from here on can raise the handled exception again, and can't return."""
    index_at = {one.offset: index for index, one in enumerate(instructions)}
    pending, visited, found = [start], set[int](), False
    while pending:
        if (index := pending.pop()) in visited or index == len(instructions):
            continue
        visited.add(index)
        one = instructions[index]
        if one.opname in ("RETURN_VALUE", "RETURN_CONST") or "PREP_RERAISE_STAR" in one.opname + one.argrepr:
            return False
        if one.opname in ("RERAISE", "RAISE_VARARGS"):
            found |= one.opname == "RERAISE" or not one.arg or _is_handled_error(instructions, instructions[index - 1])
            continue
        if one.opcode in dis.hasjrel:
            pending.append(index_at[one.argval])
        if one.opname not in _JUMPS:
            pending.append(index + 1)
    return found


def _is_handled_error(instructions: Sequence[dis.Instruction], load: dis.Instruction) -> bool:
    """Return True if this loads the variable of an `except ... as`, for a `raise` or its `from`."""
    return load.opname.startswith(("LOAD_FAST", "LOAD_DEREF")) and any(
        one.opname in ("DELETE_FAST", "DELETE_DEREF") and one.argval == load.argval for one in instructions)
