"""Static inference of what a project's expressions refer to. Its code is read, never imported."""

from __future__ import annotations

import ast
import re
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.celery.app.base import shared_task
from callboard.celery.check.scopes import Binding, Def, Imported, Scope
from callboard.celery.check.supported_api import is_ours, kind_of, member_of, named, samples
from callboard.celery.check.values import (
    Code,
    Made,
    Maker,
    Method,
    Named,
    Package,
    Thing,
    is_task,
    last_name,
    origin_of,
    span_of,
    value_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.celery.check.modules import Modules

_DEPTH_MAX: Final = 80
"""The maximum depth of name resolution: chains in generated code would overflow Python's stack."""
_APP: Final = Made("app")
_TASK: Final = Made("task")
_SOME_TASK: Final = Made("task", is_open=True)
_CURRENT: Final[dict[str, Thing]] = {"current_app": _APP, "current_task": _TASK}
_OLD_MAKERS: Final = re.compile(r"celery\.(task|decorators)(\.(task|periodic_task))?")
_SIGNS: Final = dict.fromkeys(("s", "si", "signature", "subtask", "map", "starmap", "chunks"), "signature")
_PUSHES: Final = ("delay", "apply_async", "apply", "freeze")
_GIVES: Final = {
    "app": {
        "send_task": "result",
        "AsyncResult": "result",
        "GroupResult": "results",
        "ResultSet": "results",
        "signature": "signature",
    },
    "app.control": {"inspect": "inspect"},
    "task": {**_SIGNS, **dict.fromkeys((*_PUSHES, "AsyncResult"), "result")},
    "signature": {**dict.fromkeys(_PUSHES, "outcome"), **dict.fromkeys(("set", "clone", "on_error"), "signature")},
    "group": {**dict.fromkeys(_PUSHES, "results"), **dict.fromkeys(("set", "clone", "on_error"), "group")},
}
"""The kind of each method's result, by the receiver's kind and the method's name."""
_HOLDS: Final[dict[tuple[str, str], Thing]] = {
    ("task", "request"): Made("request"),
    ("task", "app"): _APP,
    ("signature", "app"): _APP,
    ("result", "app"): _APP,
    ("app", "current_task"): _TASK,
    ("app", "Task"): Named("celery.Task"),
    ("app", "task"): Maker(_TASK),
}


def samples_of(made: Made) -> tuple[Any, ...]:
    """Return sample objects that have the attributes of `made`."""
    return made.held or samples()[made.kind]


class Names:
    """A resolver that follows names through scopes, imports and the project's functions. None means unknown."""

    def __init__(self, modules: Modules) -> None:
        """Keep the modules. Imports are followed only into parsed ones."""
        self._modules = modules
        self._known: dict[object, Thing] = {}
        self._concern: dict[Code, bool] = {}
        self._depth = 0

    def _once(self, key: object, find: Callable[[], Thing]) -> Thing:
        if key not in self._known:
            self._known[key] = None  # a circular definition resolves to unknown
            if self._depth < _DEPTH_MAX:
                self._depth += 1
                self._known[key] = find()
                self._depth -= 1
        return self._known[key]

    def thing(self, node: ast.AST, scope: Scope) -> Thing:
        """Resolve an expression, a function or a class."""
        return self._once(node, lambda: self._find(node, scope))

    def _find(self, node: ast.AST, scope: Scope) -> Thing:
        found: Thing = None
        match node:
            case ast.Name():
                found = self.name(node.id, scope.holder_of(node.id))
            case ast.Attribute():
                found = self.attribute(self.thing(node.value, scope), node.attr)
                if found is None and node.attr == "task" and "celery" in last_name(node.value).lower():
                    found = Maker(_SOME_TASK)  # `celery = flask_app.extensions["celery"]`
            case ast.Call():
                found = self._call(node, scope)
            case ast.BinOp(op=ast.BitOr()) if any(
                _kind(self.thing(side, scope)) in ("signature", "group") for side in (node.right, node.left)
            ):
                found = Made("signature")
            case ast.Subscript() if _kind(self.thing(node.value, scope)) == "app.tasks":
                found = _TASK
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                found = self._decorated(node, scope)
            case ast.ClassDef() | ast.Lambda():
                found = Code(self._modules.inner(node, scope))
            case ast.arg():
                found = self._parameter(node, scope)
            case _:
                pass
        return found

    # Names

    def name(self, name: str, holder: Scope) -> Thing:
        """Resolve a name in the scope that holds it."""

        def find() -> Thing:
            if name in holder.names:
                return self._agreed(holder.names[name])
            starred = (self._imported(Imported(module, name), holder) for module in holder.stars)
            return next(
                (
                    one
                    for one in starred
                    if one is not None
                    and not isinstance(one, Package)
                    and not (isinstance(one, Named) and not named(one.origin).exists)
                ),
                None,
            )

        return self._once((holder, name), find)

    def _agreed(self, bindings: Sequence[Binding]) -> Thing:
        """Return the value on which all bindings agree. A Celery import wins: others are fallbacks for its absence."""
        things: list[Thing] = []
        for by, scope in bindings:
            if isinstance(by, Imported):
                things.append(self._imported(by, scope))
                if origin_of(by.module):
                    return things[-1]
            elif not (isinstance(by, ast.Constant) and by.value is None):
                things.append(None if by is None else self.thing(by, scope))
        if all(_kind(one) in ("signature", "group") for one in things) and len(set(map(_kind, things))) > 1:
            return Made("signature")
        first = things[0] if things else None
        return first if all(type(one) is type(first) and _kind(one) == _kind(first) for one in things) else None

    def _imported(self, imported: Imported, scope: Scope) -> Thing:
        origin = origin_of(imported.module)
        module = Named(origin) if origin else Package(imported.module, scope.source.name)
        return self.attribute(module, imported.name) if imported.name else module

    def attribute(self, holder: Thing, name: str) -> Thing:
        """Resolve an attribute."""
        match holder:
            case Named():
                origin = f"{holder.origin}.{name}"
                if _OLD_MAKERS.fullmatch(origin) or named(origin).value is shared_task:
                    return Maker(_TASK)
                return _CURRENT.get(name) or Named(origin)
            case Package():
                return self._of_package(holder, name)
            case Made():
                return _HOLDS.get((holder.kind, name)) or _part(holder, name)
            case Code(scope=Scope(node=ast.ClassDef())):
                return self._of_class(holder, name)
            case _:
                return None

    def _of_package(self, package: Package, name: str) -> Thing:
        whole = f"{package.name}.{name}"
        if whole == "callboard.celery":
            return Named("celery")
        source = self._modules.find(package.name, package.near)
        module = None if source is None else self._modules.parsed.get(source.path)
        found = None if module is None else self.name(name, module.top)
        if source is None and name in ("app", "celery_app") and "celery" in package.name.rpartition(".")[2]:
            return Made("app", is_open=True)  # its module is not in the folder that is read
        return found or Package(whole, package.near)

    def _of_class(self, code: Code, name: str) -> Thing:
        def find() -> Thing:
            bindings = [*code.scope.names.get(name, ()), *code.scope.fields.get(name, ())]
            if bindings:
                return self._agreed(bindings)
            inherited = (self.attribute(base, name) for base in self.bases(code.scope))
            return next((one for one in inherited if one), None)

        return self._once((code.scope, ".", name), find)

    # Classes and functions

    def bases(self, scope: Scope) -> list[Thing]:
        """Resolve a class's bases."""
        if not isinstance(scope.node, ast.ClassDef) or scope.parent is None:
            return []
        return [
            self.thing(base.value if isinstance(base, ast.Subscript) else base, scope.parent)
            for base in scope.node.bases
            if last_name(base) not in ("object", "ABC")
        ]

    def object_of(self, made_by: Thing) -> Thing:
        """Resolve an instance of a class."""
        if isinstance(made_by, Named):
            kind = kind_of(named(made_by.origin).value)
            return Made(kind) if kind else None
        if not isinstance(made_by, Code) or not isinstance(made_by.scope.node, ast.ClassDef):
            return None
        scope = made_by.scope

        def find() -> Thing:
            bases = [self.object_of(base) for base in self.bases(scope)]
            made = [base for base in bases if isinstance(base, Made)]
            if not made:
                return made_by
            is_open = len(made) < len(bases) or "__getattr__" in scope.names or any(one.is_open for one in made)
            spans = (span_of(scope.node, scope), *(span for one in made for span in one.spans))
            return Made(made[0].kind, is_open=is_open, spans=spans)

        return self._once((scope, "()"), find)

    def _parameter(self, node: ast.arg, scope: Scope) -> Thing:
        function, outer = scope.node, scope.parent
        if not isinstance(function, Def) or outer is None:
            return None
        if node is scope.first_parameter():
            task = self.thing(function, outer)
            # A wrapping decorator may or may not pass the task on: go by the parameter's name.
            if isinstance(task, Made) and task.is_bound and (task.defined is function or node.arg in ("self", "task")):
                return task
            if isinstance(outer.node, ast.ClassDef) and node.arg == "self":
                return self.object_of(Code(outer))
            if any(
                isinstance(one, ast.Attribute) and _kind(self.thing(one.value, outer)).startswith("app.on_")
                for one in function.decorator_list
            ):
                return _APP
        annotated = None if node.annotation is None else self.object_of(self.thing(node.annotation, outer))
        return annotated if isinstance(annotated, Made) else None

    def _decorated(self, node: Def, scope: Scope) -> Thing:
        found: Thing = Code(self._modules.inner(node, scope))
        for one in reversed(node.decorator_list):
            decorator = self.thing(one, scope)
            # A decorator that works with and without arguments may appear to have returned its task already.
            made = decorator if isinstance(one, ast.Call) and is_task(decorator) else self._returned(decorator)
            made = made.task if isinstance(made, Maker) else made
            if isinstance(made, Made) and is_task(made):
                found = replace(made, defined=made.defined or node)
            elif isinstance(found, Made):
                found = replace(found, is_open=True)
            elif last_name(one) in ("property", "cached_property"):
                found = self._returned(found)
        return found

    # Calls

    def _call(self, node: ast.Call, scope: Scope) -> Thing:
        if last_name(node.func) == "partial" and node.args:
            made = self.thing(node.args[0], scope)
            return Maker(self._with_options(made.task, node, scope)) if isinstance(made, Maker) else made
        called = self.thing(node.func, scope)
        if isinstance(called, Maker):
            task = self._with_options(called.task, node, scope)
            if not node.args or isinstance(node.args[0], ast.Starred):
                return Maker(task)
            given = self.thing(node.args[0], scope)
            if isinstance(given, Code):
                function = given.scope.node
                return replace(task, defined=function, spans=(*task.spans, span_of(function, given.scope)))
            return task
        found = self._returned(called)
        if isinstance(called, Code) and isinstance(found, Maker):
            return Maker(self._with_options(found.task, node, scope))
        return found

    def _with_options(self, task: Made, call: ast.Call, scope: Scope) -> Made:
        task = replace(task, spans=(*task.spans, span_of(call, scope)))
        for given in call.keywords:
            if given.arg == "bind":
                task = replace(task, is_bound=value_of(given.value) is True)
            elif given.arg == "base":
                base = self.object_of(self.thing(given.value, scope))
                task = (
                    replace(task, is_open=base.is_open, spans=(*task.spans, *base.spans))
                    if isinstance(base, Made)
                    else replace(task, is_open=True)
                )
        return task

    def _returned(self, called: Thing) -> Thing:
        """Resolve the result of a call, regardless of its arguments."""
        match called:
            case Maker():
                return called.task
            case Method():
                kind = _GIVES.get(called.of.kind, {}).get(called.name)
                return Made(kind) if kind else called.of if called.name == "_get_current_object" else None
            case Made(kind="group"):
                return Made("results")
            case Named() if called.origin.endswith((".app_or_default", ".get_current_app")):
                return _APP
            case Code(scope=Scope(node=ast.FunctionDef() | ast.Lambda())):
                return self.result_of(called.scope)
            case _:
                return self.object_of(called)

    def result_of(self, function: Scope) -> Thing:
        """Resolve a project function's return value. Among several, one that is or makes a task wins."""

        def find() -> Thing:
            things = [
                self.thing(one, function)
                for value in function.returns
                for one in ((value.body, value.orelse) if isinstance(value, ast.IfExp) else (value,))
            ]
            for one in things:
                if isinstance(one, Made) and is_task(one):
                    return replace(one, spans=(*one.spans, span_of(function.node, function)))
            maker = next((one for one in things if isinstance(one, Maker)), None)
            return maker or self._agreed([Binding(value, function) for value in function.returns])

        return self._once((function, "()"), find)

    def concerns_celery(self, thing: Thing) -> bool:
        """Return True if modules that import this must be parsed."""
        if not isinstance(thing, Code):
            return thing is not None and not isinstance(thing, Package)
        if thing not in self._concern:
            self._concern[thing] = self._is_of_celery(thing)
        return self._concern[thing]

    def _is_of_celery(self, thing: Code) -> bool:
        if isinstance(self._returned(thing), (Made, Maker)) or self._leads_to_tasks(thing):
            return True
        # A method that only pushes is not enough: models have those, and every module imports the models.
        return isinstance(thing.scope.node, ast.ClassDef) and any(
            self._leads_to_tasks(self.attribute(thing, name)) for name in (*thing.scope.names, *thing.scope.fields)
        )

    def _leads_to_tasks(self, thing: Thing) -> bool:
        """Return True for an app, a task or a task decorator, or something that gives one after one or two calls."""
        once = self._returned(thing)
        things = (thing, once, self._returned(once))
        return any(isinstance(one, Maker) or _kind(one) in ("app", "task") for one in things)


def _kind(thing: Thing) -> str:
    return thing.kind if isinstance(thing, Made) else ""


def _part(made: Made, name: str) -> Thing:
    """Resolve a method, or a part of an app such as `conf` or `control`."""
    value = next((found.value for one in samples_of(made) if (found := member_of(one, name)).exists), None)
    if made.kind == "app" and is_ours(value):
        return Made(f"app.{name}", held=(value,))
    return Method(made, name) if callable(value) else None
