"""The suite sees the bugs that the PostgreSQL store could have: each is planted in its statements, and fails a test."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from planting import CheckedPatch
from sqlmutants import (
    Check,
    Mutant,
    Patch,
    check_jobs_are_taken_by_rank,
    check_name,
    edit,
)
from storeplaces import postgresql_place, rigs
from suites import suite

from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.weekly

concurrent = suite("test_store_concurrent")
finishing = suite("test_store_finish")
idle = suite("test_store_idle_calls")
races = suite("test_store_races")
moving = suite("test_store_races_moving")
unique = suite("test_store_unique")
unroutable = suite("test_store_unroutable")
woken = suite("test_store_durable_woken")


edited = partial(edit, postgresql_dialect())


def wait_list_not_compared(patch: Patch) -> None:
    """Any job that waits for a node that knows it is given."""
    edited("leader.choose", "line = $1", "left(line, 7) = left($1::text, 7)", patch)


def put_off_job_not_woken(patch: Patch) -> None:
    """A promotion reads only the history of a job whose last run has slept."""
    edited("leader.due", "IN (8, 10)", "= 8", patch)


def expired_term_renewed(patch: Patch) -> None:
    """A renewal compares only the version."""
    edited("kv.renew_term", " AND place > now_ms", "", patch)


def digest_without_the_fence(patch: Patch) -> None:
    """A deposed leader goes on with its cached poll."""
    edited("leader.digest", "epoch, owner,", "", patch)


def fence_read_without_a_lock(patch: Patch) -> None:
    """A plain read at READ COMMITTED lets a deposed leader in."""
    edited("store.row_share", "FOR SHARE", "", patch)


def term_begun_without_a_lock(patch: Patch) -> None:
    """A new leader neither waits for the current operation nor blocks new ones."""
    edited("store.row_update", "FOR UPDATE", "", patch)
    edited("store.row_share", "FOR SHARE", "", patch)


def assigned_without_skip_locked(patch: Patch) -> None:
    """An assign waits for whoever changes one of the jobs."""
    edited("leader.choose", "FOR UPDATE SKIP LOCKED", "FOR UPDATE", patch)


def assigned_without_a_lock(patch: Patch) -> None:
    """A job that two transactions see as ready is assigned twice."""
    edited("leader.choose", "FOR UPDATE SKIP LOCKED", "", patch)
    sessions_not_locked(patch)


def sessions_not_locked(patch: Patch) -> None:
    """An assign does not keep its sessions."""
    edited("leader.lock_sessions", "FOR NO KEY UPDATE", "", patch)
    edited("leader.lock_sessions", "pg_advisory_xact_lock", "pg_advisory_xact_lock_shared", patch)


def queues_not_locked(patch: Patch) -> None:
    """An assign does not keep its queues from being paused."""
    edited("leader.lock_queues", "FOR KEY SHARE", "", patch)


def token_reused(patch: Patch) -> None:
    """A released job gets its old token again."""
    edited(
        "leader.hold",
        "nextval('callboard_hands_n')",
        "coalesce((SELECT l.hand FROM callboard_lives l WHERE l.pack = t.pack), nextval('callboard_hands_n'))",
        patch,
    )


def tokens_not_drawn_in_the_jobs_order(patch: Patch) -> None:
    """Tokens come as the rows come."""
    edited("leader.choose", "ORDER BY w.place, w.pack", "ORDER BY w.pack DESC", patch)


def keys_checked_before(patch: Patch) -> None:
    """Check whether the key is free, then write: nothing decides between two concurrent checks."""
    edited("producer.take_key", "ON CONFLICT", "--", patch)
    statements: Any = postgresql_dialect().statements
    patch.setitem(
        statements,
        "producer.take_key",
        "WITH free AS ("
        "SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM callboard_keys WHERE unique_key = $1::text)), "
        "noted AS (INSERT INTO callboard_keys SELECT $1 || $2, $2, $3::bigint FROM free RETURNING 1) "
        "SELECT 1 FROM noted WHERE $4::bigint > 0",
    )


def finish_without_a_lock(patch: Patch) -> None:
    """Rows are read, and written later."""
    edited("finding.lock_single", "FOR UPDATE", "", patch)


def batch_completed_whoever_runs_it(patch: Patch) -> None:
    """Bulk completion compares only the jobs' numbers."""
    edited("changes.complete_held", "h.session = $9::bigint AND h.epoch = t.epoch AND h.hand = t.hand", "true", patch)


