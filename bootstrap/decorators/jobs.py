"""Functions as jobs: the `@callboard.job` decorator."""

from __future__ import annotations

import functools
import inspect
import weakref
from copy import copy
from typing import TYPE_CHECKING, Any, Concatenate, Final, Unpack, overload

from callboard.backends.interpreter.frames import calling_module
from callboard.core.definitions.definition import BoundJob
from callboard.core.definitions.options import DECORATOR_OPTIONS, JOB_OPTIONS, OPTIONS, PUSH_OPTIONS, SEVERAL
from callboard.core.definitions.overrides import overrides_of
from callboard.core.definitions.signatures import signature_of
from callboard.core.errors import InvalidArgument, InvalidJob
from callboard.core.registry import registry

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime, timedelta

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.definitions.options import JobSettings, PushOptions
    from callboard.core.job import FailedJobError
    from callboard.core.scheduling.job_cron import Cron

    CronLines = str | Cron | Sequence[str | Cron] | None
    OnFailure = Callable[Concatenate[FailedJobError, ...], object] | None

_FOREIGN_METHODS: Final = {
    **dict.fromkeys(("delay", "enqueue", "send", "defer", "dispatch"), "to enqueue it, write {}.push(...)"),
    **dict.fromkeys(("aenqueue", "defer_async", "kiq"), "to enqueue it, write await {}.apush(...)"),
    **dict.fromkeys(
        ("apply_async", "send_with_options", "configure"), "write {}.using(delay=..., queue=...).push(...)"
    ),
    **dict.fromkeys(("schedule", "enqueue_in", "enqueue_at"), "write {}.later(when, ...)"),
    **dict.fromkeys(("s", "si", "signature", "subtask"), "write {}.bind(...)"),
    **dict.fromkeys(("apply", "run"), "to run it here and now, call {}(...)"),
    "retry": "raise callboard.RetryLater(after=...) in the job",
}
"""The remedy for each method of a task in Celery, RQ and other queues."""


class FunctionJob[**P, R]:
    """A function decorated with `@callboard.job`. Calling it runs the plain function and enqueues nothing."""

    def __init__(self, function: Callable[P, R], definition: JobDefinition) -> None:
        """Wrap the function; its name, doc and signature stay."""
        functools.update_wrapper(self, function)
        self._function = function
        self.definition = definition
        self._names = definition.all_names
        registry.in_use(definition.name, weakref.ref(self))

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Run the function directly."""
        return self._function(*args, **kwargs)

    @property
    def job_name(self) -> str:
        """The registered name."""
        return self.definition.name

    def using(self, **options: Unpack[PushOptions]) -> FunctionJob[P, R]:
        """Return the job with other options, for `push`, `bind` and the like. This one is unchanged.

        Args:
            **options: Job options, as for `Queue.push`. They override the decorator's, and a push overrides them.

        Raises:
            UnknownOption: An option's name is not known.
            InvalidArgument: A value is out of range, or a key has an argument's name in braces.

        Example:
            >>> queue.job(send_receipt.using(queue="emails", priority=10).push(17)).queue
            'emails'
        """
        other = copy(self)
        overrides = overrides_of(options, "using()", self.definition.signature.parameters, self.definition.overrides)
        other.definition = self.definition.using(overrides)
        return other

    def bind(self, *args: P.args, **kwargs: P.kwargs) -> BoundJob[R]:
        """Bind arguments to the job without enqueuing it.

        Args:
            *args: Positional arguments for the function.
            **kwargs: Keyword arguments for the function.

        Returns:
            A `BoundJob` for `Queue.push`, `Workflow.add` or `Scheduler.add`.

        Raises:
            InvalidArgument: The arguments do not fit the function's signature.

        Example:
            >>> queue.push(send_receipt.bind(17), priority=10, id="receipt:17")
            'receipt:17'
        """
        if not args and tuple(kwargs) == self._names:  # saves two calls, a third of a job's cost in a bulk push
            return BoundJob(self.definition, kwargs)
        return self.definition.bind(args, kwargs)

    def push(self, *args: P.args, **kwargs: P.kwargs) -> str:
        """Enqueue the job on the default queue, set by `callboard.configure` or the environment.

        To pass job options, write `function.using(...).push(...)`. Raises as `bind` and `Queue.push`.

        Args:
            *args: Positional arguments for the function.
            **kwargs: Keyword arguments for the function.

        Returns:
            The job's id.

        Example:
            >>> job_id = send_receipt.push(17)
            >>> queue.job(job_id).state
            'ready'
        """
        from callboard.connections import default_queue  # noqa: PLC0415 - the queue loads stores

        bound = self.bind(*args, **kwargs)  # first, so that bad arguments open no store
        return default_queue().push(bound)

    def later(self, delay: float | timedelta | datetime, /, *args: P.args, **kwargs: P.kwargs) -> str:
        """Enqueue the job on the default queue, to run later. Raises as `push`.

        Args:
            delay: Seconds or a timedelta from now, or an aware datetime.
            *args: Positional arguments for the function.
            **kwargs: Keyword arguments for the function.

        Returns:
            The job's id.

        Example:
            >>> job_id = send_receipt.later(3600, order_id=17)
            >>> queue.job(job_id).state
            'delayed'
        """
        from callboard.connections import default_queue  # noqa: PLC0415 - the queue loads stores

        bound = self.bind(*args, **kwargs)  # first, so that bad arguments open no store
        return default_queue().later(delay, bound)

    async def apush(self, *args: P.args, **kwargs: P.kwargs) -> str:
        """Enqueue the job from asyncio code. Returns and raises as `push`.

        Args:
            *args: Positional arguments for the function.
            **kwargs: Keyword arguments for the function.

        Example:
            >>> job_id = await send_receipt.apush(17)
        """
        from callboard.connections import default_queue  # noqa: PLC0415 - the queue loads stores

        bound = self.bind(*args, **kwargs)  # first, so that bad arguments open no store
        return await default_queue().apush(bound)

    async def alater(self, delay: float | timedelta | datetime, /, *args: P.args, **kwargs: P.kwargs) -> str:
        """Enqueue the job from asyncio code, to run later. Returns and raises as `later`.

        Args:
            delay: Seconds or a timedelta from now, or an aware datetime.
            *args: Positional arguments for the function.
            **kwargs: Keyword arguments for the function.
        """
        from callboard.connections import default_queue  # noqa: PLC0415 - the queue loads stores

        bound = self.bind(*args, **kwargs)  # first, so that bad arguments open no store
        return await default_queue().alater(delay, bound)

    def __repr__(self) -> str:
        return f"<job {self.definition.name}>"

    if not TYPE_CHECKING:  # or they would accept any attribute

        def __getattr__(self, name: str) -> Any:
            """Name the counterpart of another queue's method."""
            if name not in _FOREIGN_METHODS:
                return object.__getattribute__(self, name)
            function = self.definition.origin[1].rpartition(".")[2]
            raise AttributeError(f"a callboard job has no {name}(): {_FOREIGN_METHODS[name].format(function)}")

        def __setattr__(self, name: str, value: object) -> None:
            """Raise InvalidJob for an assigned option, which would have no effect."""
            is_method = name in _FOREIGN_METHODS and callable(value)  # as in `task.delay = task.push`
            if name in DECORATOR_OPTIONS and name not in vars(self) and not is_method:
                remedy = f"give it to @job{' or using()' if name in PUSH_OPTIONS else ''}"
                raise InvalidJob(f"{name} was assigned on a job's function, which sets no option: {remedy}")
            super().__setattr__(name, value)


