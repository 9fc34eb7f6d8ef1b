"""Each kind of entry declares its owner and its end."""

from __future__ import annotations

import re
from importlib import import_module

import pytest
from kit import ROOT

from callboard.core.kv.kinds import KINDS, End

WRITE = re.compile(r"""(?:\bPut\(\s*(?:kind=)?|\b_put\(|"kv\.put", \[\()("\w+"|(?:\w+\.)?[A-Z_]+),""")


def written_kinds():
    for folder in ("core", "actors", "backends", "bootstrap"):
        for file in (ROOT / folder).rglob("*.py"):
            path = file.relative_to(ROOT).with_suffix("").as_posix()
            for name in WRITE.findall(file.read_text("utf-8")):
                module = import_module("callboard." + path.removeprefix("bootstrap/").replace("/", "."))
                yield eval(name, vars(module))  # noqa: S307 - a constant of our own source


@pytest.mark.ci
def test_declared_kinds_are_those_that_the_source_writes():
    assert set(written_kinds()) == set(KINDS), "declare its owner and end in core/kv/kinds.py"


def test_only_kinds_that_end_by_age_have_a_ttl():
    assert [name for name, kind in KINDS.items() if (kind.end is End.AGE) == (kind.ttl_ms is None)] == []
