"""The attempts, backoff and timeout that `@callboard.step` gives a step."""

from __future__ import annotations

import functools
import inspect
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypedDict

from callboard.core.checks import from_now
from callboard.core.definitions.options import exception_classes, parse_options
from callboard.core.definitions.retry import backoff, listed_delay_s
from callboard.core.errors import InvalidArgument, JobFailed, PermanentError, RetryLater, StepFailed
from callboard.core.execution.error_groups import decisive, parts_of
from callboard.core.job import job_here
from callboard.core.records import Backoff

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import timedelta

_ATTRIBUTE: Final = "_callboard_step"
_BACKOFF: Final = Backoff(1.0, factor=2.0, cap_s=60.0)


class StepOptions(TypedDict, total=False):
    """The options of `step`."""

    max_attempts: int
    retry_after: float | timedelta | Sequence[float | timedelta] | Backoff | Callable[[int], float | timedelta]
    timeout: float | timedelta | None
    permanent: type[BaseException] | Sequence[type[BaseException]]


class StepPolicy(NamedTuple):
    """The checked options of a step."""

    max_attempts: int
    retry_after: Backoff | Callable[[int], object]
    timeout_s: float | None
    permanent: tuple[type[BaseException], ...]
    in_transaction: bool = False

    def declares_permanent(self, error: BaseException) -> bool:
        """Return True if `permanent` names this error, or each of a group's. Another call's failure is no verdict."""
        return all(
            isinstance(part, self.permanent) and not isinstance(part, StepFailed | JobFailed)
            for part in parts_of(error)
        )

    def pause_s(self, error: Exception, attempt: int, draw: float) -> float | None:
        """Return the pause after a failed attempt, or None if it was the last. `draw` is a random number below 1."""
        cause = decisive(error, self.permanent)
        if attempt >= self.max_attempts or isinstance(cause, self.permanent):
            return None
        asked_s = 0.0
        if isinstance(cause, RetryLater) and cause.after is not None:
            asked_s = from_now(cause.after, "RetryLater(after)")
            if cause in parts_of(error):  # else it is a provider's Retry-After, which must not shorten the backoff
                return asked_s
        if isinstance(self.retry_after, Backoff):
            return max(asked_s, backoff(self.retry_after, attempt, draw))
        return max(asked_s, from_now(self.retry_after(attempt), "what retry_after returned"))


def policy_from(options: dict[str, Any]) -> StepPolicy:
    """Check the options of `callboard.step`. Raises UnknownOption and InvalidArgument."""
    begin = options.pop("transaction", None)
    if begin is not None and (
        not callable(begin) or hasattr(type(begin), "__enter__") or hasattr(type(begin), "__aenter__")
    ):
        raise InvalidArgument(
            "transaction= takes a function that begins a transaction, such as engine.begin or "
            f"django.db.transaction.atomic (without parentheses), not a {type(begin).__name__}"
        )
    method = options.pop("retry_after") if callable(options.get("retry_after")) else None
    parsed = parse_options(options, allowed=(*StepOptions.__annotations__, "transaction"), what="@callboard.step")
    if parsed.retry_delays_s:
        method = functools.partial(listed_delay_s, parsed.retry_delays_s)
    return StepPolicy(
        parsed.max_attempts or 3,
        method or parsed.backoff or _BACKOFF,
        parsed.timeout_s,
        (PermanentError, *exception_classes(options.get("permanent") or ())),
        begin is not None,
    )


def with_policy(policy: StepPolicy, function: Any) -> Any:
    """Return a wrapper of the function that carries the policy."""
    policy = StepPolicy(*policy)  # its identity stands for the function, and one decorator may serve several

    def call(*args: Any, **kwargs: Any) -> Any:
        if (job := job_here()) is not None and job.steps_of is not None:
            name = getattr(function, "__name__", "function")
            job.steps_of(job).check_policy(policy, name, in_transaction=policy.in_transaction)
        return function(*args, **kwargs)

    async def acall(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    wrapper = functools.wraps(function)(acall if inspect.iscoroutinefunction(function) else call)
    setattr(wrapper, _ATTRIBUTE, policy)
    return wrapper


def policy_of(function: Any) -> StepPolicy | None:
    """Return the policy that `step` gave a function."""
    while isinstance(function, functools.partial):
        function = function.func
    found = getattr(function, _ATTRIBUTE, None)
    return found if isinstance(found, StepPolicy) else None
