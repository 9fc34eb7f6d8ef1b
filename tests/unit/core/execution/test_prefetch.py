"""Expected job durations, and the number of jobs that a pool requests."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.execution.prefetch import (
    AHEAD_MAX_S,
    CHECK_S,
    HELD_MAX,
    OVERHEAD_S,
    PREFETCH_MAX,
    SUPPLY_MAX_S,
    Expectations,
    Supply,
)


def test_a_name_that_never_ran_is_unknown_and_asks_for_nothing_ahead():
    fresh = Expectations()
    assert fresh.of("a") is None
    assert fresh.room(processes=10, slots=10) == 0


def test_the_average_of_a_name_is_its_own():
    learned = Expectations()
    learned.add("fast", 10, 0.01)
    learned.add("slow", 1, 2.0)
    assert math.isclose(learned.of("fast"), 0.001)
    assert learned.of("slow") == 2.0


def test_a_name_that_turns_slow_is_believed_at_once_and_one_that_turns_fast_slowly():
    learned = Expectations()
    learned.add("a", 1, 0.001)
    learned.add("a", 1, 10.0)
    assert learned.of("a") > 1.0
    learned.add("a", 1, 0.001)
    assert learned.of("a") > 1.0
    for _ in range(100):
        learned.add("a", 1, 0.001)
    assert learned.of("a") < 0.01


def test_no_op_jobs_make_room_for_batches_but_within_bounds():
    learned = Expectations()
    learned.add("a", 1_000, 0.001)
    assert learned.of("a") == OVERHEAD_S
    assert 0.99 * HELD_MAX < learned.room(processes=1, slots=1) <= HELD_MAX
    assert learned.room(processes=10, slots=10) == PREFETCH_MAX
    assert learned.room(processes=1, slots=10) == HELD_MAX  # ten threads in one worker process
    assert learned.room(processes=0, slots=0) == 0


def test_jobs_of_a_millisecond_get_twenty_ahead_for_each_slot():
    learned = Expectations()
    learned.add("a", 1, 0.001)
    assert learned.room(processes=1, slots=1) == 20
    assert learned.room(processes=4, slots=4) == 80


def test_long_jobs_get_none_ahead():
    learned = Expectations()
    learned.add("a", 1, 0.5)
    assert learned.room(processes=4, slots=4) == 0


@pytest.mark.ci
@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(-1, 1_000), st.floats(allow_nan=True)), max_size=50))
def test_whatever_a_process_claims_the_room_stays_within_bounds(claims):
    learned = Expectations()
    for name, count, total_s in claims:
        learned.add(name, count, total_s)
    assert 0 <= learned.room(4, 4) <= PREFETCH_MAX
    for name in "abc":
        value = learned.of(name)
        assert value is None or value >= OVERHEAD_S


STEP_S = 0.001


def share_of_work(slots, job_s, lag_s, *, ready=10**9):
    """Return the slots' utilization in the second half of 20 s, on a store that answers once in `lag_s`.

    Each time it gets the outcomes since the time before, and sends as many jobs as the pool may hold then.
    """
    supply, learned = Supply(), Expectations()
    learned.add("a", 100, 100 * job_s)
    running, waiting, reported, ended, worked, steps = [], 0, 0, 0, 0, round(20 / STEP_S)
    for step in range(steps):
        now_s = step * STEP_S
        over = sum(end <= step for end in running)
        running, ended = [end for end in running if end > step], ended + over
        if over:
            supply.see(len(running) + waiting, slots, now_s)
        if step % round(lag_s / STEP_S) == 0:
            held, reported, ended = len(running) + waiting + ended, ended, 0
            capacity = slots + learned.room(slots, slots, supply.ahead_s)
            sent = min(capacity - (held - reported), ready)
            if sent > 0:
                ready -= sent
                supply.see(len(running) + waiting, slots, now_s)
                waiting += sent
                supply.arrived(full=2 * (len(running) + waiting) >= capacity)
                supply.see(len(running) + waiting, slots, now_s)
        begun = min(slots - len(running), waiting)
        running += [step + round(job_s / STEP_S)] * begun
        waiting -= begun
        worked += len(running) if step >= steps / 2 else 0
    return worked / slots / (steps / 2), supply.ahead_s


@pytest.mark.slow
@given(st.sampled_from([1, 4, 10]), st.sampled_from([0.005, 0.01, 0.05, 0.2]), st.sampled_from([0.005, 0.05, 0.2]))
def test_slots_hardly_wait_for_a_slow_store(slots, job_s, lag_s):
    share, ahead_s = share_of_work(slots, job_s, lag_s)
    assert share >= 0.85 or ahead_s < job_s / slots  # less than one job of a slot's is not asked for
    assert ahead_s <= max(4 * lag_s, 2 * AHEAD_MAX_S)


def test_without_a_backlog_nothing_more_is_asked_for():
    _, ahead_s = share_of_work(10, 0.01, 0.2, ready=12)
    assert ahead_s == AHEAD_MAX_S


def test_prefetch_request_is_bounded():
    supply = Supply()
    for now_s in range(0, 1_000, 100):
        supply.see(0, 4, now_s)
        supply.arrived(full=True)
    assert supply.ahead_s == SUPPLY_MAX_S


def checked(*states, wanted_s=AHEAD_MAX_S):
    """Check a pool of two slots in each (ended, busy). Return the checks that release jobs, and the last limit."""
    supply = Supply()
    released = [at for at, (ended, busy) in enumerate(states) if supply.stuck(ended, busy, 2, wanted_s)]
    return released, supply.limit


def test_jobs_behind_slow_ones_are_released_and_no_more_are_prefetched():
    assert checked((5, 4), (5, 4), (5, 4), (5, 2)) == ([2], 0)


def test_jobs_are_released_although_some_end_and_only_that_many_are_prefetched():
    assert checked((0, 292), (4, 288), (8, 284), (12, 6), (16, 6)) == ([2], 4)


def test_backlog_that_keeps_its_pace_is_neither_released_nor_limited():
    released, limit = checked(*((250 * check, 22) for check in range(10)))  # 20 ms of work at 1,000 jobs a second
    assert released == []
    assert limit >= 20


def test_brief_jobs_stay_in_a_pool_that_soon_gets_through_them():
    assert checked((0, 22), (4, 18), (8, 14), (12, 10), (16, 6), (20, 2))[0] == []
    assert checked((0, 23), (4, 19), (8, 15))[0] == [2]


def test_brief_jobs_are_released_once_that_pool_slows_down():
    assert checked((0, 22), (4, 18), (8, 14), (11, 11))[0] == [3]


def test_pool_whose_slots_all_run_long_stops_prefetching_until_a_job_ends():
    assert checked((5, 2), (5, 2), (5, 2)) == ([], 0)
    assert checked((5, 2), (5, 2), (5, 2), (6, 2)) == ([], 1)


def test_jobs_that_reach_such_a_pool_are_released_at_the_next_check():
    assert checked((5, 2), (5, 2), (5, 2), (5, 9)) == ([3], 0)


def test_pool_with_free_slots_has_no_limit_and_needs_no_checks():
    supply = Supply()
    for busy in (2, 2, 2, 1, 1, 1):
        supply.stuck(5, busy, 2, AHEAD_MAX_S)
    assert (supply.limit, supply.is_checking) == (None, False)


def test_jobs_wait_longer_where_more_is_prefetched_but_within_two_seconds():
    (released,), _ = checked(*[(5, 4)] * 6, wanted_s=SUPPLY_MAX_S)
    assert SUPPLY_MAX_S < released * CHECK_S <= 1.5 - CHECK_S  # the first check is CHECK_S after their arrival


def test_large_arguments_leave_room_for_one_byte_budget():
    learned = Expectations()
    learned.add("work", 1_000, 0.01)
    learned.weigh(1_000, 100_000)
    assert learned.room(processes=1, slots=10) == HELD_MAX
    learned.weigh(8, 8 << 20)
    assert 8 <= learned.room(processes=1, slots=10) <= 9


@pytest.mark.parametrize(("ahead_s", "shared_s"), [(0.02, 0.25), (0.5, 0.5)])
def test_shared_commits_raise_the_prefetch(ahead_s, shared_s):
    supply = Supply()
    supply.ahead_s = ahead_s
    assert (supply.wanted_s(shares_commits=False), supply.wanted_s(shares_commits=True)) == (ahead_s, shared_s)


@pytest.mark.parametrize(("waits_from", "is_released"), [(0, True), (3, False)])
def test_a_job_that_waits_beside_handovers_is_released_unless_the_pool_asked_for_none(waits_from, is_released):
    supply, verdicts = Supply(), []
    for check in range(waits_from + 3):
        supply.handovers = 10 * check
        verdicts.append(supply.stuck(supply.handovers, 4 + (check >= waits_from), 4, AHEAD_MAX_S))
    assert (any(verdicts), supply.limit) == (is_released, 0)
