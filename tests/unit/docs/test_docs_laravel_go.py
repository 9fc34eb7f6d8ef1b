"""The Python side of laravel-go.md exists."""

from __future__ import annotations

import re

from kit import ROOT

import callboard


def test_each_python_name_is_public():
    cells = re.findall(r"(?m)^\|.*\|(.*)\|$", (ROOT / "docs" / "reference/laravel-go.md").read_text())
    names = re.findall(r"`(\w+)(?:\.(\w+))?(?:\([^`]*\))?`", "\n".join(cells))
    assert len(names) > 60
    for name, attribute in names:
        assert name in callboard.__all__
        assert not attribute or hasattr(getattr(callboard, name), attribute), f"{name}.{attribute}"
