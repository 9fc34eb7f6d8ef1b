"""Jobs fare on the working tree as on the last release, whatever happens in the middle of their runs.

`COMPARE_OLD` and `COMPARE_NEW` choose other versions: a commit, or `tree`. Then each difference fails.
"""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

import old_version
import pytest
from behaviour_differences import INTENDED, complaints, parse, unannounced
from behaviour_run import CASES, WORKERS, Run, rows_of
from servers import shared

pytestmark = pytest.mark.slow

TREE = "tree"
VERSIONS = os.environ.get("COMPARE_OLD", old_version.LAST), os.environ.get("COMPARE_NEW", TREE)


def no_tables(_url):
    """Each version makes its own."""


@pytest.mark.ci
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("worker", "disruption"), CASES)
def test_jobs_record_the_same_as_on_the_last_release(worker, disruption, source_of, tmp_path):
    def play(run):
        with run:
            return {f"{disruption} {row}": record for row, record in run.play().items()}

    with shared.database("postgresql", no_tables) as old_url, shared.database("postgresql", no_tables) as new_url:
        runs = []
        for side, version, url in zip(("old", "new"), VERSIONS, (old_url, new_url), strict=True):
            (folder := tmp_path / side).mkdir()
            runs.append(Run(WORKERS[worker], disruption, None if version == TREE else source_of(version), url, folder))
        with ThreadPoolExecutor() as threads:
            old, new = threads.map(play, runs)

    print(*(f"{row}: {record}" for row, record in new.items()), sep="\n")  # noqa: T201 - for `-rP`
    if found := complaints(old, new, INTENDED if VERSIONS == (old_version.LAST, TREE) else []):
        pytest.fail("\n".join([f"old is {VERSIONS[0]}, new is {VERSIONS[1]}", *found]), pytrace=False)


@pytest.mark.commit
def test_each_intended_difference_names_a_row():
    rows = [f"{disruption} {row}" for worker, disruption in CASES for row in rows_of(WORKERS[worker], disruption)]
    assert [line for line in INTENDED if not any(map(line.names, rows))] == []


@pytest.mark.commit
def test_each_intended_difference_is_in_the_changelog():
    assert unannounced(INTENDED, (old_version.HERE.parent.parent / "CHANGELOG.md").read_text()) == []


@pytest.mark.commit
@pytest.mark.parametrize(
    ("words", "is_announced"),
    [("If you nap", True), ("A saga ends", True), ("A", False), ("ends well", False), ("It was", False)],
)
def test_a_line_names_one_entry_of_the_newest_version(words, is_announced):
    changelog = "# Changelog\n## 2\n### Fixed\n- **If you nap**, wake.\n- A saga ends well.\n- A job.\n## 1\n- It was."
    assert (unannounced(parse(f"kill .* | failed | completed | {words}"), changelog) == []) is is_announced


@pytest.mark.commit
@pytest.mark.parametrize(
    ("record", "line", "complaint"),
    [
        ("failed", "", None),
        ("completed", "", "new: completed"),
        ("completed", "kill (thread|asyncio) saga | failed | completed | A saga", None),
        ("completed", "kill thread | failed | completed | A saga", "new: completed"),
        ("cancelled", "kill .* | failed | completed | A saga", "intended: failed | completed"),
        ("charged, completed", "kill .* | failed | completed | A saga", "intended: failed | completed"),
        ("completed", "kill .* | fail | completed | A saga", "intended: fail | completed"),
        ("failed", "kill .* | failed | completed | A saga", "does not differ"),
    ],
)
def test_a_difference_needs_a_line_and_a_line_its_difference(record, line, complaint):
    found = complaints({"kill thread saga": "failed"}, {"kill thread saga": record}, parse(line))
    assert [complaint in text for text in found] == ([True] if complaint else [])
