"""Bugs planted in SQLite's statements fail a named test, and the stores' model notices bugs in the memory store."""

from __future__ import annotations

from functools import partial

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test
from planting import CheckedPatch
from sqlmutants import edit, expect_caught
from suites import suite

from callboard.backends.store.memory import nodes, table
from callboard.backends.store.memory.rows import JobRow, QueueRow
from callboard.backends.store.memory.table import Table
from callboard.backends.store.sql.sqlite.dialect import sqlite_dialect

pytestmark = pytest.mark.weekly

admitting = suite("test_store_admission_bulk")
finishing = suite("test_store_finish")
model = suite("test_store_model")
pushing = suite("test_store_push")
unroutable = suite("test_store_unroutable")

edited = partial(edit, sqlite_dialect())


def token_reused(patch):
    """The leader's next assignment starts from an old number."""
    patch.setitem(sqlite_dialect().statements, "leader.draw_numbers", "SELECT seq + ? FROM callboard_store")


IN_SQLITE = {
    "wait list not compared": (
        partial(edited, "leader.choose", "line = ?1", "substr(line, 1, 7) = substr(?1, 1, 7)"),
        unroutable.check_unroutable_list_per_queue_and_name,
    ),
    "token reused": (token_reused, finishing.test_token_is_stale_after_release),
    "an awaited job counts as new": (
        partial(edited, "finding.new_waiters", "l.pack IS NULL OR", "l.pack IS NULL OR l.flags = 2 OR"),
        admitting.test_an_awaited_job_that_has_slept_is_admitted_as_one_that_is_not_awaited,
    ),
    "an awaited job keeps its due time": (
        partial(edited, "changes.set_due", "UPDATE SET due_ms = excluded.due_ms", "NOTHING"),
        admitting.test_awaited_jobs_are_admitted_and_assigned_in_one_write_and_notify_their_ends,
    ),
    "purged ids stay": (
        partial(edited, "producer.known_ids", "e.freed", "0"),
        partial(pushing.check_it_can_be_pushed_again, how=pushing.purge),
    ),
}


@pytest.mark.parametrize("name", IN_SQLITE)
def test_a_planted_bug_fails_its_test(name, tmp_path, monkeypatch):
    plant, check = IN_SQLITE[name]
    expect_caught(check, "sqlite", plant, tmp_path, monkeypatch)


def token_reused_after_release(patch):
    give = Table.give

    def mutant(self, row, session, token, now_ms):
        give(self, row, session, row.token if row.token is not None else token, now_ms)

    patch.setattr(Table, "give", mutant)


def no_job_is_careful(patch):
    holding = JobRow.holding
    patch.setattr(JobRow, "holding", lambda self, **known: holding(self, **known)._replace(careful=False))


def doubts_not_counted(patch):
    patch.setattr(table, "doubts_after", lambda _charge, doubts: doubts)


def marks_stay_over_runs(patch):
    begin = JobRow.begin_run

    def mutant(self, *more):
        started_ms = self.started_ms
        begin(self, *more)
        self.started_ms = started_ms

    patch.setattr(JobRow, "begin_run", mutant)


def once_not_checked(patch):
    event_of = nodes.event_of
    patch.setattr(nodes, "event_of", lambda *what, once, **more: event_of(*what, once=once and False, **more))


def expiry_not_checked(patch):
    patch.setattr(JobRow, "expired", lambda _self, _now_ms: False)


def depth_ignored(patch):
    patch.setattr(QueueRow, "refuses", lambda _self, _more: False)


SEEN_BY_THE_MODEL = (
    token_reused_after_release,
    no_job_is_careful,
    doubts_not_counted,
    marks_stay_over_runs,
    once_not_checked,
    expiry_not_checked,
    depth_ignored,
)


@pytest.mark.parametrize("plant", SEEN_BY_THE_MODEL, ids=lambda plant: plant.__name__)
def test_the_model_sees_a_planted_bug(plant, monkeypatch):
    plant(monkeypatch)
    machine = type("OperationsOnMutant", (model.Operations,), {"place": "memory"})
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        run_state_machine_as_test(
            machine,
            settings=settings(
                max_examples=500,
                stateful_step_count=60,
                deadline=None,
                database=None,
                phases=[Phase.generate],
                report_multiple_bugs=False,
                suppress_health_check=[HealthCheck.too_slow],
            ),
        )


@pytest.mark.commit
def test_every_mutant_applies():
    for plant in (*(plant for plant, _ in IN_SQLITE.values()), *SEEN_BY_THE_MODEL):
        with CheckedPatch.context() as patch:
            plant(patch)
