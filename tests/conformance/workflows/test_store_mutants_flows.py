"""The suite sees a store that leaves out a rule of workflows or limits: each bug is planted on three of them.

The rules are those of `docs/internals/durable.md` and `limits.md`; PostgreSQL and MariaDB share SQLite's code here.
"""

from __future__ import annotations

from functools import partial
from itertools import cycle
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test
from luamutants import in_lua
from planting import CheckedPatch
from sqlmutants import edit
from storetwins import Twins
from suites import suite
from workflowmutants import expect_caught, replaced

from callboard.actors.leader import admission as leader_admission
from callboard.backends.store.memory import base, table
from callboard.backends.store.memory import kv as memory_kv
from callboard.backends.store.redis import scripts
from callboard.backends.store.sql import changes, producer
from callboard.backends.store.sql import kv as sql_kv
from callboard.backends.store.sql.sqlite.dialect import sqlite_dialect
from callboard.core.limits import admission as deciding
from callboard.core.limits import start_permits as leaves
from callboard.core.limits.admission import Admission
from callboard.core.records import JobState
from callboard.core.storage.permits import Start
from callboard.core.workflows import stored_plans as composed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from mutantkit import Check, Patch, Plant
    from storekit import Rig

admitting = suite("test_store_admission")
late = suite("test_store_admission_late")
starts = suite("test_store_admission_starts")
flows = suite("test_store_flows")
kv = suite("test_store_kv")


@pytest.fixture(autouse=True)
def fresh_scripts() -> Iterator[None]:
    """No script is kept from another test."""
    yield
    scripts.script.cache_clear()


def led(check: Callable[..., None]) -> Check:
    """Wrap a test that needs an admitting leader."""

    def run(rig: Rig) -> None:
        check(rig, admitting.Leader(rig))

    return run


def in_sql(name: str, old: str, new: str) -> Plant:
    """A change of a statement."""
    return lambda patch: edit(sqlite_dialect(), name, old, new, patch)


def without(module: Any, **conditions: Any) -> Plant:
    """A store that is written in Python does not check these conditions of a change."""
    holds = module.holds
    return replaced(module, "holds", lambda change, facts: holds(change._replace(**conditions), facts))


def any_move(patch: Patch) -> None:
    """Whatever it was decided by."""
    without(memory_kv, expects=(), acks=())(patch)
    patch.setattr(composed, "AckChanges", lambda _n: b"")


def nothing_expected(patch: Patch) -> None:
    """On SQL an entry that must not be there is refused by its key, too."""
    without(sql_kv, expects=())(patch)
    patch.setattr(sql_kv, "ABSENT", -1)


def telling(found: Any) -> Any:
    """The rule of what enters the feed, without jobs that wait for their keys again."""
    return lambda *job, flow: job[-1] is not JobState.WAITING and found(*job, flow=flow)


