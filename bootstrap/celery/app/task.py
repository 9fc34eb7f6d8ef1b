"""The Task class: the result of `@app.task`, and the base of class-based tasks."""

from __future__ import annotations

import inspect
import platform
import random
import sys
import typing
import warnings
from functools import partial, wraps
from importlib import import_module
from types import GenericAlias
from typing import TYPE_CHECKING, Any, ClassVar, Final, NoReturn

from callboard.celery import replacing, states
from callboard.celery.attempts import retry_with
from callboard.celery.canvas import chunks, listed, signature, uuid, xmap, xstarmap
from callboard.celery.context import Context
from callboard.celery.current import (
    apps,
    as_if_pushed,
    get_current_app,
    pop_request,
    push_request,
    request_of,
    running_request,
)
from callboard.celery.custom_states import set_own_state, set_state_of
from callboard.celery.exceptions import (
    Ignore,
    InvalidTaskError,
    MaxRetriesExceededError,
    NotKept,
    OperationalError,
    Retry,
    Unsupported,
)
from callboard.celery.options import check_call, check_options
from callboard.celery.publish import family, publish
from callboard.celery.result import AsyncResult, EagerResult
from callboard.celery.settings import RUNS_AGAIN
from callboard.celery.trace import trace
from callboard.celery.values import original, plain
from callboard.core.job import current_job, job_here

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from datetime import datetime

_OF_PUSH: Final = (
    "queue",
    "routing_key",
    "exchange",
    "priority",
    "expires",
    "serializer",
    "time_limit",
    "soft_time_limit",
    "ignore_result",
)
"""Options of a push that a task can have itself."""
_FROM_SETTINGS: Final = {
    "priority": "task_default_priority",
    "rate_limit": "task_default_rate_limit",
    **{
        name: f"task_{name}"
        for name in (
            "serializer",
            "time_limit",
            "soft_time_limit",
            "ignore_result",
            "track_started",
            "acks_late",
            "reject_on_worker_lost",
            "retry_on_worker_lost",
        )
    },
}


def dumped(task: Any, value: Any) -> Any:
    """Convert a pydantic model to a dict, and return other values unchanged."""
    if not _is_model(type(value)):
        return value
    return value.model_dump(**{"mode": "json", **(task.pydantic_dump_kwargs or {})})


def with_models(task: Any) -> None:
    """Wrap the task's function to convert dict arguments to models, and a returned model to a dict."""
    run: Callable[..., Any] = task.run
    taken = inspect.signature(run)
    context = {**(task.pydantic_context or {}), "celery_app": task.app, "celery_task_name": task.name}

    @wraps(run)
    def reading(*args: Any, **kwargs: Any) -> Any:
        call, hints = taken.bind(*args, **kwargs), _hints(inspect.unwrap(run))
        for name, value in call.arguments.items():
            if value is not None and (model := _model_of(hints.get(name))) is not None:
                call.arguments[name] = model.model_validate(value, strict=task.pydantic_strict, context=context)
        return dumped(task, run(*call.args, **call.kwargs))

    vars(task)["run"] = reading


def _hints(function: Any) -> dict[str, Any]:
    """Resolve annotations one by one. A name that exists only for type checkers resolves to None."""
    found: dict[str, Any] = {}
    for name, hint in function.__annotations__.items():
        one = type("One", (), {"__annotations__": {name: hint}})
        try:
            found |= typing.get_type_hints(one, function.__globals__, function.__globals__)
        except NameError:
            found[name] = None
    return found


def _model_of(hint: Any) -> Any:
    """Return the model in `Model` or `Model | None`, else None."""
    options = typing.get_args(hint)
    if len(options) == 2 and type(None) in options and typing.get_origin(hint) not in (dict, tuple):  # noqa: PLR2004
        hint = next(one for one in options if one is not type(None))
    return hint if _is_model(hint) else None


def _is_model(kind: Any) -> bool:
    model = getattr(sys.modules.get("pydantic"), "BaseModel", None)
    return model is not None and inspect.isclass(kind) and typing.get_origin(kind) is None and issubclass(kind, model)


