"""The tests of state and start marks see the bugs that the stores' fast paths could have."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import pytest
from durable_rig import Days
from luamutants import in_lua
from planting import CheckedPatch
from sqlmutants import edit
from storeplaces import PLACES, rigs
from suites import suite

from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.backends.store.sql.sqlite.dialect import sqlite_dialect

pytestmark = pytest.mark.weekly

marks = suite("test_store_marks")
moving = suite("test_store_races_moving")
states = suite("test_store_state")
WITH_STATES = "changes.complete_held_with_states"


def in_postgresql(*change: str):
    return "postgresql", partial(edit, postgresql_dialect(), *change)


def conflicts(rig):
    states.test_states_of_one_finish_share_a_version_and_only_a_changed_one_is_refused(Days(rig), 2)


def owns_entries(rig):
    states.test_finish_stores_the_state_once_and_the_job_owns_its_result(Days(rig), 10)


MUTANTS = {
    "postgresql, any version": (*in_postgresql(WITH_STATES, "w.expected IS NOT NULL", "false"), conflicts),
    "postgresql, no lock": (
        *in_postgresql("kv.versions", "FOR UPDATE", ""),
        moving.test_a_finish_behind_a_write_of_its_state_is_stale,
    ),
    "postgresql, a stale run saves": (
        *in_postgresql(WITH_STATES, "AND EXISTS (SELECT 1 FROM sure)", ""),
        lambda rig: states.test_stale_outcome_stores_no_state(Days(rig)),
    ),
    "postgresql, no flag": (*in_postgresql(WITH_STATES, "flags | 4", "flags"), owns_entries),
    "postgresql, any run marks": (
        *in_postgresql("node.mark_singles", "AND hand = k.hand", ""),
        marks.check_a_mark_of_an_older_run_is_refused,
    ),
    "sqlite, no flag": (
        "sqlite",
        partial(edit, sqlite_dialect(), "changes.count_attempt", "| ?3", "& ~?3"),
        owns_entries,
    ),
    "redis, any version": ("redis", in_lua("finish", "save and not may_save(save)", "false"), conflicts),
    "redis, no flag": ("redis", in_lua("finish", "with(flags, HAS_ENTRIES), 'saved'", "flags, 'saved'"), owns_entries),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_a_planted_bug_fails_its_test(name, tmp_path_factory, monkeypatch):
    store, plant, check = MUTANTS[name]
    states.THEN.clear()
    with ExitStack() as cleanup:
        check(rigs(PLACES[store], tmp_path_factory.mktemp("sound"), cleanup))
        plant(monkeypatch)
        with pytest.raises(AssertionError):
            check(rigs(PLACES[store], tmp_path_factory.mktemp("mutant"), cleanup))


@pytest.mark.commit
def test_every_mutant_applies():
    for _, plant, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
