"""core/ takes values and returns values: it imports nothing that does I/O, waits, reads a clock or draws lots."""

from __future__ import annotations

import ast

import pytest
from kit import ROOT

# What core may import. Add a module only if it touches nothing outside its arguments.
PURE = {
    "__future__",
    "abc",
    "annotationlib",
    "array",
    "ast",  # parses a given text
    "base64",
    "bisect",
    "callboard",  # which parts of it: import-linter's contract
    "collections",
    "contextlib",  # makes context managers of the app's functions
    "contextvars",  # the running job's context, for `self.context`
    "copy",
    "cronsim",  # next times of a cron line, from a given time
    "dataclasses",
    "datetime",  # its values; its clock is found below
    "decimal",
    "difflib",
    "dis",  # decodes a given code object
    "enum",
    "fnmatch",
    "functools",
    "hashlib",
    "heapq",
    "hmac",
    "inspect",
    "itertools",
    "json",
    "math",
    "msgpack",
    "msgspec",
    "numbers",
    "operator",
    "re",
    "shlex",
    "statistics",
    "string",
    "struct",
    "textwrap",
    "traceback",  # to text, of a given exception
    "types",
    "typing",
    "typing_extensions",  # only for type checkers, which bring it along
    "unicodedata",
    "warnings",  # of a job as it is defined
    "weakref",  # forgets the options of an instance that has run
    "zlib",  # checksums
    "zoneinfo",  # reads the time zone's rules, which change with releases, not with time
}
EXCEPTIONS = {
    ("native.py", "imports uuid"),  # only uuid5, which is a hash
    ("soft_warnings.py", "imports logging"),  # in place of `warnings`, and as it, of a job as it is defined
}
IMPURE_BUILTINS = {"open", "print", "input", "exec", "eval", "__import__", "breakpoint"}
CLOCKS = {"now", "utcnow", "today"}
CLOCK_OWNERS = {"datetime", "date"}


def impurities(source: str) -> list[str]:
    """Return the places where the source reaches outside its arguments."""
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(names=names):
                found += [f"{node.lineno}: imports {n.name}" for n in names if n.name.partition(".")[0] not in PURE]
            case ast.ImportFrom(module="threading", names=[ast.alias(name="Lock")]):
                continue  # around what is made once, on first use, by whichever thread comes first
            case (
                ast.ImportFrom(module="uuid", names=[ast.alias(name="UUID")])
                | ast.ImportFrom(module="email.utils", names=[ast.alias(name="parsedate_to_datetime")])
                | ast.ImportFrom(module="io", names=[ast.alias(name="IOBase")])
                | ast.ImportFrom(module="urllib.parse")
            ):
                continue  # types and parsers, of modules that are not pure as a whole

            case ast.ImportFrom(module=module) if (module or "").partition(".")[0] not in PURE:
                found.append(f"{node.lineno}: imports {module or '.'}")
            case ast.Call(func=ast.Name(id=name)) if name in IMPURE_BUILTINS:
                found.append(f"{node.lineno}: calls {name}")
            case ast.Attribute(attr=name, value=ast.Name(id=owner) | ast.Attribute(attr=owner)):
                if name in CLOCKS and owner in CLOCK_OWNERS:
                    found.append(f"{node.lineno}: reads a clock, {owner}.{name}")
    return found


def test_core_is_pure() -> None:
    files = sorted((ROOT / "core").rglob("*.py"))
    assert len(files) > 10  # it looks where the code is
    found = [
        f"{path.relative_to(ROOT)}:{what}"
        for path in files
        for what in impurities(path.read_text())
        if (path.name, what.partition(": ")[2]) not in EXCEPTIONS
    ]
    assert not found, "\n" + "\n".join(found)


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("import time", ["1: imports time"]),
        ("import os.path", ["1: imports os.path"]),
        ("def f():\n    from random import random", ["2: imports random"]),
        ("import re, socket, threading", ["1: imports socket", "1: imports threading"]),
        ("from . import records", ["1: imports ."]),
        ("from threading import Lock", []),
        ("from threading import Lock, Thread", ["1: imports threading"]),
        ("open('jobs.db')", ["1: calls open"]),
        ("then = datetime.now(UTC)", ["1: reads a clock, datetime.now"]),
        ("read = datetime.datetime.utcnow", ["1: reads a clock, datetime.utcnow"]),
        ("from datetime import timedelta\nx = clock.now()", []),
    ],
)
def test_an_impurity_is_found(source: str, found: list[str]) -> None:
    assert impurities(source) == found