def flagged_range_stays_plain(patch: Patch) -> None:
    """A flag is set in `lives` alone."""
    edited("changes.not_plain", "plain = 0", "plain = 1", patch)


def range_plain_despite_history(patch: Patch) -> None:
    """An assign does not read `lives`."""
    edited("leader.hold", "ELSE 0", "ELSE t.plain", patch)


def rescue_without_a_lock(patch: Patch) -> None:
    """The assignments of a session that ends are read, and released later."""
    edited("finding.lock_hands_of", "FOR UPDATE", "", patch)


def depth_not_serialised(patch: Patch) -> None:
    """Two pushes check the depth at once."""
    edited("producer.lock_queues", "FOR NO KEY UPDATE", "", patch)


CAUGHT: list[tuple[Mutant, Check]] = [
    (fence_read_without_a_lock, concurrent.check_no_term_begins_within_an_operation),
    (term_begun_without_a_lock, concurrent.check_operation_behind_a_new_term_is_refused),
    (assigned_without_skip_locked, concurrent.check_an_assign_passes_by_what_others_change),
    (assigned_without_a_lock, concurrent.check_two_assigns_do_not_exceed_the_capacity),
    (sessions_not_locked, concurrent.check_two_assigns_do_not_exceed_the_capacity),
    (queues_not_locked, concurrent.check_nothing_is_assigned_from_a_queue_that_is_paused_meanwhile),
    (token_reused, finishing.check_token_is_stale_after_release),
    (tokens_not_drawn_in_the_jobs_order, check_jobs_are_taken_by_rank),
    (
        batch_completed_whoever_runs_it,
        finishing.test_a_large_batch_of_a_session_that_is_over_counts_for_who_runs_its_jobs,
    ),
    (finish_without_a_lock, moving.check_a_finish_that_waited_sees_the_request_to_stop),
    (rescue_without_a_lock, moving.check_a_rescue_that_waited_sees_the_request_to_stop),
    (flagged_range_stays_plain, moving.check_blocked_finish_notifies_waiters),
    (flagged_range_stays_plain, moving.check_blocked_finish_keeps_the_entries_flag),
    (range_plain_despite_history, moving.check_job_awaited_in_its_wait_list_notifies),
    (keys_checked_before, concurrent.check_a_push_waits_for_the_key_that_another_is_taking),
    (keys_checked_before, unique.check_it_is_held_for_its_period),
    (wait_list_not_compared, unroutable.check_unroutable_list_per_queue_and_name),
    (put_off_job_not_woken, woken.test_woken_job_keeps_its_position_if_it_is_put_off),
    (expired_term_renewed, idle.test_a_renewal_needs_the_terms_version_and_comes_before_its_end),
    (digest_without_the_fence, idle.test_a_quiet_leader_is_fenced_at_its_next_poll),
]
"""Each mutant, and the check that must fail."""


@pytest.mark.parametrize(
    ("plant", "check"), CAUGHT, ids=[f"{plant.__name__}-{check_name(check)}" for plant, check in CAUGHT]
)
def test_a_planted_bug_fails_its_test(plant: Mutant, check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with ExitStack() as cleanup:
        check(rigs(postgresql_place, tmp_path, cleanup))  # green before
        plant(monkeypatch)
        with pytest.raises((AssertionError, pytest.fail.Exception, QueueError)):
            check(rigs(postgresql_place, tmp_path, cleanup))


RACED = [
    (finish_without_a_lock, races.test_the_same_finish_from_two_threads),
    (depth_not_serialised, races.test_pushes_into_a_limited_queue_do_not_exceed_it_together),
]


@pytest.mark.parametrize(("plant", "race"), RACED, ids=[plant.__name__ for plant, _ in RACED])
def test_a_planted_bug_loses_a_race(plant: Mutant, race: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with ExitStack() as cleanup:
        rig = rigs(postgresql_place, tmp_path, cleanup)
        plant(monkeypatch)
        other = rig.another()
        with pytest.raises((AssertionError, pytest.fail.Exception, QueueError)):
            race([(number, rig, other) for number in range(200)])


@pytest.mark.commit
def test_every_mutant_applies():
    for plant, _ in CAUGHT + RACED:
        with CheckedPatch.context() as patch:
            plant(patch)
