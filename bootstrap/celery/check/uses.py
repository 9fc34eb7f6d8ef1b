"""Checks for uses of apps, tasks, signatures and results that would fail only at run time."""

from __future__ import annotations

import ast
import re
from typing import TYPE_CHECKING, Final

from callboard.celery.check.findings import Finding, Task
from callboard.celery.check.imports import of_origin
from callboard.celery.check.names import samples_of
from callboard.celery.check.scopes import Def
from callboard.celery.check.supported_api import member_of, named, parameters_of, refuses
from callboard.celery.check.values import Code, Made, Maker, Method, Named, is_task, last_name, span_of, value_of
from callboard.celery.options import CALL_OPTIONS, TASK_OPTIONS
from callboard.celery.settings import RUNS_AGAIN, problem_of
from callboard.core.checks import did_you_mean

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.celery.check.names import Names
    from callboard.celery.check.scopes import Module, Scope
    from callboard.celery.check.values import Thing
    from callboard.celery.settings import Setting

_CALLED: Final = {"outcome": "result", "results": "result", "group": "signature"}
_NOT_OURS: Final = re.compile(r"__.*|assert_.*|call_.*|called|.*mock.*|return_value|side_effect")
"""Python's own attributes, and those of the mock that a test has put in a task's place."""
_NO_BACKEND: Final = "results are in callboard's store: ask AsyncResult(id), or callboard.connect().job(id)"
_NO_REMEDY: Final = "do without it; the manual's migration guide lists what is supported"
_NO_HEADER: Final = "it is there only where the push gives a header of that name"
_NO_STOP: Final = "the steps of a chain are stored before it starts, and this stops none: raise an error, or Ignore"
_PLAIN_HEADER: Final = "it is refused if the header has chains or chords: there, use self.replace()"
_NO_CODE: Final = "nodes use cron expressions: let the task decide whether it has something to do"


