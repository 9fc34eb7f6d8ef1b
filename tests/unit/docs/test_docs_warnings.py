"""The manual's tables of warnings have the codes that the source gives to jobs, and no others."""

from __future__ import annotations

import re
from typing import get_args

from kit import ROOT

from callboard.core.durable.events import REUSED
from callboard.core.durable.job_warnings import WarningCode

GIVEN = re.compile(
    r'(?:(?:warn|add_warning|JobWarning)\(\s*|store_warning\(\S+ |"job\.warning", \{"code": )"([a-z_]+)",')
LISTED = re.compile(r"\| `([a-z_]+)`(?:,| \|)")


def test_the_page_lists_exactly_the_warnings_of_the_source():
    sources = [path for part in ("core", "actors", "backends", "bootstrap") for path in (ROOT / part).rglob("*.py")]
    given = {REUSED, *(code for path in sources for code in GIVEN.findall(path.read_text()))}
    assert set(LISTED.findall((ROOT / "docs" / "warnings.md").read_text())) == given == set(get_args(WarningCode))
