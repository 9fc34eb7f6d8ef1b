"""`@callboard.step`: attempts, backoff and a timeout of a step's own."""

from __future__ import annotations

import functools
import inspect
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypedDict, TypeVar, Unpack, overload

from callboard.core.checks import from_now
from callboard.core.defining.options import exception_classes, parse_options
from callboard.core.defining.retry import backoff
from callboard.core.errors import InvalidArgument, PermanentError, RetryLater
from callboard.core.records import Backoff
from callboard.core.running.errorgroups import decisive

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import timedelta

F = TypeVar("F", bound="Callable[..., Any]")
_ATTRIBUTE: Final = "_callboard_step"
_BACKOFF: Final = Backoff(1.0, factor=2.0, cap_s=60.0)


class StepOptions(TypedDict, total=False):
    """The options of `step`."""

    max_attempts: int
    retry_after: float | timedelta | Backoff | Callable[[int], float | timedelta]
    timeout: float | timedelta | None
    permanent: type[BaseException] | Sequence[type[BaseException]]


class StepPolicy(NamedTuple):
    """The checked options of a step."""

    max_attempts: int
    retry_after: Backoff | Callable[[int], object]
    timeout_s: float | None
    permanent: tuple[type[BaseException], ...]

    def pause_s(self, error: Exception, attempt: int, draw: float) -> float | None:
        """Return the pause after a failed attempt, or None if it was the last. `draw` is a random number below 1."""
        cause = decisive(error, self.permanent)
        if attempt >= self.max_attempts or isinstance(cause, self.permanent):
            return None
        if isinstance(cause, RetryLater) and cause.after is not None:
            return from_now(cause.after, "RetryLater(after)")
        if isinstance(self.retry_after, Backoff):
            return backoff(self.retry_after, attempt, draw)
        return from_now(self.retry_after(attempt), "what retry_after returned")


@overload
def step(function: F, /, **options: Unpack[StepOptions]) -> F: ...
@overload
def step(**options: Unpack[StepOptions]) -> Callable[[F], F]: ...
def step(function: Any = None, /, **options: Any) -> Any:
    """Give a function its own retries for when `job.step` or `job.astep` calls it.

    After its last attempt the step raises `StepFailed`. A direct call of the function is not retried.

    Args:
        function: A plain or async function.
        options: Any of those below. Durations are seconds or a timedelta.

    Keyword Args:
        max_attempts: Attempts in all, 1 to 1,000. Default: 3.
        retry_after: The pause before the next attempt, a Backoff, or a function of the attempt. Default: a second,
            doubling up to a minute. During a pause of a second or more, the job holds no slot.
        timeout: The time limit of each attempt. Default: only the job's own.
        permanent: Exception classes that are not retried.

    Raises:
        UnknownOption: An option has no such name.
        InvalidArgument: A value is out of range.
    """
    method = options.pop("retry_after") if callable(options.get("retry_after")) else None
    parsed = parse_options(options, allowed=tuple(StepOptions.__annotations__), what="@callboard.step")
    policy = StepPolicy(parsed.max_attempts or 3, method or parsed.backoff or _BACKOFF, parsed.timeout_s,
                        (PermanentError, *exception_classes(options.get("permanent") or ())))
    return functools.partial(_with_policy, policy) if function is None else _with_policy(policy, function)


def _with_policy(policy: StepPolicy, function: Any) -> Any:
    def call(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    async def acall(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    if not callable(function):
        raise InvalidArgument(f"@callboard.step decorates a function, not {function!r}: give its options by name, and "
                              "the step's name to job.step")
    wrapper = functools.wraps(function)(acall if inspect.iscoroutinefunction(function) else call)
    setattr(wrapper, _ATTRIBUTE, policy)
    return wrapper


def policy_of(function: Any) -> StepPolicy | None:
    """Return the policy that `step` gave a function."""
    while isinstance(function, functools.partial):
        function = function.func
    found = getattr(function, _ATTRIBUTE, None)
    return found if isinstance(found, StepPolicy) else None
