"""Each rule of a plan with changes is left out of a store, which fails its test."""

from __future__ import annotations

from functools import partial

import pytest
from luamutants import fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from suites import suite
from workflowmutants import expect_caught

from callboard.backends.store.sql.claims import Choice
from callboard.core.limits.admission import Admission

rounds = suite("test_store_rounds")


def only_new_jobs(patch):
    patch.setattr(Choice, "add", lambda self, _placed, known: setattr(self, "_rows", list(known.values())))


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
    "admitted jobs go first": (rounds.test_an_admitted_job_overtakes_no_ready_one, "postgresql", only_new_jobs),
    "a refused move is assigned": (
        partial(rounds.test_a_round_checks_what_any_assignment_does, obstacle="cancelled"),
        "postgresql",
        only_new_jobs,
    ),
    "any end waits": (
        partial(rounds.test_an_end_is_deferred_only_if_no_job_waits_for_its_key, ids="ab"),
        "memory",
        lambda patch: patch.setattr(Admission, "frees_nothing", lambda *_: True),
    ),
}


@pytest.mark.parametrize("rule", MUTANTS)
def test_a_planted_bug_fails_its_test(rule, tmp_path, monkeypatch):
    expect_caught(*MUTANTS[rule], tmp_path, monkeypatch)


def test_every_mutant_applies():
    for _, _, plant in MUTANTS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
