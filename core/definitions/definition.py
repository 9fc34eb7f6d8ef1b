"""One registered job: its code, its settings, how a push binds its arguments and how a node uses them."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.core.definitions.annotations import AS_ANNOTATED, Annotations
from callboard.core.definitions.argument_fit import lacking, more_needs
from callboard.core.definitions.instances import copied, fields_of, made_with
from callboard.core.definitions.job_spec import CronEntry, JobSpec
from callboard.core.definitions.options import PUSH_OPTIONS, JobOptions
from callboard.core.errors import InvalidArgument, TimeLimitExceeded
from callboard.core.records.values import record

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.body import Body
    from callboard.core.definitions.argument_fit import InnerCall
    from callboard.core.definitions.calls import Callee


class JobDefinition(NamedTuple):
    """One registered job.

    Attributes:
        callee: the Job subclass, or the function, and what it takes.
        annotations: of what it takes.
        permanent: exception classes after which no further attempt is made.
        retry_method: takes (instance or None, attempt), returns seconds or timedelta; None where a number decides.
        is_async: handle or the function is a coroutine function.
        plain_name: the name without the version that it may have: `report` of `report@2`.
        origin: the module and name of the class or function.
        home: the module where `@job` stands: another one where a decorator without functools.wraps is between them.
        inner: of a function that a decorator made: which ones it calls, as far as that can be seen.
        remakes: its class has code that runs when an instance is made.
        cron: when it is pushed by itself.
        calls: what it calls with its own arguments, where those are `args` and `kwargs`.
        positional: of a Celery or Django task, the names of the parameters that its `args` go to.
    """

    name: str
    callee: Callee
    annotations: Annotations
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

    @property
    def target(self) -> Any:
        """The Job subclass, or the function."""
        return self.callee.target

    @property
    def signature(self) -> inspect.Signature:
        """What it takes."""
        return self.callee.signature

    @property
    def all_names(self) -> tuple[str, ...] | None:
        """A call that gives just these by name, in this order, is its own arguments; None: no call is."""
        callee = self.callee
        return callee.parameters.names if callee.outer is None and callee.parameters is not None else None

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> BoundJob:
        """The job with the arguments of a call.

        Raises:
            InvalidArgument: Raised when they do not fit the signature.
        """
        callee = self.callee
        if callee.outer is None and callee.parameters is not None:  # nearly all: the quickest way
            plain = callee.parameters.bind(args, kwargs)
            if plain is not None:
                return BoundJob(self, plain)
        try:
            arguments, by_place = callee.bind(args, kwargs)
        except TypeError as error:
            raise InvalidArgument(f"job {self.name!r}: {error}; it takes {self.signature}{self._meant(kwargs)}",
                                  job=self.name) from error
        return BoundJob(self, arguments, by_place)

    def bind_instance(self, job: Any) -> BoundJob:
        """A Job instance with its fields as they are now."""
        arguments, call = fields_of(job), made_with(job)
        if call is None:
            return BoundJob(self, arguments)
        first, _ = self.callee.bind(*call)
        return BoundJob(self, arguments, first=None if _alike(first, arguments) else first)

    def call(self, body: Body) -> Any:
        """Call the function (a coroutine for an async job, to be awaited)."""
        callee = self.callee
        if callee.outer is None and callee.parameters is not None:  # as in bind
            return callee.target(**body.arguments)
        return callee.call(body.arguments, body.by_place)

    def lacks(self, body: Body) -> str:
        """What these arguments need and this code does not meet (`signature_compat.py`); empty where they fit."""
        return lacking(self.callee, self.annotations, self.calls, body)

    def instance(self, body: Body) -> Any:
        """The Job instance as it was when it was pushed.

        Its `__post_init__` runs here, too. Where that makes others of the same fields, as one that puts a folder in
        front of a path, the instance is made of what the first one was made of, and given the fields that were pushed.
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
            filled = {name: value for name, value in arguments.items()  # such as an id that is made where none is given
                      if first.get(name, self.signature.parameters[name].default) is None}
            made = self.target(**copied({**first, **filled}))
        for name, value in arguments.items():
            if first is None or name not in first or not _equal(first[name], value):
                setattr(made, name, value)
        return made

    def typed(self, body: Body) -> Body:
        """The body with arguments that are no plain data made of it again, by their annotations.

        Raises:
            InvalidArgument: Raised when one can't be: it was pushed for other code, or says something else.
        """
        first = None if body.first is None else self.typed(body.first)
        if not body.types:
            return body._replace(first=first)
        from callboard.core.definitions.typed_values import from_plain  # noqa: PLC0415 - for such arguments alone

        arguments = dict(body.arguments)
        for name, kind in body.types.items():
            try:
                arguments[name] = from_plain(arguments[name], self.annotations.types[name], kind, body.unset.get(name))
            except TimeLimitExceeded:
                raise
            except Exception as error:
                wanted = self.annotations.kinds.get(name) if kind == AS_ANNOTATED else kind
                raise InvalidArgument(f"job {self.name!r}: {name} can't be read as {wanted}: {error}", job=self.name,
                                      cause=error) from error
        return body._replace(arguments=arguments, types={}, first=first)

    def _meant(self, kwargs: Mapping[str, Any]) -> str:
        """What to write instead, where options of the push are among the arguments."""
        options = [name for name in kwargs if name in PUSH_OPTIONS and name not in self.signature.parameters]
        if not options:
            return ""
        shown = ", ".join(f"{name}=..." for name in options)
        return (f". {' and '.join(options)} belong{'s' if len(options) == 1 else ''} to the push: "
                f"queue.push({self.origin[1]}.bind(...), {shown}), where callboard.connect() is the default queue")

    def spec(self) -> JobSpec:
        """What others may know of it without running user code."""
        parameters = self.signature.parameters.values()
        named = [p for p in parameters if p.kind not in (p.VAR_KEYWORD, p.VAR_POSITIONAL)]
        outer = self.callee.outer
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
        )


@record
class BoundJob:
    """A job and its arguments, ready to be pushed: what `queue.push` takes beside Job instances.

    Attributes:
        by_place: see `Callee.bind`.
        first: what a Job instance was made with, if its fields are others by now.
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
    except Exception:  # noqa: BLE001 - of the user's own type, or an array that has no single answer
        return False
