"""The list of the last release's examples that are meant to fail (tests/upgrade/last_examples.toml)."""

from __future__ import annotations

import re

import pytest
from kit import ROOT
from last_examples import DIFFERENCES, TESTS, Difference, complaints

ENTRY = Difference("test_page.py", "test_a", "no option 'at'", "If you", ())


def test_each_difference_names_one_upgrade_step_of_the_changelog():
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    section = "".join(re.findall(r"\n### Upgrading from .*?(?=\n### |\Z)", newest, re.DOTALL))
    steps = [" ".join(step.split()) for step in section.split("\n- ")[1:]]
    assert [one for one in DIFFERENCES if not one.step or sum(one.step in step for step in steps) != 1] == []


def test_each_difference_has_an_error_and_a_file_that_is_run():
    files = {path.rpartition("/")[2] for path in TESTS}
    assert [one for one in DIFFERENCES if not one.error or one.file not in files] == []


@pytest.mark.parametrize(
    ("errors", "complaint"),
    [
        ({"test_a": "TypeError: no option 'at'", "test_b": ""}, None),
        ({"test_a": None, "test_b": None}, None),
        ({"test_a": ""}, "test_a passes: delete its entry"),
        ({"test_a": "KeyError"}, "test_a fails without \"no option 'at'\": KeyError"),
        ({"test_b": "no option 'at'"}, "test_b fails, and no entry allows that: no option 'at'"),
    ],
    ids=["as intended", "skipped", "no difference", "another error", "another test"],
)
def test_an_entry_allows_exactly_its_error_of_its_test(errors, complaint):
    assert complaints(errors, [ENTRY]) == ([complaint] if complaint else [])
