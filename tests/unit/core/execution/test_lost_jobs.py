"""The extra processes of lost jobs."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.execution.lost_jobs import Extra, NoExtra, extra_for, extras_allowed, extras_missing

STARTING = Extra(is_ready=False)
EMPTY = Extra(is_ready=True)
BUSY = Extra(is_ready=True, jobs=1)
SHARED = Extra(is_ready=True, jobs=2)
ALONE = Extra(is_ready=True, jobs=1, is_alone=True)


@pytest.mark.parametrize(
    ("losses", "extras", "allowed", "found"),
    [
        (1, [BUSY, EMPTY], 2, 1),
        (1, [BUSY], 2, NoExtra.NOT_YET),
        (1, [BUSY, STARTING], 2, NoExtra.NOT_YET),
        (1, [ALONE, SHARED, BUSY], 3, 2),
        (2, [BUSY, BUSY], 2, NoExtra.NOT_YET),
        (1, [BUSY], 0, 0),
        (2, [BUSY], 0, NoExtra.UNAVAILABLE),
        (1, [], 0, NoExtra.UNAVAILABLE),
    ],
)
def test_process_of_a_lost_job(losses, extras, allowed, found):
    assert extra_for(losses, extras, allowed) == found


@pytest.mark.parametrize(
    ("extras", "allowed", "found"),
    [([BUSY], 1, NoExtra.NOT_YET), ([BUSY, EMPTY], 2, 1), ([BUSY], 0, 0), ([], 0, NoExtra.UNAVAILABLE)],
)
def test_job_that_takes_turns_waits_for_an_empty_process_if_one_can_be_had(extras, allowed, found):
    assert extra_for(1, extras, allowed, takes_turns=True) == found


def test_processes_are_forked_together_up_to_the_bound_and_end_when_no_job_waits():
    assert extras_missing(3, [BUSY, STARTING], 8) == 2
    assert extras_missing(100, [BUSY], 8) == 7
    assert extras_missing(0, [BUSY, EMPTY, STARTING], 8) == -2
    assert extras_missing(1, [], 0) == 0


def test_pool_with_one_slot_needs_none():
    assert [extras_allowed(slots, 8) for slots in (0, 1, 2, 1_000)] == [0, 0, 2, 8]


@given(st.integers(1, 12), st.lists(st.sampled_from([EMPTY, BUSY, SHARED, ALONE]), max_size=9), st.integers(0, 8))
def test_job_with_one_loss_waits_only_for_a_process_that_is_forked_within_the_bound(waiting, extras, allowed):
    missing = extras_missing(waiting, extras, allowed)
    assert missing <= max(0, allowed - len(extras))
    if extra_for(1, extras, allowed) is NoExtra.NOT_YET:
        assert missing > 0
