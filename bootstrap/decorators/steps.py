"""The `@callboard.step` decorator."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Concatenate, Unpack, overload

from callboard.core.durable.step_policy import StepOptions, policy_from, with_policy
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable


@overload
def step[**P, R](
    function: Callable[Concatenate[Any, P], R], /, *, transaction: Callable[[], object], **options: Unpack[StepOptions]
) -> Callable[P, R]: ...
@overload
def step[**P, R](
    *, transaction: Callable[[], object], **options: Unpack[StepOptions]
) -> Callable[[Callable[Concatenate[Any, P], R]], Callable[P, R]]: ...
@overload
def step[F: "Callable[..., Any]"](function: F, /, **options: Unpack[StepOptions]) -> F: ...
@overload
def step[F: Callable[..., Any]](**options: Unpack[StepOptions]) -> Callable[[F], F]: ...
def step(function: Any = None, /, **options: Any) -> Any:
    """Give a function its own retries for when `job.step` or `job.astep` calls it.

    After its last attempt the step raises `StepFailed`. A direct call of the function, also behind a lambda, has none
    of these options: within a job it gets a warning, and fails a strict job.

    Args:
        function: A plain or async function.
        options: Any of those below. Durations are seconds or a timedelta.

    Keyword Args:
        max_attempts: Attempts in all, 1 to 1,000. Default: 3.
        retry_after: The pause before a retry, a list, a Backoff, or a function of the attempt. Default: a second,
            doubling up to a minute. During a pause of a second or more, the job holds no slot.
        timeout: The time limit of each attempt. Default: only the job's own.
        permanent: Exception classes that are not retried.
        transaction: A function that begins a transaction in the store's database, such as `engine.begin`. The step
            gets the connection as its first argument, and its rows commit with its result, exactly once.

    Raises:
        UnknownOption: An option has no such name.
        InvalidArgument: A value is out of range.
    """
    policy = policy_from(dict(options))

    def decorate(target: Any) -> Any:
        if not callable(target):
            raise InvalidArgument(
                f"@callboard.step decorates a function, not {target!r}: give its options by name, "
                "and the step's name to job.step"
            )
        if policy.in_transaction:
            from callboard.backends.durable.step_transactions import in_transaction  # noqa: PLC0415 - few have one

            target = in_transaction(target, options["transaction"])
        return with_policy(policy, target)

    return decorate if function is None else decorate(function)
