"""Inspection of the job's calls: whether one is cleanup, which values it passes, and whether it is awaited."""

from __future__ import annotations

import functools
import inspect
import sys
from contextlib import suppress
from itertools import takewhile
from traceback import walk_stack
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.interpreter.bytecode import is_cleanup
from callboard.backends.interpreter.frames import module_of
from callboard.core.durable.step_arguments import SELF, is_record

if TYPE_CHECKING:
    from collections.abc import Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
    from types import FrameType

_CALLED_BY_JOBS: Final = ("callboard.backends.durable", "callboard.backends.interpreter")
_CALLERS_OF_JOBS: Final = ("callboard.backends.executors", "callboard.testing")


def job_frames() -> Iterator[FrameType]:
    """Yield this thread's frames up to the job's function, innermost first."""
    frames = (one for one, _ in walk_stack(inspect.currentframe()) if not module_of(one).startswith(_CALLED_BY_JOBS))
    return takewhile(lambda frame: not module_of(frame).startswith(_CALLERS_OF_JOBS), frames)


def has_cleanup(frames: Iterable[FrameType]) -> bool:
    """Return True if one of these frames is in a `finally` block, or leaves a `with` block."""
    for frame in frames:
        code = frame.f_code
        # A task group's exit awaits ordinary tasks. In a @contextmanager, the generator's own frame decides.
        if module_of(frame).startswith(("asyncio.", "anyio.", "callboard.")) or "GeneratorContext" in code.co_qualname:
            continue
        if code.co_name in ("__exit__", "__aexit__") or is_cleanup(code, frame.f_lasti):
            return True
    return False


class Passed(NamedTuple):
    """The values of a call, and the names of those that a lambda or a method has bound."""

    values: dict[str, object]
    implicit: Collection[str]


def passed_values(function: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Passed:
    """Return a call's arguments by name or position, with those that a partial, a lambda or a method has bound."""
    while isinstance(function, functools.partial):
        args, kwargs, function = (*function.args, *args), {**function.keywords, **kwargs}, function.func
    values: dict[str, object] = {str(position): value for position, value in enumerate(args, 1)}
    implicit: dict[str, object] = {}
    if type(function) is FunctionType and "<" in function.__qualname__:
        implicit = _bound_variables(inspect.unwrap(function))
    elif type(function) is not FunctionType:
        owner = function.__self__ if type(function) is MethodType else function
        if is_record(owner):
            implicit = {SELF: owner}
    return Passed({**values, **implicit, **kwargs}, implicit.keys() - kwargs.keys())


def _bound_variables(function: Any) -> dict[str, object]:
    """Return the job's variables that a function which the job has defined refers to, and its defaults."""
    if type(function) is not FunctionType or str(function.__module__).startswith("callboard."):
        return {}
    code, defaults = function.__code__, function.__defaults__ or ()
    outer = [frame.f_code for frame in job_frames() if code.co_qualname.startswith(f"{frame.f_code.co_qualname}.")]
    if not outer:
        return {}
    names = code.co_varnames[: code.co_argcount]
    found: dict[str, object] = dict(zip(reversed(names), reversed(defaults), strict=False))
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        if any(name in one.co_cellvars for one in outer):
            with suppress(ValueError):  # not assigned yet
                found[name] = cell.cell_contents
    return found


class Unawaited:
    """The coroutines of one run that have not started."""

    def __init__(self) -> None:
        self._calls: dict[object, tuple[str, Coroutine[Any, Any, Any], bool]] = {}

    def __bool__(self) -> bool:
        return bool(self._calls)

    @property
    def has_waits(self) -> bool:
        """True if one of them is a wait."""
        return any(is_wait for _, _, is_wait in list(self._calls.values()))

    def add(
        self, key: object, call: str, coroutine: Coroutine[Any, Any, Any], *, is_wait: bool = False
    ) -> Coroutine[Any, Any, Any]:
        """Keep a coroutine until `started`, and return it. Unlike a step, a wait must start even if it is cancelled."""
        self._calls[key] = call, coroutine, is_wait
        return coroutine

    def started(self, key: object) -> None:
        """Forget a coroutine."""
        self._calls.pop(key, None)

    def first(self, *, only_dropped: bool = False) -> str:
        """Return the oldest call that has not started, or an empty string.

        With `only_dropped`, it counts only if the job has kept no reference by which it could still await it.
        """
        for key in list(self._calls):
            try:
                if inspect.getcoroutinestate(self._calls[key][1]) == inspect.CORO_CREATED:
                    is_kept = _references(self._calls, key) > _references({key: ("", object())}, key)
                    return "" if only_dropped and is_kept else self._calls[key][0]
                if not self._calls[key][2]:  # a step whose task was cancelled before it began
                    del self._calls[key]
            except KeyError:  # another thread's event loop has started it
                continue
        return "" if only_dropped else next((call for call, _, is_wait in list(self._calls.values()) if is_wait), "")

    def close(self) -> None:
        """Close the calls that nothing can await any more, so that Python does not warn about them again."""
        while self.first(only_dropped=True):
            self._calls.pop(next(iter(self._calls)))[1].close()


def _references(calls: Mapping[object, tuple[object, ...]], key: object) -> int:
    return sys.getrefcount(calls[key][1])
