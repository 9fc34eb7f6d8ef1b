"""The check of a whole project: its settings, and the findings in the files that concern Celery."""

from __future__ import annotations

import ast
import gc
import re
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.celery.check import commands, packages
from callboard.celery.check.findings import Finding
from callboard.celery.check.imports import Imports
from callboard.celery.check.modules import Modules
from callboard.celery.check.names import Names
from callboard.celery.check.reading import files_of
from callboard.celery.check.supported_api import kind_of, named, samples
from callboard.celery.check.uses import Uses
from callboard.celery.check.values import Made, Method, Named, last_name, value_of
from callboard.celery.settings import is_setting, name_now, notice_of, problem_of, setting_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from callboard.celery.check.findings import Task
    from callboard.celery.check.reading import Files, Source
    from callboard.celery.check.scopes import Module, Scope

Given = tuple[ast.AST, str, object]
"""A setting's syntax node, its name as written, and its value."""
_PLACE: Final = attrgetter("path", "line")
_WORDS: Final = (*packages.WORDS, "apply_async", "send_task", "broker_")


class Configs:
    """The sources of the apps' settings: module and class names, and the namespace."""

    def __init__(self, modules: Iterable[Module], names: Names) -> None:
        """Find calls of `config_from_object`, and the equivalent arguments of apps."""
        self._names = names
        self._namespace: str | None = None
        self._named: set[str] = set()
        for module in modules:
            for node, scope in module.nodes:
                if isinstance(node, ast.Call) and self._configures(node, scope):
                    self._read(node)

    def _configures(self, call: ast.Call, scope: Scope) -> bool:
        return last_name(call.func) == "config_from_object" or (
            any(one.arg in ("config_source", "namespace") for one in call.keywords) and self._makes_app(call, scope)
        )

    def _makes_app(self, call: ast.Call, scope: Scope) -> bool:
        called = self._names.thing(call.func, scope)
        return isinstance(called, Named) and kind_of(named(called.origin).value) == "app"

    def _read(self, call: ast.Call) -> None:
        given = {one.arg: one.value for one in call.keywords}
        source = given.get("config_source") or given.get("obj") or next(iter(call.args), None)
        if isinstance(source, ast.Constant) and isinstance(source.value, str):
            self._named.add(re.split(r"[.:]", source.value)[-1])
        elif source is not None:
            self._named.add(last_name(source.func if isinstance(source, ast.Call) else source))
        self._named.discard("")
        if "namespace" in given and isinstance(namespace := value_of(given["namespace"]), str):
            self._namespace = namespace or self._namespace

    def may_be_in(self, source: Source) -> bool:
        """Return True if a module may hold settings, even though it does not mention Celery."""
        return (
            source.name.rpartition(".")[2] in self._named
            or (self._namespace is not None and f"{self._namespace.rstrip('_')}_" in source.text)
            or any(f"class {name}" in source.text for name in self._named)
        )

    def findings(self, node: ast.AST, scope: Scope) -> Iterator[Finding]:
        """Yield findings for the settings in an assignment or a call."""
        for where, written, value in self._given(node, scope):
            name = name_now(written, self._namespace if is_setting(written, self._namespace) else None)
            setting, problem = setting_of(name), problem_of(name, value)
            line = getattr(where, "lineno", 1)
            if problem and value is ...:
                yield Finding(
                    scope.source.path, line, "differs", written, f"its value is known only at run time; {problem}"
                )
            elif problem:
                yield Finding(scope.source.path, line, "refused", written, problem)
            elif notice := notice_of(name, value):
                yield Finding(scope.source.path, line, "differs", written, notice.removeprefix(f"{name}: "))
            elif setting is not None and setting.treatment in ("works", "moot"):
                yield Finding(scope.source.path, line, setting.treatment, written, setting.note)

    def _given(self, node: ast.AST, scope: Scope) -> Iterator[Given]:
        if isinstance(node, (ast.Assign, ast.AnnAssign)) and node.value is not None:
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                yield from self._assigned(target, node.value, scope)
        elif isinstance(node, ast.Call):
            called = self._names.thing(node.func, scope)
            if isinstance(called, Method) and (called.of.kind, called.name) == ("app.conf", "update"):
                yield from _items(node)
                for one in node.args:
                    yield from self._of_dict(one, scope)
            elif isinstance(called, Method) and called.name in ("config_from_object", "add_defaults") and node.args:
                yield from self._of_dict(node.args[0], scope)
            elif self._makes_app(node, scope):
                yield from (item for item in _items(node) if item[1] != "task_cls")
            else:  # Flask's: `app.config.from_mapping(CELERY={...})`
                yield from (item for one in node.keywords if one.arg == "CELERY" for item in _items(one.value))

    def _assigned(self, target: ast.expr, value: ast.expr, scope: Scope) -> Iterator[Given]:
        name = str(value_of(target.slice)) if isinstance(target, ast.Subscript) else last_name(target)
        if name == "CELERY":
            yield from _items(value)
        elif isinstance(target, (ast.Attribute, ast.Subscript)):
            holder = self._names.thing(target.value, scope)
            if (isinstance(holder, Made) and holder.kind == "app.conf") or (
                name.startswith("CELERY") and is_setting(name, self._namespace)
            ):
                yield target, name, value_of(value)
        elif self._holds(name, scope):
            yield target, name, value_of(value)

    def _of_dict(self, node: ast.expr, scope: Scope) -> Iterator[Given]:
        """Yield the items of a dict, given literally or by a name in this module."""
        bindings = scope.holder_of(node.id).names.get(node.id, []) if isinstance(node, ast.Name) else []
        for one in (node, *(binding.by for binding in bindings if last_name(node) != "CELERY")):
            if isinstance(one, ast.expr):
                yield from _items(one, of_dict=True)

    def _holds(self, name: str, scope: Scope) -> bool:
        """Return True if a name assigned in this scope is a Celery setting."""
        if self._namespace is not None and is_setting(name, self._namespace):
            return True
        place = (
            scope.source.name.rpartition(".")[2]
            if scope.parent is None
            else (scope.node.name if isinstance(scope.node, ast.ClassDef) else "")
        )
        is_named = place in self._named or place.lower().replace("_", "") == "celeryconfig"
        return (name.isupper() or is_named) and is_setting(name, None)


