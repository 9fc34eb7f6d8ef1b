"""Run the tests and the manual's examples of each release, from git's history, against today's package.

    python released_suite.py [VERSION ...] [pytest's options]

This file is also the plugin of those runs. `exclusions.toml` says what they leave out, and why.
"""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
COMMITS = {"1.0.0": "54a949fb", "1.1.0": "c44886c6", "1.2.0": "1e68a9ed", "1.3.0": "a29fc1f3", "1.4.0": "f09c288b"}
SOURCES = ("core", "actors", "backends", "bootstrap")
PUBLIC = re.compile(
    r"callboard(\.(testing|messages|web|django|sentry|tracing|pydantic_ai|openai_agents|celery"
    r"|core\.errors))?"
)
"""The modules of docs/reference/api.md, and the one that defines the public errors."""
OF_THE_MANUAL = re.compile(r"test_docs_\w+|test_\w+_manual")
IN_PROCESS = re.compile(r"testing\.(drain|inline)\(|open_lab")
EXCLUSIONS = tomllib.loads((HERE / "exclusions.toml").read_text())["exclude"]


def is_excluded(name: str, version: str) -> bool:
    patterns = (pattern for group in EXCLUSIONS if version in group["versions"] for pattern in group["tests"])
    return any(fnmatchcase(name, f"*/{pattern}") for pattern in patterns)


def is_internal_import(node: ast.AST) -> bool:
    modules = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
    if isinstance(node, ast.ImportFrom):
        modules = [node.module]
    return any(module.startswith("callboard.") and not PUBLIC.fullmatch(module) for module in modules)


def names_bound(statement: ast.stmt) -> set[str]:
    if hasattr(statement, "decorator_list"):
        return {statement.name}
    nodes = list(ast.walk(statement))
    return {node.asname or node.name for node in nodes if isinstance(node, ast.alias)} | {
        node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    }


def names_used(statement: ast.stmt) -> set[str]:
    """Arguments and `usefixtures` count, since they name fixtures."""
    nodes = list(ast.walk(statement))
    marks = [node for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "usefixtures"]
    return (
        {node.id for node in nodes if isinstance(node, ast.Name)}
        | {node.arg for node in nodes if isinstance(node, ast.arg)}
        | {ast.literal_eval(name) for mark in marks for name in mark.args}
    )


def public_part(source: str) -> str:
    """Return a test file with blank lines for all that needs an internal name, however indirectly."""
    lines, kept = source.split("\n"), ast.parse(source).body
    internal = [one for one in kept if any(map(is_internal_import, ast.walk(one)))]
    while internal:
        for one in internal:
            first = min(node.lineno for node in (one, *getattr(one, "decorator_list", ())))
            if "autouse=True" in lines[first - 1]:
                return ""
            lines[first - 1 : one.end_lineno] = [""] * (one.end_lineno - first + 1)
        kept, names = [one for one in kept if one not in internal], set().union(*map(names_bound, internal))
        internal = [one for one in kept if names_used(one) & names]
    return "\n".join(lines)


def prepare(file: Path) -> bool:
    """Return True if a file has tests to run. One that tests jobs in its own process is cut to its public part."""
    source = file.read_text()
    if OF_THE_MANUAL.fullmatch(file.stem) or (part := public_part(source)) == source:
        return True
    if "def test_" not in part or not IN_PROCESS.search(source):
        return False
    file.write_text(part)
    return True


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--released-version", choices=list(COMMITS), help="the version whose exclusions apply")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    version = config.getoption("released_version")
    config.hook.pytest_deselected(items=[item for item in items if is_excluded(item.nodeid, version)])
    items[:] = [item for item in items if not is_excluded(item.nodeid, version)]


def check_out(commit: str, folder: Path) -> None:
    """Lay out a release with today's source in place of its own."""
    archive = subprocess.run(
        ["git", "archive", commit, ".", *(f":(exclude){name}" for name in SOURCES)],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        check=False,
    )
    if archive.returncode:
        sys.exit(f"commit {commit} is not here: use a whole clone (`git fetch --unshallow`)")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, check=True)
    (folder / "Makefile").unlink()  # it would rebuild what the links below lead to
    for name in SOURCES:
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    config = folder / "pyproject.toml"  # its helpers import modules that have moved, before pytest's options apply
    config.write_text(config.read_text().replace('"error:callboard.* has moved', '"ignore:callboard.* has moved'))
    for name in ("setup.cfg", "setup.py"):
        shutil.copy(ROOT / name, folder)
    git = ["git", "-c", "user.name=tests", "-c", "user.email=tests@localhost", "-c", "commit.gpgsign=false"]
    for command in ("init -q", "add .", "commit -qm today"):  # the tutorial installs from a repository
        subprocess.run([*git, *command.split()], cwd=folder, check=True)
    (folder / ".venv").symlink_to(sys.prefix)
    (folder / "build").symlink_to(ROOT / "build")


def passes(version: str, options: list[str]) -> bool:
    with tempfile.TemporaryDirectory(prefix=f"callboard-{version}-") as name:
        check_out(COMMITS[version], folder := Path(name))
        files = [
            str(file.relative_to(folder))
            for file in sorted(folder.glob("tests/**/test_*.py"))
            if not is_excluded(str(file.relative_to(folder)), version) and prepare(file)
        ]
        print(f"{len(files)} test files of {version}, on today's code", flush=True)  # noqa: T201 - a script
        command = [
            sys.executable,
            "-m",
            "pytest",
            "-p",
            "released_suite",
            f"--released-version={version}",
            *files,
            *options,
            "-W",
            "ignore::DeprecationWarning",
        ]  # their helpers import modules that have moved
        code = subprocess.run(command, cwd=folder, env=os.environ | {"PYTHONPATH": str(HERE)}, check=False).returncode
        return code == pytest.ExitCode.OK


if __name__ == "__main__":
    chosen = [word for word in sys.argv[1:] if word in COMMITS] or COMMITS
    if failed := [one for one in chosen if not passes(one, [word for word in sys.argv[1:] if word not in COMMITS])]:
        sys.exit(f"tests of {' and '.join(failed)} fail on today's code: tests/README.md says what to do")
