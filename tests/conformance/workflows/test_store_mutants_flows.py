"""The suite sees a store that leaves out a rule of workflows or limits: each bug is planted in its SQL or Lua.

The rules are those of `docs/internals/durable.md` and `limits.md`; PostgreSQL and MariaDB share SQLite's code here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test
from luamutants import fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from sqlmutants import edit, expect_caught
from storetwins import Twins
from suites import suite

from callboard.backends.store.sql import changes
from callboard.backends.store.sql.sqlite.dialect import sqlite_dialect

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from sqlmutants import Check, Mutant
    from storekit import Rig

pytestmark = pytest.mark.weekly

admitting = suite("test_store_admission")
flows = suite("test_store_flows")
kv = suite("test_store_kv")


def led(check: Callable[..., None]) -> Check:
    """Wrap a test that needs an admitting leader."""

    def run(rig: Rig) -> None:
        check(rig, admitting.Leader(rig))

    return run


def in_sql(name: str, old: str, new: str) -> Mutant:
    """A change of a statement."""
    return lambda patch: edit(sqlite_dialect(), name, old, new, patch)


RULES: dict[str, tuple[Check, dict[str, Mutant]]] = {
    "1: the end of a job enters the feed": (
        flows.test_a_chord_runs_its_callback_once_all_parts_are_done,
        {
            "redis": in_lua("finish", "if string.find(id, '~', 1, true) then", "if false then"),
        },
    ),
    "1: a failure enters the feed": (
        flows.test_dependent_step_starts_after_the_failed_step_is_retried,
        {
            "redis": in_lua("change", "if of_flow(r.id, r.batch) and", "if false and"),
        },
    ),
    "2: what a job returned is kept in the same act": (
        flows.test_results_and_plans_go_with_the_workflow_when_that_is_pruned,
        {
            "sqlite": in_sql("kv.put_from_feed", "WHERE n = ?7", "WHERE n = -?7"),
            "redis": in_lua("kv_changes", "FEED_DATA[n] = one, data", "FEED_DATA[n] = one, ''"),
        },
    ),
    "3: no failure counts while the feed has more": (
        flows.test_nothing_rests_on_a_failure_that_was_retried_meanwhile,
        {
            "sqlite": in_sql("feed.others", "ORDER BY", "WHERE n < 0 ORDER BY"),
            "redis": in_lua("kv_changes", "if not acked[n] then", "if false then"),
        },
    ),
    "4: only the run under way adds steps": (
        flows.test_a_running_job_adds_steps_that_those_after_it_wait_for,
        {
            "redis": in_lua("kv_changes", " and has_token(r, run[Execution.token])", ""),
        },
    ),
    "5: the leader gets the plans to check": (
        flows.test_poll_finds_changes_missing_from_the_feed,
        {
            "sqlite": in_sql("kv.in_wait_list", "place <= ?", "place < -?"),
            "redis": in_lua("kv_read", "query[Query.last] or NOW", "query[Query.last] or 0"),
        },
    ),
    "6: jobs are pushed only with their workflow": (
        flows.test_a_workflow_whose_key_is_held_writes_none_of_its_jobs,
        {
            "redis": in_lua("insert", "member and left_out", "false and left_out"),
        },
    ),
    "limits 2: a failure is seen": (
        led(admitting.test_a_failed_one_frees_its_key_and_asks_again_when_it_is_retried),
        {
            "redis": in_lua("change", "if r.batch[Batch.key_spec]", "if false"),
        },
    ),
    "limits 2: an end reaches admission": (
        led(admitting.test_limited_job_waits_for_admission_and_frees_its_key_at_its_end),
        {
            "redis": in_lua("finish", "if batch[Batch.key_spec] then", "if false then"),
        },
    ),
    "limits 4: a late copy of a step lets nobody in": (
        admitting.test_a_step_is_carried_out_once_and_only_on_what_it_was_decided_by,
        {
            "redis": in_lua("kv_changes", "(row and row[Entry.version] or 0) ~= versions[i]", "false"),
        },
    ),
    "notes: no version comes twice": (
        kv.test_recreated_entry_has_a_new_version,
        {
            "redis": in_lua("kv_changes", "= WRITES + 1, nil", "= 1, nil"),
        },
    ),
    "limits: a step with keys is waited for after a retry": (
        led(admitting.test_a_step_that_waits_for_its_key_again_after_a_retry_is_waited_for),
        {
            "redis": in_lua(
                "change", "if of_flow(r.id, r.batch) and", "if to ~= WAITING and of_flow(r.id, r.batch) and"
            ),
        },
    ),
}
PAIRS = [(rule, place) for rule, (_, planted) in RULES.items() for place in planted]


@pytest.mark.parametrize(("rule", "place"), PAIRS, ids=[f"{place}-{rule}" for rule, place in PAIRS])
def test_a_planted_bug_fails_its_test(rule: str, place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    check, planted = RULES[rule]
    expect_caught(check, place, planted[place], tmp_path, monkeypatch)


def ends_do_not_reach_admission(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(changes, "concerns_admission", lambda *_: False)


def test_the_twins_see_a_planted_bug(monkeypatch: pytest.MonkeyPatch):
    ends_do_not_reach_admission(monkeypatch)
    machine = type("TwinsOnMutant", (Twins,), {"place": "sqlite"})
    with pytest.raises(AssertionError):
        run_state_machine_as_test(
            machine,
            settings=settings(
                max_examples=200,
                stateful_step_count=50,
                deadline=None,
                database=None,
                phases=[Phase.generate],
                report_multiple_bugs=False,
                suppress_health_check=[HealthCheck.too_slow],
            ),
        )


@pytest.mark.commit
def test_every_mutant_applies():
    for rule, place in PAIRS:
        with CheckedPatch.context() as patch:
            RULES[rule][1][place](patch)
    with CheckedPatch.context() as patch:
        ends_do_not_reach_admission(patch)