class Uses:
    """The checker for attribute accesses, calls and classes.

    Attributes:
        tasks: The project's tasks.
    """

    def __init__(self, modules: Sequence[Module], names: Names) -> None:
        self._names = names
        self._own: set[tuple[str, str]] = set()
        for module in modules:
            for node, scope in module.nodes:
                self._own.update(self._given(node, scope, module))
        self.tasks = self._tasks(modules)

    def _tasks(self, modules: Sequence[Module]) -> list[Task]:
        made: list[tuple[ast.AST, Scope, str, Made]] = []
        for module in modules:
            for node, scope in module.nodes:
                if isinstance(node, Def):
                    made += [(node, scope, node.name, task) for task in self._task_of(node, scope)]
                elif isinstance(node, ast.ClassDef) and "run" in module.inner[node].names:
                    task = self._names.object_of(Code(module.inner[node]))
                    made += [(node, scope, node.name, task)] if isinstance(task, Made) and is_task(task) else []
                elif isinstance(node, ast.Assign) and isinstance(node.value, ast.Call) and scope.parent is None:
                    made += [
                        (node, scope, last_name(node.targets[0]), task)
                        for task in self._task_of(node.value, scope)
                        if node.value.args
                    ]
        # A decorator's inner wrapper is not a separate task.
        wrappers = {task.defined for node, _, _, task in made if task.defined is not node}
        return [
            Task(scope.source.path, name, (span := span_of(node, scope)).line, (span, *task.spans))
            for node, scope, name, task in made
            if node not in wrappers
        ]

    def _task_of(self, node: ast.AST, scope: Scope) -> list[Made]:
        thing = self._names.thing(node, scope)
        return [thing] if isinstance(thing, Made) and is_task(thing) and thing.defined is not None else []

    def _given(self, node: ast.AST, scope: Scope, module: Module) -> Iterator[tuple[str, str]]:
        """Yield (kind, attribute) for attributes that the project sets here, or guards with `hasattr`."""
        names: list[str] = []
        holder = None
        match node:
            case ast.Attribute(ctx=ast.Store()):
                holder, names = self._names.thing(node.value, scope), [node.attr]
            case ast.ClassDef():
                holder, names = self._names.object_of(Code(module.inner[node])), list(module.inner[node].names)
            case ast.Call(func=ast.Name(id="setattr" | "hasattr"), args=[first, ast.Constant(value=str(name)), *_]):
                holder, names = self._names.thing(first, scope), [name]
            case ast.Call() if self._makes_task(node, scope):
                holder, names = Made("task"), [one.arg for one in node.keywords if one.arg]
            case ast.Dict():  # headers of a push, and annotations
                keys = [key.value for key in node.keys if isinstance(key, ast.Constant) and isinstance(key.value, str)]
                yield from (("request", key) for key in keys)
            case ast.Subscript(ctx=ast.Store(), slice=ast.Constant(value=str(name))):
                yield "request", name
            case _:
                pass
        holder = self._names.object_of(holder) if isinstance(holder, (Named, Code)) else holder
        if isinstance(holder, Made):
            yield from ((holder.kind, name) for name in names)

    def _makes_task(self, call: ast.Call, scope: Scope) -> bool:
        called = self._names.thing(call.func, scope)
        return isinstance(called, Maker) or (
            (isinstance(called, Code) or last_name(call.func) == "partial")
            and isinstance(self._names.thing(call, scope), Maker)
        )

    def findings(self, node: ast.AST, scope: Scope, module: Module) -> Iterator[Finding]:
        """Yield the findings for one syntax node."""
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load):
            yield from self._of_attribute(node, scope)
        elif isinstance(node, ast.Attribute):
            if node.attr == "chain" and self._names.thing(node.value, scope) == Made("request"):
                yield Finding(scope.source.path, node.lineno, "refused", "self.request.chain = ...", _NO_STOP)
        elif isinstance(node, ast.Call):
            yield from self._of_call(node, scope)
        elif isinstance(node, ast.ClassDef):
            yield from self._of_class(node, module.inner[node])

    def _of_class(self, node: ast.ClassDef, inner: Scope) -> Iterator[Finding]:
        if is_task(self._names.object_of(Code(inner))):
            for name, bindings in inner.names.items():
                if isinstance(value := bindings[-1].by, ast.expr):
                    yield from _of_option(inner, value, TASK_OPTIONS.get(name), f"Task.{name}")
        elif "is_due" in inner.names and any(
            isinstance(base, Named) and base.origin.startswith("celery.schedules.") for base in self._names.bases(inner)
        ):
            yield Finding(inner.source.path, node.lineno, "refused", f"{node.name}.is_due", _NO_CODE)

    def _of_attribute(self, node: ast.Attribute, scope: Scope) -> Iterator[Finding]:
        holder, name = self._names.thing(node.value, scope), node.attr
        path, line = scope.source.path, node.end_lineno or node.lineno
        if isinstance(holder, Named) and named(holder.origin).exists:
            made = self._names.object_of(holder)
            if not (isinstance(made, Made) and (made.kind, name) in self._own):
                yield from of_origin(path, line, f"{holder.origin}.{name}")
        if (
            isinstance(holder, Method)
            and holder.of.kind == "app"
            and holder.name[0].isupper()
            and not (hasattr(member_of(samples_of(holder.of)[0], holder.name).value, name))
        ):
            yield Finding(
                path,
                line,
                "refused",
                f"app.{holder.name}.{name}",
                "here it can only be called: where a class is meant, import it",
            )
        if not isinstance(holder, Made) or holder.kind == "app.conf" or (holder.kind, name) in self._own:
            return
        members = [found for one in samples_of(holder) if (found := member_of(one, name)).exists]
        kind = _CALLED.get(holder.kind, holder.kind)
        written = "self" if last_name(node.value) == "self" else "self.request" if kind == "request" else kind
        if (holder.kind, name) == ("task", "add_to_chord"):
            yield Finding(path, line, "differs", f"{written}.{name}", _PLAIN_HEADER)
        elif members and all(one.refusal for one in members):
            yield Finding(path, line, "refused", f"{written}.{name}", members[0].refusal)
        elif not members and not _NOT_OURS.fullmatch(name) and (not holder.is_open or name == "backend"):
            remark = _NO_HEADER if kind == "request" else _NO_BACKEND if name == "backend" else _NO_REMEDY
            yield Finding(path, line, "refused", f"{written}.{name}", f"callboard's {kind} does not have it: {remark}")

    def _of_call(self, node: ast.Call, scope: Scope) -> Iterator[Finding]:
        if not node.keywords:
            return
        called = self._names.thing(node.func, scope)
        functions = [named(called.origin).value] if isinstance(called, Named) else []
        if isinstance(called, Method) and (called.of.kind, called.name) not in self._own:
            functions = [found.value for one in samples_of(called.of) if (found := member_of(one, called.name)).exists]
        for given in node.keywords:
            if given.arg is None:
                continue
            if functions and all(refuses(function, given.arg) for function in functions):
                yield Finding(
                    scope.source.path,
                    given.lineno,
                    "refused",
                    f"{last_name(node.func)}({given.arg}=...)",
                    "callboard takes no such argument: remove it",
                )
            elif self._makes_task(node, scope):
                yield from self._of_task_option(called, given.arg, given.value, scope)
            else:
                is_passed_on = bool(functions) and not any(given.arg in parameters_of(one) for one in functions)
                yield from _of_call_option(called, last_name(node.func), given, scope, is_passed_on=is_passed_on)

    def _of_task_option(self, called: Thing, name: str, value: ast.expr, scope: Scope) -> Iterator[Finding]:
        what = f"@task({name}=...)"
        if name in TASK_OPTIONS and not (isinstance(called, Code) and name in called.scope.names):
            yield from _of_option(scope, value, TASK_OPTIONS[name], what)
        elif isinstance(called, Maker) and (similar := did_you_mean(name, TASK_OPTIONS)):  # others are the project's
            yield Finding(
                scope.source.path,
                value.lineno,
                "differs",
                what,
                f"it is not a task option{similar}: it becomes an attribute of the task, and has no other effect",
            )


