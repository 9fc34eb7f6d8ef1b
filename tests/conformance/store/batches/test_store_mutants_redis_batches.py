"""The bugs that batches could have on Redis: each is planted in the scripts, and fails a named test."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import pytest
from batchkit import done, give, pack, push, pushed
from luamutants import fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from storekit import job
from storeplaces import redis_place, rigs
from suites import suite

from callboard.core.errors import QueueFull
from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.records import JobState

if TYPE_CHECKING:
    from pathlib import Path

    from storekit import Rig

pytestmark = pytest.mark.weekly

batches = suite("test_store_batches")
finishing = suite("test_store_batches_finish")
ids = suite("test_store_batches_ids")
life = suite("test_store_batches_life")
operators = suite("test_store_batches_operators")


def check_single_push_counts_batched_jobs(rig: Rig) -> None:
    small = rig.fresh(max_jobs=5)
    pushed(small, 4)
    small.push("fits")
    with pytest.raises(QueueFull):
        small.push("too-many")


def check_byte_budget_ends_within_a_range(rig: Rig) -> None:
    """The job that exceeds it is the last one, whether the leader takes it or another node."""
    session = rig.node(capacity=100)
    for number in (1, 2):
        large = job(f"large-{number}")
        push(rig, replace(large, body=bytes(TAKE_MAX_BYTES - 2_500)), pack(number, 0, bodies=[bytes(1_000)] * 9))
        if number == 2:
            rig.assign(session, 100)
        assert [len(give(rig, session, 100) if number == 1 else rig.take(session)) for _ in range(2)] == [4, 6]


def check_the_newest_job_is_found_though_it_ended_first(rig: Rig) -> None:
    session = rig.node(capacity=100)
    rig.push("oldest", "old")
    rig.clock.advance(1)
    rig.push("new")
    for one in reversed(list(give(rig, session, 3))):
        rig.clock.advance(1)
        rig.store.finish(session, [done(one)])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("callboard.backends.store.redis.reads._SCAN_MAX", 1)
        assert [one.id for one in rig.store.jobs(JobState.COMPLETED, None, 1)] == ["new"]


MUTANTS = {
    "a page of ended jobs stops at its first slice": (
        in_lua("index", "following and tonumber(following) or false", "following and 1 or false"),
        check_the_newest_job_is_found_though_it_ended_first,
    ),
    "lines count runs": (
        in_lua("wait_lists", "ranges + more_in(key) or 0", "ranges or 0"),
        batches.test_a_survey_and_a_wait_list_count_jobs,
    ),
    "the store's bound counts packs": (
        in_lua("insert", "(tonumber(STORE[Store.batched] or '') or 0) + n <= most", "n <= most"),
        batches.test_the_stores_own_bound_counts_jobs,
    ),
    "a lone push counts packs": (
        in_lua(
            "push_single", " + (tonumber(STORE[Store.batched] or '') or 0) >= A[Arg.queue_max]", " >= A[Arg.queue_max]"
        ),
        check_single_push_counts_batched_jobs,
    ),
    "a hand takes the whole run": (
        in_lua("assign", "n = math.min(n, left_in(r))", "n = left_in(r)"),
        batches.test_capacity_counts_jobs,
    ),
    "each takes from the front of a run": (
        in_lua("jobs", "local first = r.first + (r.passed or 0)", "local first = r.first"),
        batches.test_one_plan_shares_a_batch_among_nodes,
    ),
    "the rest of a run is lost": (
        in_lua("placement", "    keep_part(whole, at, whole.first + whole.jobs)\n", ""),
        batches.test_one_plan_shares_a_batch_among_nodes,
    ),
    "the rest of a run loses its rank": (
        in_lua("placement", "whole.position = in_wait_list(whole.state)\n        and", "whole.position = NOW + 1 or"),
        partial(batches.test_jobs_go_by_rank_across_batches_and_singles, step=1),
    ),
    "bytes of a run are not counted": (
        in_lua("delivery", "if n == 1 or", "if true or"),
        check_byte_budget_ends_within_a_range,
    ),
    "a hand heals whole": (
        in_lua("take", "has_got[zero + offset]", "has_got[zero + first]"),
        partial(batches.test_take_reconciles_the_part_of_an_assignment_that_the_node_omits, named=(0,)),
    ),
    "a run ends in its first row": (
        in_lua("finish", "do cut_as_stored(i) end", "do end"),
        finishing.test_a_run_keeps_the_marks_of_its_jobs,
    ),
    "a part has the token of its run": (
        in_lua("jobs", "r.offset + first - r.first", "r.offset"),
        finishing.test_a_whole_run_completes_each_of_its_jobs,
    ),
    "each has the first result of its run": (
        in_lua("records", "r.first - whole.first, r.first - whole.first + 1", "0, 1"),
        finishing.test_each_job_of_a_run_has_its_own_result_for_its_time,
    ),
    "a job with a life stays in its run": (
        in_lua("placement", "if r.whole then touch(r) end", ""),
        finishing.test_only_the_job_that_an_operator_named_is_asked_to_stop,
    ),
    "a mark does not cut": (
        in_lua("mark_in_batches", "    touch(piece)\n", ""),
        finishing.test_a_run_keeps_the_marks_of_its_jobs,
    ),
    "single jobs do not look into packs": (
        in_lua("insert", "elseif split_id(ids[i]) then", "elseif false then"),
        partial(ids.test_single_jobs_after_their_batch_are_known, places=(1,)),
    ),
    "a pack does not look for its single jobs": (
        in_lua("insert", "if split_id(id) then put('ZADD', P .. 'counting', 0, id) end", ""),
        partial(ids.test_a_batch_after_some_of_its_jobs_brings_the_others, places=(1,)),
    ),
    "a pack does not look for its head": (
        in_lua("insert", " or CALL('HEXISTS', P .. 'packs', id) == 1", ""),
        ids.test_batches_with_one_head_and_different_lengths_make_no_duplicates,
    ),
    "a purged job of a pack stays known": (
        in_lua("insert", "r and not has(r.end_flags, FREE_ID)", "r"),
        ids.test_a_batch_can_be_purged_and_pushed_again_and_again,
    ),
    "a pack goes with its first run": (
        in_lua("placement", "'LIMIT', 0, 1)[1] then return end", "'LIMIT', 0, 1)[2] then return end"),
        partial(ids.test_a_job_that_lives_long_stays_known_when_the_ids_beside_it_are_old, as_pack=True),
    ),
    "a promotion counts runs": (
        in_lua("promote", "local jobs = math.min(left, n)", "local jobs = left"),
        life.test_the_limit_of_a_promotion_counts_jobs,
    ),
    "an expiry counts runs": (
        in_lua("promote", "math.min(r.jobs, LIMIT - expired_jobs)", "r.jobs"),
        partial(life.test_a_batch_expires_and_the_limit_counts_jobs, delay_s=0.0),
    ),
    "a forget takes the whole slice": (
        in_lua("pieces", "if other - one == n then", "if true then"),
        operators.test_a_forgotten_job_leaves_the_others_their_bodies,
    ),
    "pruning cuts no run": (
        in_lua("prune", "take_next(r, jobs)", "take_next(r, r.jobs)"),
        operators.test_the_bound_of_a_number_cuts_a_run,
    ),
    "what pruning leaves of a run has no results": (
        in_lua("placement", "    if results then", "    if false then"),
        operators.test_the_bound_of_a_number_cuts_a_run,
    ),
    "a page begins with its run": (
        in_lua("ordered_page", "if cursor and score == cursor[Item.position] then", "if false then"),
        partial(operators.test_pages_in_a_states_own_order_end_within_runs, state=JobState.READY),
    ),
    "the newest jobs end with a run": (
        in_lua("index", "or r and ref_of(r) or -1", "or r and ref_of(r.whole or r) or -1"),
        partial(operators.test_pages_of_the_newest_jobs_end_within_runs, state=JobState.READY),
    ),
    "a recount counts runs": (
        in_lua("prune", "+ jobs_in_range(row[Held.range])", "+ 1"),
        operators.test_pruning_recounts_assigned_jobs,
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_a_planted_bug_fails_its_test(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    plant, check = MUTANTS[name]
    with ExitStack() as cleanup:
        check(rigs(redis_place, tmp_path, cleanup))  # green before
        plant(monkeypatch)
        with pytest.raises((AssertionError, pytest.fail.Exception)):
            check(rigs(redis_place, tmp_path, cleanup))


@pytest.mark.commit
def test_every_mutant_applies():
    for plant, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
