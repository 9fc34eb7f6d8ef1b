"""Checks of imports and strings that name Celery, a package that uses it, or its command."""

from __future__ import annotations

import ast
import re
from typing import TYPE_CHECKING, Final

from callboard.celery.check import commands, packages
from callboard.celery.check.findings import Finding
from callboard.celery.check.supported_api import named
from callboard.celery.check.values import last_name, origin_of
from callboard.celery.missing import why_missing
from callboard.celery.signals import Signal

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.celery.check.modules import Modules
    from callboard.celery.check.scopes import Module

_LEFT: Final = (
    "this is Celery itself, while other imports are changed: its tasks and signals are not callboard's; "
    "write callboard.celery"
)
_IN_STRING: Final = "a string names Celery itself, and changing the imports misses it: write callboard.{}"
_BY_NAME: Final = frozenset({"patch", "import_module", "__import__", "import_string", "importorskip"})
_RUNNERS: Final = frozenset({"run", "call", "check_call", "check_output", "Popen", "system", "split", "sudo", "local"})
_DOTTED: Final = re.compile(r"\w+([.:]\w+)*")


def of_origin(path: str, line: int, origin: str) -> Iterator[Finding]:
    """Yield findings for a dotted Celery name."""
    found = named(origin)
    if not found.exists:
        yield Finding(path, line, "refused", origin, why_missing(origin.removeprefix("celery.")))
    elif found.refusal:
        yield Finding(path, line, "refused", origin, found.refusal)
    elif isinstance(found.value, Signal) and found.value.unsent:
        yield Finding(path, line, "differs", origin, f"this signal is never sent: {found.value.unsent}")


class Imports:
    """The checker for imports."""

    def __init__(self, modules: Modules) -> None:
        """Detect whether the project already imports `callboard.celery`."""
        self._modules = modules
        self._has_moved = any(
            name.startswith("callboard.") and origin_of(name)
            for module in modules.parsed.values()
            for node, _ in module.nodes
            for name in _imported(node)
        )

    def findings(self, module: Module) -> Iterator[Finding]:
        """Yield the findings for one module."""
        path = module.source.path
        for_types: set[ast.AST] = set()
        for node, _ in module.nodes:
            if isinstance(node, ast.If) and last_name(node.test) == "TYPE_CHECKING":
                for_types.update(part for one in node.body for part in ast.walk(one))
            elif isinstance(node, (ast.Import, ast.ImportFrom)) and node not in for_types:
                yield from dict.fromkeys(one for name in _imported(node) for one in self._of(path, node.lineno, name))
            elif isinstance(node, (ast.List, ast.Tuple)):
                yield from self._of_list(module, node)
            elif isinstance(node, ast.Call) and node.args:
                yield from self._of_call(path, node)
            elif isinstance(node, ast.Assign) and last_name(node.targets[0]) == "pytest_plugins":
                for one in ast.walk(node.value):
                    yield from _of_string(path, one)

    def _of(self, path: str, line: int, name: str) -> Iterator[Finding]:
        if origin := origin_of(name):
            yield from of_origin(path, line, origin)
            if self._has_moved and origin == name:
                yield Finding(path, line, "refused", "import celery", _LEFT)
        else:
            yield from self._of_package(path, line, name, or_like=True)

    def _of_package(self, path: str, line: int, name: str, *, or_like: bool) -> Iterator[Finding]:
        package = packages.package_of(name, or_like=or_like)
        if package is not None and not self._modules.has(name.partition(".")[0]):
            yield Finding(path, line, package.treatment, package.name, package.note)

    def _of_list(self, module: Module, node: ast.List | ast.Tuple) -> Iterator[Finding]:
        """Check a list, which may be INSTALLED_APPS under any name, the requirements of `setup.py`, or a command."""
        path = module.source.path
        words = [_text(one) for one in node.elts]
        if "celery" in words and (
            advice := commands.command(
                [one or "..." for one in words[words.index("celery") + 1 :]], self._modules.has, is_sure=False
            )
        ):
            yield Finding(path, node.lineno, "refused", *advice)
            return
        for one, text in zip(node.elts, words, strict=True):
            if module.source.name.rpartition(".")[2] == "setup":
                yield from packages.required(path, one.lineno, repr(text))
            elif "celery" in text and _DOTTED.fullmatch(text):  # "flower" alone may be just a word
                yield from self._of_package(path, one.lineno, text, or_like=False)

    def _of_call(self, path: str, node: ast.Call) -> Iterator[Finding]:
        name, first = last_name(node.func), node.args[0]
        if name in _BY_NAME:
            yield from _of_string(path, first)
        elif name in _RUNNERS:
            for one in commands.in_script(path, _text(first), self._modules.has):
                yield one._replace(line=first.lineno)
        elif name == "append" and "celery" in (text := _text(first)):
            yield from self._of_package(path, first.lineno, text, or_like=False)


def _imported(node: ast.AST) -> list[str]:
    """Return the full names that an absolute import statement imports."""
    if isinstance(node, ast.Import):
        return [one.name for one in node.names]
    if isinstance(node, ast.ImportFrom) and not node.level:
        return [f"{node.module}.{one.name}".removesuffix(".*") for one in node.names]
    return []


def _text(node: ast.AST) -> str:
    """Return a string literal's text, or "" for any other node."""
    if isinstance(node, ast.JoinedStr):
        return "".join(_text(one) or "..." for one in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def _of_string(path: str, node: ast.AST) -> Iterator[Finding]:
    text, line = _text(node), getattr(node, "lineno", 1)
    if _DOTTED.fullmatch(text) and (origin := origin_of(text)):
        yield from of_origin(path, line, origin)
        if origin == text:
            yield Finding(path, line, "differs", repr(text), _IN_STRING.format(text))
