"""A registered job: its code and options, the binding of its arguments at a push, and the call on a node."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.definitions.annotations import AS_ANNOTATED, Misfit
from callboard.core.definitions.argument_fit import lacking, more_needs
from callboard.core.definitions.calls import BY_DECORATOR, copied, fields_of, made_with
from callboard.core.definitions.ignored_options import check_instance
from callboard.core.definitions.instance_options import overrides_in
from callboard.core.definitions.job_spec import CronEntry, JobSpec
from callboard.core.definitions.on_failure import failure_arguments
from callboard.core.definitions.options import PUSH_OPTIONS, JobOptions, without
from callboard.core.errors import InvalidArgument, TimeLimitExceeded
from callboard.core.records.jobs import record

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.body import Body
    from callboard.core.definitions.argument_fit import InnerCall
    from callboard.core.definitions.calls import Callee
    from callboard.core.definitions.ignored_options import Declared
    from callboard.core.definitions.job_annotations import JobAnnotations
    from callboard.core.definitions.limit import Limit
    from callboard.core.definitions.overrides import Overrides

_NO_OPTIONS: Final = JobOptions()
_COPIES_MAX: Final = 1_024
_copies: Final[dict[object, tuple[JobOptions, JobDefinition]]] = {}


class JobDefinition(NamedTuple):
    """A registered job.

    Attributes:
        callee: The Job subclass or function, with its signature.
        annotations: The callee's annotations.
        permanent: Exception classes that are not retried.
        retry_method: A function of (instance or None, attempt) that returns seconds or a timedelta, if the job has one.
        is_async: `handle` or the function is a coroutine function.
        plain_name: The name without a version: `report` for `report@2`.
        origin: The module and name of the class or function.
        home: The module that applies `@job`. It differs from the origin under a decorator without `functools.wraps`.
        inner: The functions that a decorator's wrapper calls, as far as they can be detected.
        remakes: The class runs code of its own when it is instantiated.
        cron: The job's periodic schedules.
        calls: The function to which it forwards `args` and `kwargs`, if any.
        positional: For a Celery or Django task, the names of the parameters that receive its `args`.
        circuit_breaker: Its retries are held while all jobs of its name fail.
        strict: Some warnings refuse the job.
        compensate_on: The errors that undo it. None means the permanent ones.
        record_arguments: Its steps' records have a short form of their arguments.
        convert_arguments: The option as it was given. None converts too, unless steps have run with unconverted values.
        limits: The limits that it declares for its keys.
        on_failure: A function's handler of a permanent failure.
        overrides: In the copy that `using` returns, the options of one job.
        declared: A class's options as they were read.
    """

    name: str
    callee: Callee
    annotations: JobAnnotations
    options: JobOptions
    is_class: bool
    is_async: bool
    has_failed_hook: bool
    permanent: tuple[type[BaseException], ...]
    retry_method: Callable[..., Any] | None
    origin: tuple[str, str]
    plain_name: str
    home: str
    inner: tuple[str, ...] = ()
    remakes: bool = False
    cron: tuple[CronEntry, ...] = ()
    calls: InnerCall | None = None
    positional: tuple[str, ...] = ()
    circuit_breaker: bool = True
    strict: bool = False
    compensate_on: tuple[type[Exception], ...] | None = None
    record_arguments: bool = False
    convert_arguments: bool | None = None
    limits: tuple[Limit, ...] = ()
    on_failure: Callable[..., Any] | None = None
    overrides: Overrides | None = None
    declared: Declared | None = None

    def using(self, overrides: Overrides) -> JobDefinition:
        """Return a copy with a job's own options. Equal ones give the same copy, so that its jobs share a batch."""
        if overrides.single:
            return self._replace(options=without(self.options, overrides.emptied), overrides=overrides)
        key = id(self.options), overrides.key
        found = _copies.get(key)
        if found is None:
            if len(_copies) >= _COPIES_MAX:
                _copies.clear()
            copy = self._replace(options=without(self.options, overrides.emptied), overrides=overrides)
            found = _copies[key] = self.options, copy  # keeps that identity from being reused
        return found[1]

    @property
    def own_options(self) -> JobOptions:
        """The options from `using` or the constructor, without the definition's."""
        return _NO_OPTIONS if self.overrides is None else self.overrides.options

    def refuse_single(self, where: str) -> None:
        """Raise InvalidArgument if the job has its own id or eta."""
        if self.overrides is not None:
            self.overrides.refuse_single(self.name, where)

    @property
    def target(self) -> Any:
        """The Job subclass, or the function."""
        return self.callee.target

    @property
    def signature(self) -> inspect.Signature:
        """The target's signature."""
        return self.callee.signature

    @property
    def all_names(self) -> tuple[str, ...] | None:
        """The keywords, in order, of a call that needs no binding; None if every call needs it."""
        callee = self.callee
        return callee.parameters.names if callee.outer is None and callee.parameters is not None else None

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> BoundJob:
        """Bind the job to a call's arguments.

        Raises:
            InvalidArgument: The arguments do not fit the signature.
        """
        try:
            arguments, by_place = self.callee.bind(args, kwargs)
        except TypeError as error:
            raise InvalidArgument(
                f"job {self.name!r}: {error}; it takes {self.signature}{self._options_hint(kwargs)}", job=self.name
            ) from error
        return BoundJob(self, arguments, by_place)

    def bind_instance(self, job: Any) -> BoundJob:
        """Bind the job to the current fields of a Job instance, and to the options of its constructor."""
        check_instance(job)
        if self.declared is not None:
            self.declared.check()
        overrides = overrides_in(job)
        definition = self if overrides is None else self.using(overrides)
        arguments, call = fields_of(job), made_with(job)
        if call is None:
            return BoundJob(definition, arguments)
        first, _ = self.callee.bind(*call)
        return BoundJob(definition, arguments, first=None if _alike(first, arguments) else first)

    def call(self, body: Body) -> Any:
        """Call the function. For an async job, return the coroutine to await."""
        callee = self.callee
        if callee.outer is None and callee.parameters is not None:  # as in bind
            return callee.target(**body.arguments)
        return callee.call(body.arguments, body.by_place)

    def call_on_failure(self, error: Exception, body: Body) -> Any:
        """Call the function's `on_failure`, if it still has one. For an async one, return the coroutine to await."""
        if self.on_failure is None:
            return None
        outer = self.callee.outer if body.by_place == BY_DECORATOR else None
        return self.on_failure(error, **failure_arguments(outer or self.signature, body.arguments))

    def lacks(self, body: Body) -> str:
        """Return the arguments' first unmet need (`signature_compat.py`), or an empty string if they fit."""
        return lacking(self.callee, self.annotations, self.calls, body)

    def instance(self, body: Body) -> Any:
        """Rebuild the Job instance as it was pushed.

        Its `__post_init__` runs again. If that changes the fields, as by prefixing a path with a folder, the instance
        is built from the original constructor arguments, and then given the pushed fields.
        """
        arguments = body.arguments
        if not self.remakes:
            return self.target(**arguments)
        first = None if body.first is None else body.first.arguments
        made = None
        try:
            made = self.target(**copied(arguments))
            if _alike(fields_of(made), arguments):
                return made
        except TimeLimitExceeded:
            raise
        except Exception:
            if first is None:
                raise
        if first is not None:
            filled = {
                name: value
                for name, value in arguments.items()  # such as an id generated by default
                if first.get(name, self.signature.parameters[name].default) is None
            }
            made = self.target(**copied({**first, **filled}))
        for name, value in arguments.items():
            if first is None or name not in first or not _equal(first[name], value):
                setattr(made, name, value)
        return made

    def typed(self, body: Body) -> Body:
        """Return the body with its non-plain arguments converted back to their annotated types.

        Raises:
            InvalidArgument: An argument can't be converted: it was pushed for other code, or is malformed.
        """
        first = None if body.first is None else self.typed(body.first)
        if not body.types:
            return body._replace(first=first)
        from callboard.core.definitions.typed_values import from_plain, with_unset  # noqa: PLC0415 - imported lazily

        arguments = dict(body.arguments)
        for name, kind in body.types.items():
            try:
                value, unset = arguments[name], body.unset.get(name)
                if kind == AS_ANNOTATED:
                    arguments[name] = with_unset(self.annotations.read(name, value), unset)
                else:
                    arguments[name] = from_plain(value, self.annotations.types[name], kind, unset)
            except Misfit as error:
                raise InvalidArgument(error.about(self.name, name), job=self.name) from None
            except TimeLimitExceeded:
                raise
            except Exception as error:
                wanted = self.annotations.kinds.get(name) if kind == AS_ANNOTATED else kind
                raise InvalidArgument(
                    f"job {self.name!r}: {name} can't be read as {wanted}: {error}", job=self.name, cause=error
                ) from error
        return body._replace(arguments=arguments, types={}, first=first)

    def _options_hint(self, kwargs: Mapping[str, Any]) -> str:
        """Return a hint for a call that has push options among its arguments."""
        options = [name for name in kwargs if name in PUSH_OPTIONS and name not in self.signature.parameters]
        if not options:
            return ""
        shown = ", ".join(f"{name}=..." for name in options)
        return (
            f". {' and '.join(options)} belong{'s' if len(options) == 1 else ''} to the push: "
            f"queue.push({self.origin[1]}.bind(...), {shown}), or {self.origin[1]}.using({shown}).push(...)"
        )

    def spec(self) -> JobSpec:
        """Return the description that other processes can use without running user code."""
        parameters = self.signature.parameters.values()
        named = [p for p in parameters if p.kind not in (p.VAR_KEYWORD, p.VAR_POSITIONAL)]
        outer = self.callee.outer
        is_of_helper = self.home != self.origin[0] or "<locals>" in self.origin[1]  # which other apps may use too
        return JobSpec(
            name=self.name,
            fields=tuple(p.name for p in named),
            required=tuple(p.name for p in named if p.default is p.empty) if outer is None else (),
            options=self.options,
            has_failed_hook=self.has_failed_hook,
            open_ended=any(p.kind is p.VAR_KEYWORD for p in parameters),
            doc=(inspect.getdoc(self.target) or "").partition("\n")[0][:200],
            cron=self.cron,
            types=self.annotations.kinds,
            meets=more_needs(self.signature, self.annotations, self.calls),
            positional=self.positional,
            module="" if is_of_helper else self.home,
            circuit_breaker=self.circuit_breaker,
        )


@record
class BoundJob[R = Any]:
    """A job with its arguments, as `function.bind(...)` returns it. Pass it to `queue.push` or add it to a workflow.

    For type checkers, `BoundJob[T]` is one whose function returns `T`.

    Attributes:
        definition: Internal: the registered job.
        arguments: The arguments by parameter name.
        by_place: Internal: the number of positional arguments, if a decorator may depend on it.
        first: Internal: a Job instance's constructor arguments, if its fields have changed since.
    """

    definition: JobDefinition
    arguments: dict[str, Any]
    by_place: int = 0
    first: dict[str, Any] | None = None


def _alike(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    return first.keys() == second.keys() and all(_equal(first[name], value) for name, value in second.items())


def _equal(first: Any, second: Any) -> bool:
    try:
        return first is second or (type(first) is type(second) and bool(first == second))
    except Exception:  # noqa: BLE001 - a user's __eq__, or an array without a truth value
        return False
