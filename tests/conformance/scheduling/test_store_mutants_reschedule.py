"""Each rule of rescheduling is left out of Redis's scripts, and fails its test."""

from __future__ import annotations

import pytest
from luamutants import fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from sqlmutants import expect_caught
from suites import suite

pytestmark = pytest.mark.weekly

TEST = suite("test_store_reschedule").test_move_applies_only_to_the_job_as_it_was_read
MUTANTS = {
    "another job with the id is moved": "r.batch[Batch.pushed] == seen[Unchanged.pushed]",
    "a job that has run since is moved": "has_token(r, seen[Unchanged.token])",
    "a job of another wait list is moved": "(r.wait_list or '') == seen[Unchanged.wait_list]",
    "the new time is ignored": "WHAT[i] == E_RESCHEDULE",
}
"""Each with the condition that it replaces."""


def plant(rule):
    return in_lua("kv_write_moves", MUTANTS[rule], "false" if rule == "the new time is ignored" else "true")


@pytest.mark.parametrize("rule", MUTANTS)
def test_a_planted_bug_fails_its_test(rule, tmp_path, monkeypatch):
    expect_caught(TEST, "redis", plant(rule), tmp_path, monkeypatch)


@pytest.mark.commit
def test_every_mutant_applies():
    for rule in MUTANTS:
        with CheckedPatch.context() as patch:
            plant(rule)(patch)
