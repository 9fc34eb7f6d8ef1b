"""core/, actors/ and backends/ import nothing of bootstrap/ (`callboard` itself); no modules import each other."""

from __future__ import annotations

import ast
import re
from graphlib import CycleError, TopologicalSorter

import grimp
import pytest
from kit import ROOT

PARTS = {"core", "actors", "backends"}


def strangers(source: str) -> list[str]:
    """Imports from callboard that come from none of PARTS."""
    if not re.search(rf"(from|import) +callboard\b(?!\.({'|'.join(PARTS)})\b)|import .*, *callboard", source):
        return []  # parsing all files takes seconds
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(names=names):
                modules = [n.name for n in names]
            case ast.ImportFrom(module="callboard", names=names):
                modules = [f"callboard.{n.name}" for n in names]
            case ast.ImportFrom(module=str(module), level=0):
                modules = [module]
            case _:
                continue
        for module in modules:
            package, _, inner = module.partition(".")
            if package == "callboard" and inner.partition(".")[0] not in PARTS:
                found.append(f"{node.lineno}: imports {module}")
    return found


@pytest.mark.parametrize("part", sorted(PARTS))
def test_no_part_imports_bootstrap(part: str) -> None:
    files = sorted((ROOT / part).rglob("*.py"))
    assert files
    found = [f"{path.relative_to(ROOT)}:{what}" for path in files for what in strangers(path.read_text())]
    assert not found, "\n" + "\n".join(found)


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("import callboard", ["1: imports callboard"]),
        ("from callboard import Job, core", ["1: imports callboard.Job"]),
        ("def f():\n    from callboard.config.settings import Settings", ["2: imports callboard.config.settings"]),
        ("import callboard.cli.main", ["1: imports callboard.cli.main"]),
        ("from callboard.core.records import Token\nimport callboard.backends.clock, os\nfrom . import x", []),
    ],
)
def test_an_import_of_bootstrap_is_found(source: str, found: list[str]) -> None:
    assert strangers(source) == found


def cycle(imports: dict[str, set[str]]) -> list[str]:
    """Modules of which each is imported by the next, the first being the last; none if no module needs itself."""
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        return error.args[1]
    return []


def test_no_modules_import_each_other() -> None:
    """Neither inside a function nor for a type alone: what needs each other belongs together, or needs less."""
    graph = grimp.build_graph("callboard", exclude_type_checking_imports=False, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert sum(map(len, imports.values())) > 1_000, "it looks at the code"
    assert not cycle(imports), "imported by the next: " + ", ".join(cycle(imports))


def test_no_folders_of_bootstrap_import_each_other() -> None:
    graph = grimp.build_graph("callboard", exclude_type_checking_imports=False, cache_dir=None)
    graph.remove_import(importer="callboard.runtime.watched", imported="callboard.cli.main")  # see pyproject.toml
    folders = graph.find_children("callboard")
    for folder in folders:
        graph.squash_module(folder)
    imports = {folder: graph.find_modules_directly_imported_by(folder) & folders - {folder} for folder in folders}
    assert "callboard.queue" in imports["callboard.connections"], "it looks at the code"
    assert not cycle(imports), "imported by the next: " + ", ".join(cycle(imports))


def test_a_cycle_is_found() -> None:
    assert cycle({"a": {"b"}, "b": {"c"}, "c": set()}) == []
    assert set(cycle({"a": {"b"}, "b": {"c"}, "c": {"a"}, "d": {"a"}})) == {"a", "b", "c"}