RULES: dict[str, tuple[Check, dict[str, Plant]]] = {
    "1: the end of a job enters the feed": (
        flows.test_a_chord_runs_its_callback_once_all_parts_are_done,
        {
            "memory": replaced(table, "concerns_workflows", lambda _id, was, _to, flow: was is None and flow),
            "sqlite": replaced(changes, "concerns_workflows", lambda *_, **_more: False),
            "redis": in_lua("finish", "if string.find(id, '~', 1, true) then", "if false then"),
        },
    ),
    "1: a failure enters the feed": (
        flows.test_dependent_step_starts_after_the_failed_step_is_retried,
        {
            "redis": in_lua("change", "if of_flow(r.id, r.batch) and", "if false and"),
        },
    ),
    "2: a late copy of a move changes nothing": (
        flows.test_a_late_copy_of_a_move_changes_nothing,
        {
            "memory": any_move,
        },
    ),
    "2: what a job returned is kept in the same act": (
        flows.test_results_and_plans_go_with_the_workflow_when_that_is_pruned,
        {
            "memory": replaced(composed, "AckChanges", lambda _n: b""),
            "sqlite": in_sql("kv.put_from_feed", "WHERE n = ?7", "WHERE n = -?7"),
            "redis": in_lua("kv_changes", "FEED_DATA[n] = one, data", "FEED_DATA[n] = one, ''"),
        },
    ),
    "3: no failure counts while the feed has more": (
        flows.test_nothing_rests_on_a_failure_that_was_retried_meanwhile,
        {
            "memory": without(memory_kv, unless_feed_of=""),
            "sqlite": in_sql("feed.others", "ORDER BY", "WHERE n < 0 ORDER BY"),
            "redis": in_lua("kv_changes", "if not acked[n] then", "if false then"),
        },
    ),
    "4: only the run under way adds steps": (
        flows.test_a_running_job_adds_steps_that_those_after_it_wait_for,
        {
            "memory": without(memory_kv, run=None),
            "sqlite": without(sql_kv, run=None),
            "redis": in_lua("kv_changes", " and has_token(r, run[Execution.token])", ""),
        },
    ),
    "5: the leader gets the plans to check": (
        flows.test_poll_finds_changes_missing_from_the_feed,
        {
            "memory": replaced(composed, "CHECKS_MAX", 0),
            "sqlite": in_sql("kv.in_wait_list", "place <= ?", "place < -?"),
            "redis": in_lua("kv_read", "query[Query.last] or NOW", "query[Query.last] or 0"),
        },
    ),
    "6: jobs are pushed only with their workflow": (
        flows.test_a_workflow_whose_key_is_held_writes_none_of_its_jobs,
        {
            "memory": replaced(base, "flow_of", lambda _job_id: ""),
            "sqlite": replaced(producer, "flow_of", lambda _job_id: ""),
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
            "memory": replaced(table, "concerns_admission", lambda *_: False),
            "sqlite": replaced(changes, "concerns_admission", lambda *_: False),
            "redis": in_lua("finish", "if batch[Batch.key_spec] then", "if false then"),
        },
    ),
    "limits 4: a late copy of a step lets nobody in": (
        admitting.test_a_step_is_carried_out_once_and_only_on_what_it_was_decided_by,
        {
            "memory": without(memory_kv, expects=()),
            "sqlite": nothing_expected,
            "redis": in_lua("kv_changes", "(row and row[Entry.version] or 0) ~= versions[i]", "false"),
        },
    ),
    "notes: of two who make a note, one is heard": (
        partial(kv.test_one_of_several_writers_of_a_version_wins, there=False),
        {
            "postgresql": replaced(sql_kv, "ABSENT", -1),
            "mariadb": replaced(sql_kv, "ABSENT", -1),
        },
    ),
    "notes: no version comes twice": (
        kv.test_recreated_entry_has_a_new_version,
        {
            "sqlite": replaced(sql_kv, "new_version", lambda: 1),
            "redis": in_lua("kv_changes", "= WRITES + 1, nil", "= 1, nil"),
        },
    ),
    "limits: a step with keys is waited for after a retry": (
        led(admitting.test_a_step_that_waits_for_its_key_again_after_a_retry_is_waited_for),
        {
            "memory": replaced(table, "concerns_workflows", telling(table.concerns_workflows)),
            "sqlite": replaced(changes, "concerns_workflows", telling(changes.concerns_workflows)),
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


def operation_forgotten(patch: Patch) -> None:
    """The next act is decided though the last one got no answer, and that one is still heeded."""
    admit = leader_admission.AdmissionControl.admit

    def admit_and_forget(self, *args):
        admit(self, *args)
        self._unanswered = None

    patch.setattr(leader_admission.AdmissionControl, "admit", admit_and_forget)
    without(memory_kv, expects=())(patch)


def refusals_not_noticed(patch: Patch) -> None:
    """A refused change counts as applied."""
    receipt = leader_admission.admission_receipt
    patch.setattr(
        leader_admission,
        "admission_receipt",
        lambda version, acks, steps, written: receipt(version, acks, steps, written)._replace(
            moved=frozenset(step.row.id for step in steps)
        ),
    )


def keys_given_back_with_others(patch: Patch) -> None:
    """Returning a key and granting it share one operation, of which the store may apply only the grant."""
    steps_for_changes, first = leader_admission._steps_for_changes, cycle((True, False))
    patch.setattr(leader_admission, "_steps_for_changes", lambda *more: [] if next(first) else steps_for_changes(*more))


def first_poll_believed(patch: Patch) -> None:
    """A key holder that is not running counts as ended, though its feed item may be unread."""
    release_keys = leader_admission.AdmissionControl.release_keys
    patch.setattr(
        leader_admission.AdmissionControl,
        "release_keys",
        lambda self, epoch, feed, **_: release_keys(self, epoch, feed, more=False),
    )


def paused_jobs_keep_their_keys(patch: Patch) -> None:
    """An admitted job keeps its keys though it cannot start."""
    patch.setattr(Admission, "idle", lambda _self: [])


def throttled_stops_nobody(patch: Patch) -> None:
    """A job admitted before its key was throttled still starts."""
    patch.setattr(leader_admission.AdmissionControl, "_stop", lambda *_: [])


def a_leave_is_good_for_any_run(patch: Patch) -> None:
    """A job that comes again starts, and is not counted."""
    patch.setattr(leaves, "start_of", lambda *_, **__: Start.NOW)


def admitted_jobs_do_not_count(patch: Patch) -> None:
    """Only those count for a rate that are known to have started."""
    enter = Admission._enter
    patch.setattr(Admission, "_enter", lambda self, job_id, about, _flags, *more: enter(self, job_id, about, 0, *more))


def short_pauses_keep_keys(patch: Patch) -> None:
    """Whoever comes again soon keeps its keys, though others wait."""
    on_change = Admission.on_change
    patch.setattr(
        Admission,
        "on_change",
        lambda self, row, state, due_ms, now_ms: on_change(self, row, state, due_ms - 2_000, now_ms),
    )


def no_key_is_kept(patch: Patch) -> None:
    """A job with several keys needs them all free in one instant."""
    patch.setattr(Admission, "_claim", lambda *_: None)


def claims_outlive_their_jobs(patch: Patch) -> None:
    """A key is kept for a job that was cancelled."""
    patch.setattr(Admission, "ended_waiting", lambda *_: None)


def tenants_have_one_line_for_a_key(patch: Patch) -> None:
    """Under a key, a tenant waits behind all that another has pushed."""
    line_of = deciding.wait_list_of
    patch.setattr(
        deciding, "wait_list_of", lambda about, key: line_of(about._replace(tenant=None) if key else about, key)
    )


LEADERS: list[tuple[Plant, Check]] = [
    (throttled_stops_nobody, starts.test_throttle_holds_back_admitted_jobs),
    (a_leave_is_good_for_any_run, starts.test_rerun_after_a_loss_counts_as_a_new_start),
    (admitted_jobs_do_not_count, starts.test_a_rate_counts_from_the_start_also_for_the_next_leader),
    (short_pauses_keep_keys, starts.test_a_short_pause_gives_the_key_to_who_waits),
    (no_key_is_kept, starts.test_keys_are_kept_for_a_job_with_several_until_it_is_cancelled),
    (claims_outlive_their_jobs, starts.test_keys_are_kept_for_a_job_with_several_until_it_is_cancelled),
    (tenants_have_one_line_for_a_key, starts.test_tenants_take_turns_under_a_key),
    (paused_jobs_keep_their_keys, led(admitting.test_a_paused_queue_holds_no_key_that_others_wait_for)),
    (operation_forgotten, late.check_unanswered_operation_is_resent_before_further_admissions),
    (keys_given_back_with_others, late.check_what_could_not_be_done_is_not_taken_for_done),
    (refusals_not_noticed, late.check_what_could_not_be_done_is_not_taken_for_done),
    (first_poll_believed, late.check_stale_feed_and_poll_do_not_admit_two),
]


@pytest.mark.parametrize(("plant", "check"), LEADERS, ids=[plant.__name__ for plant, _ in LEADERS])
def test_a_leader_with_a_planted_bug_fails_its_test(
    plant: Plant, check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    expect_caught(check, "memory", plant, tmp_path, monkeypatch)


def test_the_twins_see_a_planted_bug(monkeypatch: pytest.MonkeyPatch):
    RULES["limits 2: an end reaches admission"][1]["sqlite"](monkeypatch)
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


def test_every_mutant_applies():
    for rule, place in PAIRS:
        with CheckedPatch.context() as patch:
            RULES[rule][1][place](patch)
