"""The manual's table of options names classes that the options accept."""

from __future__ import annotations

import re

from reference_page import options_table

import callboard
from callboard.core.definitions.options import OPTIONS


def test_options_take_the_classes_that_their_rows_name():
    named = re.findall(r"^\| `(\w+)` \|[^|]*\|[^|]*\| string, `(\w+)` \|", options_table(), re.MULTILINE)
    assert {name for name, _ in named} == {"unique", "tenant", "serial"}
    for name, kind in named:
        assert OPTIONS[name].check(getattr(callboard, kind)("acme"))
