"""Celery's canvas: signatures, and the chains, groups and chords that combine them.

Each is a dict of plain data as Celery has it, so that it can be an argument of a task, or lie in a settings file.
"""

from __future__ import annotations

import re
import uuid as uuids
from copy import deepcopy
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self, cast

from callboard.celery.current import get_current_app
from callboard.celery.exceptions import InvalidTaskError, Unsupported
from callboard.celery.local import direct
from callboard.celery.result import EagerResult, GroupResult

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

_NOT_OF_STEPS: Final = ("task_id", "link", "link_error", "group_id", "root_id", "parent_id")
"""Options of a chain, group or chord that its steps do not inherit."""
_PARTS: Final = ("tasks", "header", "body", "kwargs")
"""Keys in a composite's kwargs that hold its structure instead of arguments."""


def uuid() -> str:
    """Return a new task id."""
    return str(uuids.uuid4())


def listed(value: Any) -> list[Any]:
    """Return one value or a collection as a list. None gives an empty list."""
    if value is None:
        return []
    return list(value) if isinstance(value, (list, tuple, set)) else [value]


class Signature(dict[str, Any]):
    """A task with some of its arguments and options, to be called later or passed to other tasks.

    Args:
        task: A task, its name, or a signature's dict.
        args: Positional arguments. Those of a later call go before them.
        kwargs: Keyword arguments.
        options: As for `Task.apply_async`.
        immutable: Ignore the arguments of a later call.
    """

    _kinds: ClassVar[dict[str, type[Signature]]] = {}

    def __init__(
        self,
        task: Any = None,
        args: Iterable[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        options: Mapping[str, Any] | None = None,
        type: Any = None,  # noqa: A002 - Celery's name
        subtask_type: str | None = None,
        immutable: bool = False,  # noqa: FBT001, FBT002 - Celery's signature
        app: Any = None,
        **more: Any,
    ) -> None:
        del type
        self._app = app
        self._task: Any = None
        if isinstance(task, dict):
            super().__init__(cast("dict[str, Any]", task))
            return
        if task is not None and not isinstance(task, str):
            self._task = task
            task = task.name
        super().__init__(
            task=task,
            args=tuple(args or ()),
            kwargs=dict(kwargs or {}),
            options={**(options or {}), **more},
            subtask_type=subtask_type,
            immutable=immutable,
        )

    def __init_subclass__(cls, kind: str = "", **kwargs: Any) -> None:
        """Register a subclass under `kind`, its `subtask_type`."""
        super().__init_subclass__(**kwargs)
        if kind:
            cls._kinds[kind] = cls

    @classmethod
    def from_dict(cls, given: Mapping[str, Any], app: Any = None) -> Signature:
        """Rebuild a signature from its dict. Raises InvalidTaskError."""
        if not isinstance(given.get("task"), str):
            raise InvalidTaskError(f"a signature must name its task: {given!r}"[:300])
        kind = cls._kinds.get(str(given.get("subtask_type")), Signature)
        found = dict.__new__(kind)
        Signature.__init__(
            found, {"args": (), "kwargs": {}, "options": {}, "subtask_type": None, "immutable": False, **given}, app=app
        )
        found["args"] = tuple(found["args"])
        found._read()  # noqa: SLF001 - the same class
        return found

    def _read(self) -> None:
        """Convert nested dicts to signatures."""

    # Fields

    @property
    def task(self) -> str:
        """The task's name."""
        return cast("str", self["task"])

    @property
    def name(self) -> str:
        """The task's name, as `task`."""
        return self.task

    @property
    def args(self) -> tuple[Any, ...]:
        """The positional arguments."""
        return cast("tuple[Any, ...]", self["args"])

    @args.setter
    def args(self, value: Any) -> None:
        self["args"] = value

    @property
    def kwargs(self) -> dict[str, Any]:
        """The keyword arguments."""
        return cast("dict[str, Any]", self["kwargs"])

    @kwargs.setter
    def kwargs(self, value: Any) -> None:
        self["kwargs"] = value

    @property
    def options(self) -> dict[str, Any]:
        """Options of the push."""
        return cast("dict[str, Any]", self["options"])

    @options.setter
    def options(self, value: Any) -> None:
        self["options"] = value

    @property
    def immutable(self) -> bool:
        """True if the arguments of a later call are ignored."""
        return bool(self["immutable"])

    @immutable.setter
    def immutable(self, value: bool) -> None:
        self["immutable"] = value

    @property
    def subtask_type(self) -> str | None:
        """The kind of signature, such as `chain`, `group` or `chord`. None for a single task."""
        return cast("str | None", self["subtask_type"])

    @property
    def id(self) -> str | None:
        """The task's id, if it has one already."""
        return self.options.get("task_id")

    @property
    def app(self) -> Any:
        """The app that the task belongs to."""
        return self._app or get_current_app()

    @property
    def type(self) -> Any:
        """The task itself. Raises NotRegistered."""
        return direct(self._task) if self._task is not None else self.app.tasks[self.task]

    # Operations

    def merged(
        self, args: Any = (), kwargs: Any = None, options: Any = None
    ) -> tuple[tuple[Any, ...], dict[str, Any], dict[str, Any]]:
        """Return the signature's args, kwargs and options, merged with those of a call."""
        together = {**self.options, **(options or {})}
        if self.immutable:
            return tuple(self.args), dict(self.kwargs), together
        return (*(args or ()), *self.args), {**self.kwargs, **(kwargs or {})}, together

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the task directly, as a function."""
        args, kwargs, _ = self.merged(args, kwargs)
        return self.type(*args, **kwargs)

    def delay(self, *args: Any, **kwargs: Any) -> Any:
        """Enqueue the task, with `args` before its own, and return its result object."""
        return self.apply_async(args, kwargs)

    def apply_async(self, args: Any = None, kwargs: Any = None, route_name: Any = None, **options: Any) -> Any:
        """Enqueue the task with further arguments and options. See `Task.apply_async`."""
        del route_name
        args, kwargs, options = self.merged(args, kwargs, _without_none(options))
        if self._task is None and self.task not in self.app.tasks:
            return self.app.send_task(self.task, args, kwargs, **options)
        return self.type.apply_async(args, kwargs, **options)

    def apply(self, args: Any = None, kwargs: Any = None, **options: Any) -> Any:
        """Run the task synchronously in this process. See `Task.apply`."""
        args, kwargs, options = self.merged(args, kwargs, _without_none(options))
        return self.type.apply(args, kwargs, **options)

    def clone(self, args: Any = None, kwargs: Any = None, **options: Any) -> Self:
        """Return a copy with further arguments and options."""
        args, kwargs, options = self.merged(args, kwargs, options)
        made = Signature.from_dict({**self, "args": args, "kwargs": kwargs, "options": deepcopy(options)}, self._app)
        made._task = self._task  # noqa: SLF001 - the same class
        return cast("Self", made)

    partial = clone

    def replace(self, args: Any = None, kwargs: Any = None, options: Any = None) -> Self:
        """Return a copy with the given args, kwargs or options replaced."""
        made = self.clone()
        for name, value in (("args", args), ("kwargs", kwargs), ("options", options)):
            if value is not None:
                made[name] = value
        return made

    def set(self, immutable: bool | None = None, **options: Any) -> Self:  # noqa: FBT001 - Celery's signature
        """Set options, and return this signature."""
        if immutable is not None:
            self.set_immutable(immutable)
        self.options.update(options)
        return self

    def set_immutable(self, immutable: bool) -> None:  # noqa: FBT001 - Celery's signature
        """Set whether the arguments of a later call are ignored."""
        self.immutable = immutable

    def freeze(self, _id: str | None = None, **_: Any) -> Any:
        """Assign a task id without enqueuing, and return the `AsyncResult`."""
        self.options["task_id"] = self.id or _id or uuid()
        result = self.app.AsyncResult(self.id)
        result.promised = True
        return result

    def link(self, callback: Any) -> Any:
        """Add a callback that gets the task's result, and return the callback."""
        return self._add("link", callback)

    def link_error(self, errback: Any) -> Any:
        """Add an errback for a permanent failure, and return the errback."""
        return self._add("link_error", errback)

    def on_error(self, errback: Any) -> Self:
        """Add an errback as `link_error` does, but return this signature."""
        self.link_error(errback)
        return self

    def _add(self, option: str, callback: Any) -> Any:
        present = self.options[option] = listed(self.options.get(option))
        if callback not in present:
            present.append(callback)
        return callback

    def stamp(self, *_: Any, **__: Any) -> Any:
        """Raise Unsupported: use `headers` instead of stamps."""
        raise Unsupported("stamps are not supported: give the push headers={...}, which the task finds in its request")

    def __or__(self, other: Any) -> Any:
        """Chain two signatures: `this | that`."""
        if not isinstance(other, Signature):
            return NotImplemented
        if isinstance(other, group) and not other.tasks and not isinstance(self, _Composite):
            return _chain(self.clone(), other.clone(), app=self._app)  # Celery keeps it only here: it passes on []
        return _joined([self, other], self._app)

    def __ior__(self, other: Any) -> Any:  # a dict would be merged in place
        return self | other

    def __invert__(self) -> Any:
        """Enqueue the task and wait for its result: `~sig`."""
        return self.apply_async().get()

    def __deepcopy__(self, memo: Any) -> Signature:
        return self.clone()

    def __reduce__(self) -> Any:
        return signature, (dict(self),)

    def __json__(self) -> dict[str, Any]:
        """Return the signature as plain data."""
        return dict(self)

    def reprcall(self, *args: Any, **kwargs: Any) -> str:
        """Format the signature as a function call."""
        shown = [*map(repr, (*args, *self.args)), *(f"{key}={one!r}" for key, one in {**self.kwargs, **kwargs}.items())]
        return f"{self.task}({', '.join(shown)})"

    def __repr__(self) -> str:
        return self.reprcall()


class _Composite(Signature):
    """A composite signature: the base of chains, groups and chords."""

    @property
    def tasks(self) -> list[Any]:
        """The signatures that it contains."""
        return cast("list[Any]", self.kwargs["tasks"])

    @tasks.setter
    def tasks(self, value: Iterable[Any]) -> None:
        self.kwargs["tasks"] = list(value)

    def _read(self) -> None:
        self["kwargs"] = {**self.kwargs, "tasks": [signature(one, app=self._app).clone() for one in self.tasks]}

    @property
    def app(self) -> Any:
        """Its own app, else that of its first part that has one, else the current app."""
        return self._app or next((one._app for one in self.tasks if one._app is not None), None) or get_current_app()  # noqa: SLF001 - the same class

    def apply_async(self, args: Any = None, kwargs: Any = None, route_name: Any = None, **options: Any) -> Any:
        """Enqueue all its tasks as one workflow, and return the result object."""
        del route_name
        if self.app.conf.task_always_eager:
            return self.apply(args, kwargs, **options)
        links = {name: [*listed(self.options.get(name)), *listed(options.get(name))] for name in ("link", "link_error")}
        return self.app.start_flow(self, args or (), kwargs or {}, {**self.options, **_without_none(options), **links})

    def given(self, args: Any, kwargs: Any) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return the arguments for its first tasks, merged with those of a call."""
        args, kwargs, _ = self.merged(args, kwargs)
        return args, {name: value for name, value in kwargs.items() if name not in _PARTS}

    def __call__(self, *args: Any, **options: Any) -> Any:
        """Enqueue it, as calling a composite does in Celery."""
        return self.apply_async(args, **options)

    def __len__(self) -> int:
        return len(self.tasks)

    def __bool__(self) -> bool:
        return True


class _chain(_Composite):  # noqa: N801 - Celery's name
    """Tasks one after the other, each with the result of the one before as its first argument."""

    def __new__(cls, *_: Any, **__: Any) -> Self:
        """Create an instance of `chain`."""
        return cast("Self", dict.__new__(chain))

    def __init__(self, *tasks: Any, **options: Any) -> None:
        """Keep the tasks as given, without forming chords."""
        app = options.pop("app", None)
        Signature.__init__(
            self, "celery.chain", (), {"tasks": _parts(tasks, app)}, options, subtask_type="chain", app=app
        )

    def steps(self) -> list[Any]:
        """Return copies of the parts, with the chain's links. Empty parts are dropped, unless all are empty."""
        found = [one.clone() for one in [one for one in self.tasks if not is_empty(one)] or self.tasks[:1]]
        for step in found:
            for errback in listed(self.options.get("link_error")):
                step.link_error(errback)
        for callback in listed(self.options.get("link")) if found else ():
            found[-1].link(callback)
        return found

    def apply(self, args: Any = None, kwargs: Any = None, **options: Any) -> Any:
        """Run the tasks synchronously, and return the last one's result object."""
        last: Any = None
        whole = self.clone(**_without_none(options))
        shared = {name: value for name, value in whole.options.items() if name not in _NOT_OF_STEPS}
        steps = whole.steps()
        for step in steps:
            own = {"task_id": step.id or whole.id} if step is steps[-1] else {}
            given = self.given(args, kwargs) if last is None else ((last.get(disable_sync_subtasks=False),), None)
            result = step.apply(*given, **shared, **own)
            result.parent, last = last, result
        return last

    def freeze(self, _id: str | None = None, **_: Any) -> Any:
        """Assign ids to all tasks, and return the last one's result object."""
        last: Any = None
        steps = [one for one in self.tasks if not is_empty(one)] or self.tasks[:1]
        for position, step in enumerate(steps):
            result = step.freeze(_id or self.id if position == len(steps) - 1 else None)
            first_of(result).parent, last = last, result
        if last is not None:
            self.options["task_id"] = last.id
        return last

    def __repr__(self) -> str:
        return _short(self.tasks[0], " | ".join(map(repr, self.tasks))) if self.tasks else "chain()"


class chain(_chain, kind="chain"):  # noqa: N801 - Celery's name
    """Tasks that run in sequence, each with the previous result as its first argument.

    `chain(a, b, c)` is the same as `a | b | c`. Whatever follows a group becomes the body of a chord.

    Args:
        *tasks: Signatures, or one list of them.
        **options: As for `Task.apply_async`.
    """

    def __new__(cls, *tasks: Any, **options: Any) -> Any:
        """Return a chain, or a chord if the tasks reduce to one."""
        app = options.pop("app", None)
        given = _parts(tasks, app)
        made: Any = _joined([_chain(), *given], app) if len(given) > 1 else _chain(given, app=app)
        made.options.update(options)
        return made

    def __init__(self, *tasks: Any, **options: Any) -> None:
        """Initialise only if `_chain` was called: otherwise `__new__` has done it."""
        if "task" not in self:
            super().__init__(*tasks, **options)


class group(_Composite, kind="group"):  # noqa: N801 - Celery's name
    """Tasks that run in parallel: `group(a, b)` or `group(f.s(i) for i in range(10))`. Each has its own result."""

    def __init__(self, *tasks: Any, **options: Any) -> None:
        """Take signatures, or one iterable of them, and options as for `Task.apply_async`."""
        app = options.pop("app", None)
        if len(tasks) == 1 and isinstance(tasks[0], group):
            tasks = tuple(tasks[0].tasks)
        super().__init__("celery.group", (), {"tasks": _parts(tasks, app)}, options, subtask_type="group", app=app)

    def members(self) -> list[Any]:
        """Return copies of the parts, with nested groups flattened and empty parts dropped."""
        found: list[Any] = []
        for one in self.tasks:
            if isinstance(one, group):
                shared = {name: value for name, value in one.options.items() if name not in _NOT_OF_STEPS}
                found += [inner.clone(*one.given((), {}), **shared) for inner in one.members()]
            elif not is_empty(one):
                found.append(one.clone())
        for errback in listed(self.options.get("link_error")):
            for one in found:
                one.link_error(errback)
        for callback in listed(self.options.get("link")) if found else ():
            found[0].link(signature(callback, clone=True).set(immutable=True))
        return found

    def apply_async(self, args: Any = None, kwargs: Any = None, route_name: Any = None, **options: Any) -> Any:
        """Enqueue all tasks and return their `GroupResult`. Raises TypeError for links, as Celery does."""
        if options.get("link") is not None:
            raise TypeError("a group takes no link=: to run a task after the whole group, use a chord")
        if options.get("link_error") is not None:
            raise TypeError("a group takes no link_error=: call its link_error(), which gives that to each task")
        return super().apply_async(args, kwargs, route_name, **options)

    def apply(self, args: Any = None, kwargs: Any = None, **options: Any) -> GroupResult:
        """Run the tasks synchronously, and return their `GroupResult`."""
        options = {**self.options, **_without_none(options)}
        shared = {name: value for name, value in options.items() if name not in _NOT_OF_STEPS}
        return GroupResult(
            options.get("task_id") or uuid(), [one.apply(*self.given(args, kwargs), **shared) for one in self.members()]
        )

    def freeze(self, _id: str | None = None, **_: Any) -> Any:
        """Assign ids to all tasks, and return their `GroupResult`."""
        self.tasks = self.members()  # copies: one signature may stand in several places
        self.options.pop("link", None)
        return GroupResult(self.options.setdefault("task_id", _id or uuid()), [one.freeze() for one in self.tasks])

    def set_immutable(self, immutable: bool) -> None:  # noqa: FBT001 - Celery's signature
        """Set `immutable` on each task."""
        for one in self.tasks:
            one.set_immutable(immutable)

    def link(self, callback: Any) -> Any:
        """Link a callback to the first task only, and without its result, as Celery does."""
        return self.tasks[0].link(signature(callback, clone=True).set(immutable=True)) if self.tasks else callback

    def link_error(self, errback: Any) -> Any:
        """Add an errback to each task."""
        for one in self.tasks:
            one.link_error(errback)
        return errback

    def skew(self, start: float = 1.0, stop: float | None = None, step: float = 1.0) -> Self:
        """Stagger the tasks' countdowns as `start`, `start + step` seconds and so on. Return this group."""
        wait_s = start
        for one in self.tasks:
            one.set(countdown=wait_s)
            wait_s = start if stop is not None and wait_s + step >= stop else wait_s + step
        return self

    def __repr__(self) -> str:
        return _short(self.tasks[0], f"group({self.tasks!r})") if self.tasks else "group([])"


class chord(_Composite, kind="chord"):  # noqa: N801 - Celery's name
    """A group (the header), and a body that runs with the list of its results once all have succeeded."""

    def __init__(
        self,
        header: Any,
        body: Any = None,
        task: str = "celery.chord",
        args: Any = (),
        kwargs: Any = None,
        app: Any = None,
        **options: Any,
    ) -> None:
        """Create a chord, for `chord(header)(body)` or `chord(header, body)`."""
        head = header if isinstance(header, group) else group([one.clone() for one in _parts((header,), app)], app=app)
        super().__init__(
            task,
            args,
            {**(kwargs or {}), "header": head, "body": signature(body, app=app)},
            options,
            subtask_type="chord",
            app=app,
        )

    @property
    def tasks(self) -> Any:
        """The header's tasks."""
        return self.kwargs["header"].tasks

    @tasks.setter
    def tasks(self, value: Iterable[Any]) -> None:
        self.kwargs["header"] = group(list(value), app=self._app)

    @property
    def body(self) -> Any:
        """The signature that runs after the header."""
        return self.kwargs["body"]

    @body.setter
    def body(self, value: Any) -> None:
        self.kwargs["body"] = value

    def _read(self) -> None:
        header = signature(self.kwargs["header"], app=self._app)
        self["kwargs"] = {
            **self.kwargs,
            "body": signature(self.body, app=self._app, clone=True),
            "header": header.clone() if isinstance(header, group) else group(header, app=self._app),
        }

    def __call__(self, body: Any = None, **options: Any) -> Any:
        """Enqueue the chord, with this body if given."""
        whole = self.clone()
        if body is not None:
            whole.body = signature(body, app=self._app, clone=True)
        return whole.apply_async((), {}, **options)

    def apply(self, args: Any = None, kwargs: Any = None, **options: Any) -> Any:
        """Run the chord synchronously, and return the body's result object."""
        done = self.kwargs["header"].apply(*self.given(args, kwargs))
        whole = self.clone(**_without_none(options))
        result = whole.linked_body().apply(
            (done.get(disable_sync_subtasks=False),),
            **{name: value for name, value in whole.options.items() if name not in ("link", "link_error")},
        )
        first_of(result).parent = done
        return result

    def linked_body(self) -> Any:
        """Return a copy of the body, with the chord's links added."""
        body = self._needs_body().clone()
        for callback in listed(self.options.get("link")):
            body.link(callback)
        for errback in listed(self.options.get("link_error")):
            body.link_error(errback)
        return body

    def _needs_body(self) -> Any:
        if self.body is None:
            raise InvalidTaskError("a chord needs a body: chord(header)(body), or chord(header, body)")
        return self.body

    def freeze(self, _id: str | None = None, **_: Any) -> Any:
        """Assign ids to all tasks, and return the body's result object."""
        header = self.kwargs["header"].freeze()
        result = self._needs_body().freeze(_id or self.id)
        first_of(result).parent = header
        self.options["task_id"] = result.id
        return result

    def link(self, callback: Any) -> Any:
        """Link a callback to the body."""
        return self._needs_body().link(callback)

    def link_error(self, errback: Any) -> Any:
        """Add an errback to the body, which also fails if a task of the header does."""
        if self.app.conf.get("task_allow_error_cb_on_chord_header"):
            self.kwargs["header"].link_error(errback)
        return self._needs_body().link_error(errback)

    def __repr__(self) -> str:
        if self.body is None:
            return f"chord({self.tasks!r})"
        first, *rest = self.body.tasks if isinstance(self.body, _chain) and self.body.tasks else [self.body]
        begins = f"{self.tasks!r} | {first!r}" if isinstance(first, _Composite) else first.reprcall(self.tasks)
        return "%" + _short(first, f"({' | '.join([begins, *map(repr, rest)])})" if rest else begins)


class _Map(Signature):
    """A single job that calls a task for each item of a list."""

    def __init__(self, task: Any, it: Iterable[Any], **options: Any) -> None:
        """Store the task and the items of `it` as the job's arguments."""
        app = options.pop("app", None)
        kind = type(self).__name__.removeprefix("x")
        super().__init__(
            f"celery.{kind}",
            (),
            {"task": signature(task, app=app), "it": list(it)},
            options,
            subtask_type=f"x{kind}",
            immutable=True,
            app=app,
        )

    def __repr__(self) -> str:
        stars = "*" if isinstance(self, xstarmap) else ""
        return f"[{self.kwargs['task']['task']}({stars}x) for x in {self.kwargs['it']!r}]"


class xmap(_Map, kind="xmap"):  # noqa: N801 - Celery's name
    """`task.map(list)`: one job that calls the task for each item."""


class xstarmap(_Map, kind="xstarmap"):  # noqa: N801 - Celery's name
    """`task.starmap(list)`: one job that calls the task with each list of arguments."""


class chunks(Signature, kind="chunks"):  # noqa: N801 - Celery's name
    """`task.chunks(list, n)`: a group of jobs, each of which calls the task for n items."""

    def __init__(self, task: Any, it: Iterable[Any], n: int, **options: Any) -> None:
        """Store the task, the argument lists in `it`, and the chunk size `n`."""
        app = options.pop("app", None)
        super().__init__(
            "celery.chunks",
            (),
            {"task": signature(task, app=app), "it": list(it), "n": n},
            options,
            subtask_type="chunks",
            immutable=True,
            app=app,
        )

    def group(self) -> group:
        """Return the group with one job per chunk."""
        task, items, size = (self.kwargs[name] for name in ("task", "it", "n"))
        return group(
            [xstarmap(task, items[at : at + size], app=self._app) for at in range(0, len(items), size)], app=self._app
        )

    def apply_async(self, args: Any = None, kwargs: Any = None, route_name: Any = None, **options: Any) -> Any:
        """Enqueue the chunks and return their `GroupResult`."""
        del args, kwargs, route_name
        return self.group().apply_async(**{**self.options, **_without_none(options)})

    def apply(self, args: Any = None, kwargs: Any = None, **options: Any) -> Any:
        """Run the chunks synchronously."""
        del args, kwargs
        return self.group().apply(**{**self.options, **_without_none(options)})

    def __call__(self, *_: Any, **options: Any) -> Any:
        """Enqueue the chunks."""
        return self.apply_async(**options)


def signature(varies: Any, args: Any = None, *more: Any, app: Any = None, clone: bool = False, **kwargs: Any) -> Any:
    """Return a `Signature` for a task.

    Args:
        varies: A task, its name, or a signature's dict. A signature or None is returned unchanged.
        args: Positional arguments for the task.
        *more: Further positional arguments of `Signature`.
        app: The task's app. Defaults to the current one.
        clone: If `varies` is a signature, return a copy.
        **kwargs: Further keyword arguments of `Signature`, and call options.
    """
    if varies is None:
        return None
    if isinstance(varies, Signature):
        return varies.clone() if clone else varies
    if isinstance(varies, dict):
        return Signature.from_dict(cast("dict[str, Any]", varies), app=app)
    kwargs["app"] = app
    return Signature(varies, args, *more, **kwargs)


def maybe_signature(varies: Any, app: Any = None, clone: bool = False) -> Any:  # noqa: FBT001, FBT002 - Celery's signature
    """Convert a dict as `signature` does, and return any other value unchanged."""
    return signature(varies, app=app, clone=clone) if isinstance(varies, dict) else varies


subtask = signature
maybe_subtask = maybe_signature


def _without_none(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value is not None}


def _parts(tasks: Sequence[Any], app: Any) -> list[Any]:
    """Convert arguments, given singly or as one iterable, to signatures."""
    if len(tasks) == 1 and not isinstance(tasks[0], dict):
        only = tasks[0]
        tasks = list(only) if hasattr(only, "__iter__") and not isinstance(only, str) else [only]
    for one in tasks:
        if not isinstance(one, dict) and not hasattr(one, "apply_async"):
            raise InvalidTaskError(f"{one!r} is not a signature: write task.s(...)")
    return [signature(one, app=app) for one in tasks]


def is_empty(sig: Any) -> bool:
    """Return True for a chain or group that contains no task."""
    return isinstance(sig, (_chain, group)) and all(map(is_empty, sig.tasks))


def first_of(result: Any) -> Any:
    """Return a result's earliest ancestor."""
    while result.parent is not None:
        result = result.parent
    return result


def _short(first: Any, text: str) -> str:
    """Shorten a repr by naming the first task's module only once."""
    module = str(first.task).rpartition(".")[0]
    head, named, rest = text.partition(f"{module}.")
    return head + named + re.sub(rf"(?<![\w.-]){re.escape(module)}\.", "", rest) if module else text


def _joined(parts: Sequence[Any], app: Any) -> Any:
    """Join signatures in sequence. Everything after a group becomes the body of a chord."""
    begins, *others = parts
    steps = _unchained(begins)
    for step in (step for other in others for step in _unchained(other) if not is_empty(step)):
        last = steps[-1] if steps else None
        if isinstance(last, group):
            steps[-1] = chord(last, step, app=app)
            continue
        following = step.members()[0] if isinstance(step, group) and len(step.members()) == 1 else step
        if isinstance(last, chord) and not isinstance(following, chord):
            last.body = last.linked_body() | following
            for name in ("link", "link_error", "task_id"):  # these belonged to its former last task
                last.options.pop(name, None)
        else:
            steps.append(following)
    made = steps[0] if len(steps) == 1 and isinstance(steps[0], (chord, group)) else _chain(steps, app=app)
    if isinstance(begins, _chain):
        made.options.update({name: value for name, value in begins.options.items() if name not in _NOT_OF_STEPS})
    return made


def _unchained(sig: Any) -> list[Any]:
    """Return copies of a chain's parts, or a list with a copy of any other signature."""
    if not isinstance(sig, _chain) or sig.args or sig.immutable:
        return [sig.clone()]
    steps = sig.steps() if sig.tasks else []
    if steps and not is_empty(steps[-1]) and isinstance(sig.tasks[-1], group) and is_empty(sig.tasks[-1]):
        steps.append(sig.tasks[-1].clone())  # `task | group([])`, which may be the header of a chord yet
    return steps


__all__ = [
    "EagerResult",
    "Signature",
    "chain",
    "chord",
    "chunks",
    "group",
    "maybe_signature",
    "signature",
    "subtask",
    "uuid",
    "xmap",
    "xstarmap",
]
