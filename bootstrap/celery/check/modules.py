"""A project's modules by their names. Few of them concern Celery, so one is parsed only when it is asked for."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final

from callboard.celery.check.reading import tree_of
from callboard.celery.check.scopes import Module

if TYPE_CHECKING:
    import ast
    from collections.abc import Iterable, Iterator

    from callboard.celery.check.reading import Files, Source
    from callboard.celery.check.scopes import Scope

_IMPORT: Final = re.compile(r"import[ \t]*(?:\([^)]{0,20000}\)|(?:\\\n|[^\n]){0,2000})")
_WORD: Final = re.compile(r"\w+")


class Modules:
    """All modules of a project.

    Attributes:
        parsed: The parsed modules, by path.
    """

    def __init__(self, files: Files) -> None:
        self.sources = files.sources
        self.parsed: dict[str, Module] = {}
        self._unread = files.unread
        self._by_name: dict[str, list[Source]] = {}
        self._importers: dict[str, list[Source]] = {}
        self._tops = {source.name.partition(".")[0] for source in self.sources}
        packages = {source.name for source in self.sources if source.is_package}
        for source in self.sources:
            parts = source.name.split(".")
            for start in range(len(parts)):  # the project's root may lie below the folder that is read
                if not start or start < len(parts) - 1 or ".".join(parts[:start]) not in packages:
                    self._by_name.setdefault(".".join(parts[start:]), []).append(source)
            for word in _imported_words(source):
                self._importers.setdefault(word, []).append(source)

    def parse(self, sources: Iterable[Source]) -> bool:
        """Parse the sources, and return True if any was new."""
        before = len(self.parsed)
        for source in sources:
            if source.path not in self.parsed and source.path not in self._unread:
                try:
                    self.parsed[source.path] = Module(source, tree_of(source))
                except SyntaxError as error:
                    self._unread[source.path] = (
                        f"SyntaxError: {error}, for Python {sys.version_info.major}.{sys.version_info.minor}"
                    )
                except (ValueError, RecursionError, MemoryError) as error:
                    self._unread[source.path] = f"{type(error).__name__}: {error}"
        return len(self.parsed) > before

    def find(self, name: str, near: str = "") -> Source | None:
        """Return the module with this name. Among several, prefer the closest to the module `near`."""
        name = name.lstrip(".")
        return max(
            self._by_name.get(name, ()),
            default=None,
            key=lambda one: (one.name == name, len(set(one.name.split(".")) & set(near.split(".")))),
        )

    def has(self, name: str) -> bool:
        """Return True if the project has a module or a folder of modules with this name."""
        return name in self._by_name or name in self._tops

    def inner(self, node: ast.AST, scope: Scope) -> Scope:
        """Return the scope that a function or class opens."""
        return self.parsed[scope.source.path].inner[node]

    def users_of(self, word: str, names: set[str]) -> Iterator[Source]:
        """Yield unparsed modules that may import one of `names` from a module whose name ends with `word`."""
        for source in self._importers.get(word, ()):
            if source.path not in self.parsed and (
                "import *" in source.text
                or any(name in source.text and re.search(rf"{name}\b(?<!\w{name})", source.text) for name in names)
            ):
                yield source


def _imported_words(source: Source) -> set[str]:
    """Return the words in a module's import statements, erring towards too many."""
    text = source.text
    lines = " ".join(
        text[max(found.start() - 200, 0) : found.start()].rpartition("\n")[2] + found[0]
        for found in _IMPORT.finditer(text)
    )
    return {*_WORD.findall(lines), *(source.name.split(".") if ". import" in lines else ())}