@overload
def job[**P, R](function: Callable[P, R], /) -> FunctionJob[P, R]: ...


@overload
def job[**P, R](
    *,
    name: str | None = None,
    version: str | None = None,
    cron: CronLines = None,
    on_failure: OnFailure = None,
    **settings: Unpack[JobSettings],
) -> Callable[[Callable[P, R]], FunctionJob[P, R]]: ...


def job[**P, R](
    function: Callable[P, R] | None = None,
    /,
    *,
    name: str | None = None,
    version: str | None = None,
    cron: CronLines = None,
    on_failure: OnFailure = None,
    **settings: Unpack[JobSettings],
) -> Any:
    """Register a plain or async function as a job. Use it as `@job` or `@job(...)`.

    Args:
        function: The function, when the decorator is used without parentheses.
        name: The registered name. Defaults to the function's name.
        version: If given, the job is registered, stored and shown as `NAME@VERSION`, and only nodes with that version
            run it.
        cron: Makes the job periodic: a cron expression such as "0 9 * * *" (in UTC), a `callboard.Cron`, or several.
            Each node that defines the job stores these entries when it starts, and removes outdated ones.
        on_failure: A plain or async function `(error, **arguments)`. After a permanent failure it is called at least
            once, with a `FailedJobError` and the job's arguments by name.
        **settings: Job options, described at `callboard.Job`. Here none has the prefix `job_`, and `retry_after` may be
            a function from the attempt's number to seconds. `limit` takes keys and `Limit`s.

    Returns:
        A `FunctionJob`, or a decorator that makes one.

    Raises:
        InvalidJob: The name is taken, the function is a generator, it has both `cron` and required arguments, a key
            refers to an unknown argument, or `on_failure` can't take the arguments.
        InvalidSchedule: A cron expression can't be parsed or never fires.
        UnknownOption: An option's name is not known. The message suggests a similar one, if any.
        InvalidArgument: An option is out of range or passed by position.

    Example:
        >>> @callboard.job(queue="emails", max_attempts=5, timeout=30)
        ... def send_welcome(address: str) -> None:
        ...     print("Welcome,", address)
        >>> job_id = send_welcome.push("ada@example.com")
        >>> queue.job(job_id).queue
        'emails'
    """
    if function is not None and not callable(function):
        raise InvalidArgument(f"@job takes settings by name only: queue={function!r} or name={function!r}")

    home = calling_module()

    def decorate(target: Callable[P, R]) -> FunctionJob[P, R]:
        return FunctionJob(target, registry.add_function(target, name, version, settings, home, cron, on_failure))

    return decorate if function is None else decorate(function)


def prefix_jobs(module: str, prefix: str) -> None:
    """Prefix the names of a module's or package's jobs: `notify` becomes `billing.notify`.

    Call it once, before the first job is defined: `callboard.prefix_jobs(__name__, "billing")` in the package's
    `__init__`. Explicit names (`name=`, `job_name`) get no prefix.

    Args:
        module: The module's or package's name, usually `__name__`.
        prefix: The prefix, without the dot.

    Raises:
        InvalidArgument: The prefix is not a valid name.
        InvalidJob: One of the module's jobs is already registered.
    """
    registry.prefix(module, prefix)


def _signature() -> inspect.Signature:
    """Build the signature that `help(callboard.job)` and editors show, with each option by name."""
    plain = [one for one in signature_of(job).parameters.values() if one.kind is not one.VAR_KEYWORD]
    return inspect.Signature(
        [
            *plain,
            *(
                inspect.Parameter(
                    name, inspect.Parameter.KEYWORD_ONLY, default=() if OPTIONS[name].kind in SEVERAL else None
                )
                for name in JOB_OPTIONS
            ),
        ]
    )


job.__signature__ = _signature()  # type: ignore[attr-defined]  # functions may have one
