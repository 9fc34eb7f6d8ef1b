"""Each rule of a plan with changes is left out of Redis's scripts, and fails its test."""

from __future__ import annotations

import pytest
from luamutants import fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from sqlmutants import expect_caught
from suites import suite

pytestmark = pytest.mark.weekly

rounds = suite("test_store_rounds")


MUTANTS = {
    "a round ends the wait": (
        rounds.test_the_leader_still_waits_after_a_round,
        "redis",
        in_lua("assign", "== 'end' then SET.waiting", "~= 'begin' then SET.waiting"),
    ),
    "a round notifies its leader": (
        rounds.test_the_leader_still_waits_after_a_round,
        "redis",
        in_lua("kv_write_moves", "then MADE_READY = {} end", "then end"),
    ),
}


@pytest.mark.parametrize("rule", MUTANTS)
def test_a_planted_bug_fails_its_test(rule, tmp_path, monkeypatch):
    expect_caught(*MUTANTS[rule], tmp_path, monkeypatch)


@pytest.mark.commit
def test_every_mutant_applies():
    for _, _, plant in MUTANTS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
