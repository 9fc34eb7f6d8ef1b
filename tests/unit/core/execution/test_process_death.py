"""The outcomes of a dead worker process's jobs."""

from __future__ import annotations

import signal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.execution.process_death import SlotState, death_outcomes, may_be_a_stop
from callboard.core.execution.runs import EndKind

Q, S, C, R = SlotState.QUEUED, SlotState.STARTED, SlotState.COMPLETED, SlotState.REPORTED


def test_completed_jobs_stay_completed_and_unstarted_ones_move():
    found = death_outcomes({1: C, 2: C, 3: S, 4: Q, 5: Q})
    assert found.completed == (1, 2)
    assert found.ended == ((3, EndKind.CHILD_DIED),)
    assert found.waiting == (4, 5)


def test_the_only_job_that_ran_did_it_itself():
    assert death_outcomes({1: S}).ended == ((1, EndKind.CHILD_DIED),)


def test_of_several_nobody_knows_who_did_it():
    assert death_outcomes({1: S, 2: S}).ended == ((1, EndKind.NEIGHBOUR_DIED), (2, EndKind.NEIGHBOUR_DIED))


def test_killed_for_an_overrun_only_that_job_timed_out():
    found = death_outcomes({1: S, 2: S, 3: Q}, overran={2})
    assert found.ended == ((1, EndKind.DISPLACED), (2, EndKind.TIMED_OUT))
    assert found.waiting == (3,)


def test_an_overrun_that_completed_at_the_last_moment_has_completed():
    assert death_outcomes({1: C}, overran={1}) == ((1,), (), ())


def test_only_neighbour_of_an_ended_job_is_not_charged_for_it():
    assert death_outcomes({2: S}, overran={1}).ended == ((2, EndKind.DISPLACED),)


def test_killed_for_cancelling():
    assert death_outcomes({1: S}, cancelled={1}).ended == ((1, EndKind.CANCELLED),)


def test_killed_at_the_deadline_of_a_stop():
    found = death_outcomes({1: S, 2: S, 3: S, 4: Q}, interrupted=True, overran={2}, cancelled={3})
    assert found.ended == ((1, EndKind.INTERRUPTED), (2, EndKind.TIMED_OUT), (3, EndKind.CANCELLED))


def test_stop_of_a_whole_service_is_recognised():
    stops = {-int(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)} | {None}
    assert {status for status in (None, *range(-64, 256)) if may_be_a_stop(status)} == stops


def test_job_with_an_unreceived_outcome_counts_as_started():
    assert death_outcomes({1: R}).ended == ((1, EndKind.CHILD_DIED),)


@pytest.mark.ci
@given(
    st.dictionaries(st.integers(1, 50), st.integers(0, 255), max_size=20),
    st.sets(st.integers(1, 50)),
    st.sets(st.integers(1, 50)),
    st.booleans(),
)
def test_each_job_has_exactly_one_outcome_whatever_the_memory_holds(states, overran, cancelled, interrupted):
    found = death_outcomes(states, overran=overran, cancelled=cancelled, interrupted=interrupted)
    indices = [*found.completed, *(index for index, _ in found.ended), *found.waiting]
    assert sorted(indices) == sorted(states)