class _FromSettings:
    """A task attribute that defaults to one of the app's settings."""

    def __set_name__(self, _: type, name: str) -> None:
        self._setting = _FROM_SETTINGS[name]

    def __get__(self, task: Any, _: type | None = None) -> Any:
        return None if task is None else task.app.conf.get(self._setting)


class _AppOfName:
    """The `app` of an unregistered task instance: the app that has a task with its name."""

    def __get__(self, task: Any, kind: Any = None) -> Any:
        name = (kind if task is None else task).name
        having = (app for app in reversed(apps.all()) if name in app._tasks)  # noqa: SLF001 - `tasks` would finalize it
        return next(having, None) or get_current_app()


class Task:
    """A Celery-style task. `run` holds its code, and `self.request` describes the current call.

    Attributes:
        name: The name under which nodes know it.
        max_retries: The limit for `retry`. Defaults to 3. None allows 999.
        default_retry_delay: Seconds before a retry, unless `retry` is given a time. Defaults to 180.
        autoretry_for: Exceptions that trigger a retry automatically.
        throws: Expected exceptions. They are stored like all others, but not reported to Sentry.
    """

    name: Any = None
    app: Any = _AppOfName()
    abstract: ClassVar[bool] = True
    typing: ClassVar[bool | None] = None
    max_retries: int | None = 3
    default_retry_delay: float = 180
    autoretry_for: tuple[type[BaseException], ...] = ()
    dont_autoretry_for: tuple[type[BaseException], ...] = ()
    retry_kwargs: dict[str, Any] | None = None
    retry_backoff: bool | float = False
    retry_backoff_max: float = 600
    retry_jitter: bool = True
    rate_limit: Any = _FromSettings()
    ignore_result: Any = _FromSettings()
    time_limit: Any = _FromSettings()
    soft_time_limit: Any = _FromSettings()
    serializer: Any = _FromSettings()
    priority: Any = _FromSettings()
    expires: Any = None
    queue: Any = None
    routing_key: Any = None
    exchange: Any = None
    throws: tuple[type[BaseException], ...] = ()
    acks_late: Any = _FromSettings()
    track_started: Any = _FromSettings()
    reject_on_worker_lost: Any = _FromSettings()
    retry_on_worker_lost: Any = _FromSettings()
    pydantic: bool = False
    pydantic_strict: bool = False
    pydantic_context: dict[str, Any] | None = None
    pydantic_dump_kwargs: dict[str, Any] | None = None
    trail: bool = True
    MaxRetriesExceededError = MaxRetriesExceededError
    OperationalError = OperationalError

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Raise Unsupported, at import, for a class that depends on Celery's worker."""
        super().__init_subclass__(**kwargs)
        check_options(
            {
                name: vars(cls)[name]
                for name in ("Request", "Strategy", "rate_limit")
                if isinstance(vars(cls).get(name), (str, type))
            }
        )
        if vars(cls).get("acks_late") is False:
            warnings.warn(f"{cls.__name__} has acks_late=False: {RUNS_AGAIN}", NotKept, stacklevel=2)

    def __class_getitem__(cls, item: Any) -> GenericAlias:
        """Allow `Task[P, R]` in annotations."""
        return GenericAlias(cls, item)

    def run(self, *args: Any, **kwargs: Any) -> Any:
        """Do the task's work. Class-based tasks override this."""
        raise NotImplementedError(f"{type(self).__name__} has no run(): define it")

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the function directly, or for the run that has called a subclass's `__call__`."""
        request = request_of(self)
        if request is not None and request.is_entering:
            request.is_entering = False  # a task that calls itself does so directly
            try:
                return self.run(*args, **kwargs)
            finally:
                request.is_entering = True
        push_request(self, Context(args=args, kwargs=kwargs))
        try:
            return self.run(*args, **kwargs)
        finally:
            pop_request(self)

    @property
    def request(self) -> Context:
        """The request of the current call, or an empty one if the task is not running here."""
        found = request_of(self)
        if found is None:
            found = vars(self).setdefault("_no_request", Context())
        return found

    def push_request(self, *args: Any, **kwargs: Any) -> None:
        """Override fields of `request`, given as a dict or by keyword, for example in a test."""
        push_request(self, Context({**vars(self.request), **dict(*args), **kwargs}))

    def pop_request(self) -> None:
        """Undo push_request."""
        pop_request(self)

    # Calls

    def delay(self, *args: Any, **kwargs: Any) -> Any:
        """Enqueue a call with these arguments, and return its `AsyncResult`. Raises as `apply_async`."""
        return self.apply_async(args, kwargs)

    def delay_on_commit(self, *args: Any, **kwargs: Any) -> None:
        """Call `delay` when Django's transaction commits, or at once outside of one. A rollback cancels the call."""
        import_module("django.db.transaction").on_commit(partial(self.delay, *args, **kwargs))

    def apply_async_on_commit(self, *args: Any, **kwargs: Any) -> None:
        """Call `apply_async` when Django's transaction commits, as `delay_on_commit` does."""
        import_module("django.db.transaction").on_commit(partial(self.apply_async, *args, **kwargs))

    def apply_async(
        self,
        args: Any = None,
        kwargs: Any = None,
        task_id: str | None = None,
        producer: Any = None,
        link: Any = None,
        link_error: Any = None,
        shadow: str | None = None,
        **options: Any,
    ) -> Any:
        """Enqueue a call.

        Args:
            args: Positional arguments.
            kwargs: Keyword arguments.
            task_id: The call's id. Defaults to a new one. An existing id creates no second job.
            producer: Ignored, since there is no broker.
            link: Signatures to enqueue with the result when the task succeeds.
            link_error: Signatures to call when it fails permanently.
            shadow: Another name for logs.
            **options: `countdown`, `time_limit` and `soft_time_limit` in seconds; `eta`, `expires`, `queue`,
                `priority`, `headers`, `retry`, `retry_policy` and `ignore_result`.

        Returns:
            An `AsyncResult`, or an `EagerResult` if `task_always_eager` is set.

        Raises:
            TypeError: The arguments do not fit the function.
            ValueError: The task's soft time limit exceeds its hard one.
            Unsupported: An option is not supported.
            OperationalError: The store can't be reached.
        """
        del producer
        args, kwargs = self._checked(args, kwargs)
        own = self.options_of_calls()
        given = {name: value for name, value in options.items() if value is not None}
        if self.app.conf.task_always_eager:
            check_call(self.name, given)
            args, kwargs = original(plain(args)), original(plain(kwargs))  # so that unserialisable values fail here too
            with as_if_pushed():
                return self.apply(args, kwargs, task_id=task_id, link=link, link_error=link_error, **given)
        task_id = publish(
            self.app,
            self,
            self.name,
            args,
            kwargs,
            {
                **own,
                **family(),
                **given,
                "task_id": task_id,
                "link": link,
                "link_error": link_error,
                "shadow": shadow or self.shadow_name(args, kwargs, given),
            },
        )
        result = self.AsyncResult(task_id)
        result.ignored = bool(given.get("ignore_result", own.get("ignore_result")))
        request = running_request()
        if request is not None and given.get("add_to_parent", True) and self.app.tasks.get(request.task, self).trail:
            request.children.append(result)
        return result

    def shadow_name(self, args: Any, kwargs: Any, options: Any) -> Any:
        """Return another name for a call, which appears in `request.shadow`. Override this in a subclass."""

    def options_of_calls(self) -> dict[str, Any]:
        """Return the task's default options for calls."""
        return {name: value for name in _OF_PUSH if (value := self.setting(name)) is not None}

    def _checked(self, args: Any, kwargs: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Validate a call and return its normalised arguments."""
        if not self.name:
            raise InvalidTaskError(f"{type(self).__name__} has no name: give it one, and app.register_task() it")
        hard_s, soft_s = self.setting("time_limit"), self.setting("soft_time_limit")
        if hard_s and soft_s and soft_s > hard_s:
            raise ValueError("soft_time_limit must be less than or equal to time_limit")
        if args and isinstance(args, (str, bytes, dict)):
            raise TypeError(f"the args of {self.name} must be a list or a tuple: one argument is written (value,)")
        args, kwargs = tuple(args or ()), dict(kwargs or {})
        if self.typing is not False:
            self._check(args, kwargs)
        if self.pydantic:
            return tuple(dumped(self, one) for one in args), {name: dumped(self, one) for name, one in kwargs.items()}
        return args, kwargs

    def _check(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        try:
            taken = inspect.signature(self.run)
        except (TypeError, ValueError):  # it is written in C
            return
        try:
            taken.bind(*args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self.name}{taken}: {error}") from None

    def apply(
        self,
        args: Any = None,
        kwargs: Any = None,
        link: Any = None,
        link_error: Any = None,
        task_id: str | None = None,
        retries: int = 0,
        throw: bool | None = None,  # noqa: FBT001 - Celery's signature
        **options: Any,
    ) -> EagerResult:
        """Run a call synchronously in this process, as a node would.

        Args:
            args: Positional arguments.
            kwargs: Keyword arguments.
            link: As for `apply_async`.
            link_error: As for `apply_async`.
            task_id: The call's id. Defaults to a new one.
            retries: The number of retries so far.
            throw: Re-raise the task's exception. Defaults to `task_eager_propagates`.
            **options: As for `apply_async`. Delays are ignored.

        Returns:
            An `EagerResult`.
        """
        task_id, limits = task_id or uuid(), [self.setting("time_limit"), self.setting("soft_time_limit")]
        request = Context(
            **{"root_id": task_id, **family()},
            id=task_id,
            task=self.name,
            args=args or (),
            kwargs=kwargs or {},
            retries=retries,
            is_eager=True,
            called_directly=False,
            callbacks=listed(link),
            errbacks=listed(link_error),
            headers=options.get("headers"),
            hostname=platform.node(),
            timelimit=limits if any(limits) else None,
            group=options.get("group_id"),
            group_index=options.get("group_index"),
            replaced_task_nesting=options.get("replaced_task_nesting", 0),
            ignore_result=bool(options.get("ignore_result", self.setting("ignore_result"))),
            delivery_info={
                "is_eager": True,
                "exchange": options.get("exchange"),
                "priority": options.get("priority"),
                "routing_key": options.get("routing_key"),
            },
        )
        throws = self.app.conf.task_eager_propagates if throw is None else throw
        registered = self.app.tasks.get(self.name)  # it has the wrappers, such as that of autoretry_for
        runs = registered if type(registered) is type(self) and "app" not in vars(self) else self
        ended = trace(runs, request, propagate=bool(throws))
        if isinstance(ended.value, Retry) and ended.value.sig is not None:
            return ended.value.sig.apply(retries=retries + 1, throw=throw)  # type: ignore[no-any-return]
        return EagerResult(
            task_id, ended.value, ended.state, None if ended.info is None else ended.info.traceback, self.name
        )

    # Signatures

    def signature(self, args: Any = None, *more: Any, **options: Any) -> Any:
        """Return a signature for this task. See `callboard.celery.signature`."""
        return signature(self, args, *more, **{"app": self.app, **options})

    subtask = signature

    def s(self, *args: Any, **kwargs: Any) -> Any:
        """Return a signature with these arguments. Positional arguments of a later call go before them."""
        return self.signature(args, kwargs)

    def si(self, *args: Any, **kwargs: Any) -> Any:
        """Return an immutable signature with these arguments: a later call adds none."""
        return self.signature(args, kwargs, immutable=True)

    def map(self, it: Iterable[Any]) -> Any:
        """Return a signature for one job that calls this task with each item of `it`."""
        return xmap(self.s(), it, app=self.app)

    def starmap(self, it: Iterable[Any]) -> Any:
        """Return a signature for one job that calls this task with each argument list in `it`."""
        return xstarmap(self.s(), it, app=self.app)

    def chunks(self, it: Iterable[Any], n: int) -> Any:
        """Return a signature for jobs that each call this task with `n` of the argument lists in `it`."""
        return chunks(self.s(), it, n, app=self.app)

    def AsyncResult(self, task_id: str, **kwargs: Any) -> AsyncResult:  # noqa: N802 - Celery's name
        """Return the `AsyncResult` for a call's id."""
        return AsyncResult(task_id, app=self.app, task_name=self.name, **kwargs)

    # Within a run

    def retry(
        self,
        args: Any = None,
        kwargs: Any = None,
        exc: BaseException | None = None,
        throw: bool = True,  # noqa: FBT001, FBT002 - Celery's signature
        eta: datetime | None = None,
        countdown: float | None = None,
        max_retries: int | None = None,
        **options: Any,
    ) -> Retry:
        """Retry the current call: `raise self.retry(countdown=60)`.

        Args:
            args: New positional arguments.
            kwargs: New keyword arguments.
            exc: The exception to raise instead if no retries are left.
            throw: If False, return the `Retry`. Unless you then raise it, the retry runs as a separate job.
            eta: The time of the retry, instead of `countdown`.
            countdown: Seconds until the retry. Defaults to `default_retry_delay`.
            max_retries: A limit that overrides the task's.
            **options: Only `headers`. Other options can't be changed, and cause a warning.

        Raises:
            Retry: Always, unless `throw` is False.
            MaxRetriesExceededError: No retries are left, and `exc` is not given.
        """
        request = self.request
        limit = self.max_retries if max_retries is None else max_retries
        if request.called_directly:
            _raise_again(exc or Retry("Task can be retried", None))
        retries = request.retries + 1
        headers = options.pop("headers", None)
        changed = _changed(self.run, request, args, kwargs) | ({} if headers is None else {"headers": headers})
        if limit is not None and retries > limit:
            if exc is not None:
                _raise_again(exc)
            raise self.MaxRetriesExceededError(
                f"Can't retry {self.name}[{request.id}] args:{request.args} kwargs:{request.kwargs}",
                task_args=request.args,
                task_kwargs=request.kwargs,
            )
        again = Retry(
            exc=exc,
            when=eta or (self.default_retry_delay if countdown is None else countdown),
            is_eager=request.is_eager,
        )
        if request.is_eager:
            again.sig = self.signature(
                changed.get("args", request.args),
                changed.get("kwargs", request.kwargs),
                task_id=request.id,
                link=request.callbacks,
                link_error=request.errbacks,
                headers=changed.get("headers", request.headers),
            )
        else:
            _warn_of_options(options)
            if self.max_retries is not None and retries > self.max_retries:
                changed["max_retries"] = limit
            if not throw:
                request.asked.append((again, changed))
                return again
            if changed:
                retry_with(current_job(), **changed)
        if throw:
            raise again
        return again

    def replace(self, sig: Any) -> Any:
        """Replace this task with a signature, which takes over its result and its dependants.

        Args:
            sig: The signature to run instead.

        Raises:
            Ignore: On a node, to leave the task.
            ImproperlyConfigured: The signature is an empty chain.
        """
        return self.on_replace(replacing.replacement(self, sig))

    def on_replace(self, sig: Any) -> Any:
        """Perform the replacement. `replace` calls this with the signature, and subclasses may override it."""
        return replacing.replace(self.request, sig)

    def result_of_replacement(self, request: Context) -> list[Any]:
        """Wait for the task's replacement, if any. Internal: see `callboard.celery.replacing`."""
        return replacing.result_of_replacement(self, request)

    def add_to_chord(self, sig: Any, lazy: bool = False) -> Any:  # noqa: FBT001, FBT002 - Celery's signature
        """Add a signature to the header of this task's chord, and return its `AsyncResult`. `lazy` is unsupported."""
        return replacing.add_to_chord(self, sig, lazy=lazy)

    def update_state(self, task_id: str | None = None, state: str | None = None, meta: Any = None, **_: Any) -> None:
        """Set a custom state, which `AsyncResult(id).state` and `info` show.

        Args:
            task_id: The task to update. Defaults to the current call.
            state: The state's name. Defaults to STARTED.
            meta: Data for `info`, up to 256 KiB.

        Raises:
            Unsupported: No task has this id, and none is running here.
            PayloadTooLarge: `meta` is too large.
        """
        context, state = job_here(), state or states.STARTED
        request = running_request() or self.request
        if task_id not in (None, request.id):
            if not request.is_eager and not self.app.conf.task_always_eager:  # eager calls are not stored
                set_state_of(str(task_id), state, meta)
        elif context is not None and not request.is_eager:
            request.custom_state = (state, meta)
            set_own_state(context, state, meta)

    # Handlers for subclasses to override

    def before_start(self, task_id: str, args: Any, kwargs: Any) -> None:
        """Handle the start of each run."""

    def on_success(self, retval: Any, task_id: str, args: Any, kwargs: Any) -> None:
        """Handle the task's success."""

    def on_retry(self, exc: Any, task_id: str, args: Any, kwargs: Any, einfo: Any) -> None:
        """Handle a retry request."""

    def on_failure(self, exc: Any, task_id: str, args: Any, kwargs: Any, einfo: Any) -> None:
        """Handle a permanent failure."""

    def after_return(self, status: str, retval: Any, task_id: str, args: Any, kwargs: Any, einfo: Any) -> None:
        """Handle the task's end, after a success or a permanent failure."""

    @classmethod
    def on_bound(cls, app: Any) -> None:
        """Handle the task's registration with an app."""

    def _get_app(self) -> Any:
        """Return the app. Task subclasses written for Celery call this."""
        return self.app

    def setting(self, name: str) -> Any:
        """Return an option of this task, falling back to the app's settings."""
        own = getattr(self, name, None)
        return self.app.conf.get(_FROM_SETTINGS[name]) if own is None and name in _FROM_SETTINGS else own

    @property
    def backend(self) -> NoReturn:
        """Unsupported, since there is no result backend. Reading it raises `Unsupported`."""
        raise Unsupported(
            "self.backend is not supported: there is no result backend: ask AsyncResult(id), or "
            "callboard.connect().job(id)"
        )

    @property
    def __name__(self) -> str:  # pyright: ignore[reportIncompatibleVariableOverride]
        return str(vars(type)["__name__"].__get__(type(self)))

    def __repr__(self) -> str:
        return f"<@task: {self.name} of {self.app}>"


def with_autoretry(task: Task) -> None:
    """Wrap the task's function for `pydantic` and `autoretry_for`."""
    if "run" in vars(task):
        return
    if task.pydantic:
        with_models(task)
    if not task.autoretry_for:
        return
    run: Callable[..., Any] = task.run
    dont: tuple[type[BaseException], ...] = (Ignore, Retry, *task.dont_autoretry_for)

    @wraps(run)
    def trying(*args: Any, **kwargs: Any) -> Any:
        try:
            return run(*args, **kwargs)
        except dont:
            raise
        except tuple(task.autoretry_for) as error:
            how = dict(task.retry_kwargs or {})
            if task.retry_backoff:
                how["countdown"] = backoff_s(task, task.request.retries)
            raise task.retry(exc=error, **how) from error

    vars(task)["run"] = trying


def backoff_s(task: Task, retries: int) -> int:
    """Return the backoff in whole seconds: `retry_backoff` (1 for True), doubled per retry, capped, then jittered."""
    longest = int(min(max(1, int(task.retry_backoff)) * 2 ** min(retries, 64), task.retry_backoff_max))
    return random.randrange(longest + 1) if task.retry_jitter else longest  # noqa: S311 - no secret


def _raise_again(error: BaseException) -> NoReturn:
    """Raise the error, chained to the exception being handled if that is another one."""
    handled = sys.exc_info()[1]
    if handled is None or handled is error:
        raise error
    raise error from handled


def _changed(run: Any, request: Context, args: Any, kwargs: Any) -> dict[str, Any]:
    """Return the arguments that a retry changes, so that none is passed both by position and by keyword."""
    if (args is None) == (kwargs is None):
        return {} if args is None else {"args": args, "kwargs": kwargs}
    positional = [
        one.name if one.kind is one.POSITIONAL_OR_KEYWORD else None
        for one in inspect.signature(run).parameters.values()
        if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)
    ]
    if args is not None:
        return {
            "args": args,
            "kwargs": {name: one for name, one in request.kwargs.items() if name not in positional[: len(args)]},
        }
    args, kwargs = list(request.args), dict(kwargs)
    for position, name in enumerate(positional[: len(args)]):
        args[position] = kwargs.pop(name, args[position])
    return {"args": args, "kwargs": kwargs}


def _warn_of_options(given: dict[str, Any]) -> None:
    if options := [name for name, value in given.items() if value is not None]:
        warnings.warn(
            f"retry({', '.join(f'{name}=...' for name in options)}) changes nothing: a retry uses the "
            "options of the original call",
            NotKept,
            stacklevel=3,
        )
