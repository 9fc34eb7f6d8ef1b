"""The quick part of tests/upgrade: what the first releases stored in SQLite is read.

Here, so that whoever changes a stored format hears of it at once.
"""

from __future__ import annotations

import pytest
from old_version import RELEASES, from_history, packed
from stored_data import load
from suites import suite
from upgradekit import run_command

import callboard

stored_tests = suite("test_upgrade_stored")


@pytest.mark.parametrize("release", RELEASES)
def test_released_sqlite_data_is_readable(release, tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db"
    load("sqlite", url, release)
    run_command(f"migrate --store {url}")
    stored_tests.test_results_keys_limits_and_the_failed_list_go_on(url)
    callboard.connect(url).close()


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_the_packed_version_is_the_released_one(release):
    history = from_history(release)
    if history is None:
        pytest.skip(f"this clone does not reach back to {release}: it is shallow")
    assert packed(release) == history
