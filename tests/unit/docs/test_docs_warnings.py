"""The table of warnings has the codes that the source gives to jobs, and is right about which refuse a strict one."""

from __future__ import annotations

import re
from typing import get_args

from kit import ROOT

from callboard.core.durable.job_warnings import WARNINGS
from callboard.core.execution.runs import WarningCode

REFUSING = re.compile(r'\.warn\(\s*"([a-z_]+)",')
OTHERS = re.compile(
    r"(?:(?:add_warning|report_divergence|JobWarning)\(\s*|store_warning\(\s*\S+\s+|\._warn\(run, |\.warnings\["
    r'|self\._warn\(|"job\.warning",\s+(?:token, )?\{\s*"code": )"([a-z_]+)"[,\]]'
)


def test_each_code_has_a_row():
    assert {code for code, rule in WARNINGS.items() if rule.refuses or rule.warns} == set(get_args(WarningCode))


def test_the_source_gives_each_warning_as_its_row_says():
    source = "".join(
        path.read_text() for part in ("core", "actors", "backends", "bootstrap") for path in (ROOT / part).rglob("*.py")
    )
    assert set(REFUSING.findall(source)) == {code for code, rule in WARNINGS.items() if rule.refuses}
    # These rows have both cases in one cell.
    assert set(OTHERS.findall(source)) == {
        "error_incomplete",
        *(code for code, rule in WARNINGS.items() if rule.warns),
    }


def test_each_warning_that_fails_no_job_has_a_remedy():
    assert [code for code, rule in WARNINGS.items() if rule.warns and not rule.remedy] == []
