"""The suite sees the bugs that the MariaDB store could have: each is planted in its statements, and fails a test."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import notificationkit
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
from storeplaces import mariadb_place, rigs
from suites import suite

from callboard.backends.store.sql import producer
from callboard.backends.store.sql.mariadb.dialect import mariadb_dialect
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from pathlib import Path

    from storekit import Rig

    from callboard.backends.store.sql.tx import Tx

pytestmark = pytest.mark.weekly

concurrent = suite("test_store_concurrent")
expiry = suite("test_store_expiry")
finishing = suite("test_store_finish")
losses = suite("test_store_losses")
races = suite("test_store_races")
moving = suite("test_store_races_moving")
unique = suite("test_store_unique")
unroutable = suite("test_store_unroutable")


LOST_NOTIFICATION_S = 2.0
"""Time to wait for a notification that a mutant suppresses."""

edited = partial(edit, mariadb_dialect())


def wait_list_not_compared(patch: Patch) -> None:
    """Any job that waits for a node that knows it is given."""
    edited("leader.choose", "line = ?1", "left(line, 7) = left(?1, 7)", patch)


def fence_read_without_a_lock(patch: Patch) -> None:
    """A plain read at READ COMMITTED lets a deposed leader in."""
    edited("store.row_share", "LOCK IN SHARE MODE", "", patch)


def term_begun_without_a_lock(patch: Patch) -> None:
    """A new leader neither waits for the current operation nor blocks new ones."""
    edited("store.row_update", "FOR UPDATE", "", patch)
    edited("store.row_share", "LOCK IN SHARE MODE", "", patch)


def assigned_without_skip_locked(patch: Patch) -> None:
    """An assign waits for whoever changes one of the jobs."""
    edited("leader.choose", "FOR UPDATE SKIP LOCKED", "FOR UPDATE", patch)


def assigned_without_a_lock(patch: Patch) -> None:
    """A job that two transactions see as ready is assigned twice."""
    edited("leader.choose", "FOR UPDATE SKIP LOCKED", "", patch)
    edited("leader.lock_sessions", "FOR UPDATE", "", patch)
    edited("leader.lock_queues", "FOR UPDATE", "", patch)


def sessions_not_locked(patch: Patch) -> None:
    """An assign does not keep its sessions."""
    edited("leader.lock_sessions", "FOR UPDATE", "", patch)
    edited("leader.lock_queues", "FOR UPDATE", "", patch)


def token_reused(patch: Patch) -> None:
    """A released job gets its old token again."""
    edited("leader.hold", "last_insert_id() + chosen.turn", "coalesce(l.hand, last_insert_id() + chosen.turn)", patch)


def tokens_not_kept(patch: Patch) -> None:
    """Token numbers restart in each assign."""
    edited("leader.hold", "last_insert_id(seq) + ?8", "last_insert_id(seq)", patch)


def tokens_in_the_rows_order(patch: Patch) -> None:
    """Tokens come as the rows lie."""
    edited("leader.choose", "ORDER BY w.place, w.pack", "ORDER BY w.pack", patch)


def keys_checked_before(patch: Patch) -> None:
    """Check whether the key is free, then write: nothing decides between two concurrent checks."""
    take_keys = producer.take_keys

    def mutant(tx: Tx, claims: Any) -> dict[str, str]:
        held = {one.key: found[0] for one in claims if (found := tx.run("producer.key_holder", one.key).fetchone())}
        take_keys(tx, [one._replace(key=f"{one.key} of {one.job_id}") for one in claims if one.key not in held])
        return held

    edited("producer.key_holder", "unique_key = ? LOCK IN SHARE MODE", "unique_key LIKE concat(?, '%')", patch)
    patch.setattr(producer, "take_keys", mutant)


def finish_without_a_lock(patch: Patch) -> None:
    """Rows are read, and written later."""
    edited("finding.lock_single", "FOR UPDATE", "", patch)


def rescue_without_a_lock(patch: Patch) -> None:
    """The assignments of a session that ends are read, and released later."""
    edited("finding.lock_hands_of", "FOR UPDATE", "", patch)


def cancel_without_a_lock(patch: Patch) -> None:
    """A job that waits is found by its id, and not kept from an assign."""
    edited("finding.lock_waits_by_id", "FOR UPDATE", "", patch)


def flagged_range_stays_plain(patch: Patch) -> None:
    """A flag is set in `lives` alone."""
    edited("changes.not_plain", "plain = 0", "plain = 1", patch)


def range_plain_despite_history(patch: Patch) -> None:
    """An assign does not read `lives`."""
    edited("leader.hold", " AND l.pack IS NULL", "", patch)


def depth_not_serialised(patch: Patch) -> None:
    """Two pushes check the depth at once."""
    edited("producer.lock_queues", "FOR UPDATE", "", patch)


def expired_jobs_given(patch: Patch) -> None:
    """An assign does not check whether a job has expired."""
    edited("leader.next_expiry", "kind = 'expires'", "kind = 'none'", patch)


def isolated_jobs_mixed(patch: Patch) -> None:
    """Jobs that must run alone are given like others."""
    edited("leader.choose", "line = ?1", "line IN (?1, concat('/alone ', ?1))", patch)


def a_periods_key_kept(patch: Patch) -> None:
    """A key whose period is over is still held."""
    edited("producer.take_key", "until_ms <= ?4", "until_ms <= ?4 - ?4", patch)


def check_a_push_waits_for_a_key(rig: Rig) -> None:
    rig.node()  # its queue is known from now on: nobody waits for that
    concurrent.check_a_push_waits_for_the_key_that_another_is_taking(rig)


CAUGHT: list[tuple[Mutant, Check]] = [
    (fence_read_without_a_lock, concurrent.check_no_term_begins_within_an_operation),
    (term_begun_without_a_lock, concurrent.check_operation_behind_a_new_term_is_refused),
    (assigned_without_skip_locked, concurrent.check_an_assign_passes_by_what_others_change),
    (assigned_without_a_lock, concurrent.check_two_assigns_do_not_exceed_the_capacity),
    (sessions_not_locked, concurrent.check_two_assigns_do_not_exceed_the_capacity),
    (token_reused, finishing.check_token_is_stale_after_release),
    (tokens_not_kept, finishing.check_token_is_stale_after_release),
    (tokens_in_the_rows_order, check_jobs_are_taken_by_rank),
    (finish_without_a_lock, moving.check_a_finish_that_waited_sees_the_request_to_stop),
    (rescue_without_a_lock, moving.check_a_rescue_that_waited_sees_the_request_to_stop),
    (cancel_without_a_lock, moving.check_who_waited_for_a_job_has_locked_it),
    (flagged_range_stays_plain, moving.check_blocked_finish_notifies_waiters),
    (range_plain_despite_history, moving.check_job_awaited_in_its_wait_list_notifies),
    (keys_checked_before, check_a_push_waits_for_a_key),
    (a_periods_key_kept, unique.check_it_is_held_for_its_period),
    (wait_list_not_compared, unroutable.check_unroutable_list_per_queue_and_name),
    (expired_jobs_given, expiry.check_an_expired_job_is_not_assigned),
    (isolated_jobs_mixed, losses.test_after_two_losses_a_job_is_isolated),
]
"""Each mutant, and the check that must fail."""


@pytest.mark.parametrize(
    ("plant", "check"), CAUGHT, ids=[f"{plant.__name__}-{check_name(check)}" for plant, check in CAUGHT]
)
def test_a_planted_bug_fails_its_test(plant: Mutant, check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with ExitStack() as cleanup:
        check(rigs(mariadb_place, tmp_path, cleanup))  # green before
        plant(monkeypatch)
        monkeypatch.setattr(notificationkit, "WAIT_S", LOST_NOTIFICATION_S)
        with pytest.raises((AssertionError, pytest.fail.Exception, QueueError)):
            check(rigs(mariadb_place, tmp_path, cleanup))


RACED = [
    (finish_without_a_lock, races.test_the_same_finish_from_two_threads),
    (depth_not_serialised, races.test_pushes_into_a_limited_queue_do_not_exceed_it_together),
]


@pytest.mark.parametrize(("plant", "race"), RACED, ids=[plant.__name__ for plant, _ in RACED])
def test_a_planted_bug_loses_a_race(plant: Mutant, race: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with ExitStack() as cleanup:
        rig = rigs(mariadb_place, tmp_path, cleanup)
        plant(monkeypatch)
        other = rig.another()
        with pytest.raises((AssertionError, pytest.fail.Exception, QueueError)):
            race([(number, rig, other) for number in range(200)])


@pytest.mark.commit
def test_every_mutant_applies():
    for plant, _ in CAUGHT + RACED:
        with CheckedPatch.context() as patch:
            plant(patch)