def _of_call_option(
    called: Thing, name: str, given: ast.keyword, scope: Scope, *, is_passed_on: bool
) -> Iterator[Finding]:
    """Check a call's keyword. `is_passed_on` means that callboard's function has no parameter with its name."""
    key, path, what = given.arg or "", scope.source.path, f"{name}({given.arg}=...)"
    kind = called.of.kind if isinstance(called, Method) else ""
    is_push = name in ("apply_async", "send_task") or (name == "set" and kind in ("signature", "group"))
    if is_push or (kind and name in ("signature", "subtask")):
        yield from _of_option(scope, given.value, CALL_OPTIONS.get(key), what)
    if (kind, name, key) == ("task", "add_to_chord", "lazy") and value_of(given.value):
        yield Finding(path, given.lineno, "refused", what, "what is added is pushed at once: remove it")
    if not is_passed_on or value_of(given.value) is None:
        return
    if is_push and key not in CALL_OPTIONS and key != "immutable":
        yield Finding(
            path,
            given.lineno,
            "differs",
            what,
            f"it is not a call option{did_you_mean(key, CALL_OPTIONS)}"
            ", and has no effect: give the task arguments in kwargs=, and other data in headers=",
        )
    elif name == "retry" and key != "headers":
        yield Finding(path, given.lineno, "differs", what, "a retry uses the options of the original call")


def _of_option(scope: Scope, given: ast.expr, option: Setting | None, what: str) -> Iterator[Finding]:
    if option is None:
        return
    value = value_of(given)
    if option.name == "serializer" and (problem := problem_of("task_serializer", value)):
        yield Finding(scope.source.path, given.lineno, "refused", what, problem)
    elif option.name == "acks_late" and value is False:
        yield Finding(scope.source.path, given.lineno, "differs", what, RUNS_AGAIN)
    elif option.treatment != "refused" or value:
        yield Finding(scope.source.path, given.lineno, option.treatment, what, option.note)