def _items(node: ast.expr, *, of_dict: bool = False) -> Iterator[Given]:
    """Yield a dict's items or a call's keywords. With `of_dict`, only `dict(...)` counts as a call."""
    if isinstance(node, ast.Dict):
        yield from (
            (key, key.value, value_of(one))
            for key, one in zip(node.keys, node.values, strict=True)
            if isinstance(key, ast.Constant) and isinstance(key.value, str)
        )
    elif isinstance(node, ast.Call) and (not of_dict or last_name(node.func) == "dict"):
        yield from ((one, one.arg, value_of(one.value)) for one in node.keywords if one.arg)


class Report(NamedTuple):
    """The result of checking a project.

    Attributes:
        findings: Sorted by file and line.
        unread: The reason, by path, why each possibly relevant file can't be read.
    """

    tasks: list[Task]
    findings: list[Finding]
    unread: dict[str, str]


def check_path(root: Path) -> Report:
    """Check a folder or a single file."""
    was_enabled = gc.isenabled()
    gc.disable()  # all syntax trees stay alive: scanning them repeatedly would double the time
    try:
        return _report(files_of(root))
    finally:
        samples.cache_clear()  # their app would be given each shared task that this process defines later
        if was_enabled:
            gc.enable()


def _report(files: Files) -> Report:
    modules = Modules(files)
    names, configs = _parse_what_matters(modules)
    imports, uses = Imports(modules), Uses(list(modules.parsed.values()), names)
    found: list[Finding] = []
    for module in modules.parsed.values():
        found += imports.findings(module)
        for node, scope in module.nodes:
            found += (*configs.findings(node, scope), *uses.findings(node, scope, module))
    for path, text in files.others.items():
        if _has_a_word(text):
            found += (*packages.in_list(path, text), *commands.in_script(path, text, modules.has))
    return Report(sorted(uses.tasks, key=_PLACE), sorted(dict.fromkeys(found), key=_PLACE), files.unread)


def _has_a_word(text: str) -> bool:
    lower = text.lower()
    return any(word in lower for word in _WORDS)


def _parse_what_matters(modules: Modules) -> tuple[Names, Configs]:
    """Parse the modules that mention Celery and, transitively, those that import their apps, tasks or decorators."""
    modules.parse(source for source in modules.sources if _has_a_word(source.text))
    while True:
        names = Names(modules)
        configs = Configs(modules.parsed.values(), names)
        offered: dict[str, set[str]] = {}
        for module in modules.parsed.values():
            mine = {name for name in module.top.names if names.concerns_celery(names.name(name, module.top))}
            for star in module.top.stars:  # a star import re-exports names
                source = modules.find(star, module.source.name)
                other = None if source is None else modules.parsed.get(source.path)
                mine.update(
                    name
                    for name in (other.top.names if other else ())
                    if names.concerns_celery(names.name(name, module.top))
                )
            if mine:
                offered.setdefault(module.source.name.rpartition(".")[2], set()).update(mine)
        users = [source for word, mine in offered.items() for source in modules.users_of(word, mine)]
        if not modules.parse([*users, *filter(configs.may_be_in, modules.sources)]):
            return names, configs
