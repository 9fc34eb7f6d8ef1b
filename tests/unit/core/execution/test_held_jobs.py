"""A pool that tracks assignments holds the same jobs as one that tracks them singly."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from callboard.core.execution.held_jobs import HeldJobs
from callboard.core.records import (
    AssignedRange,
    Completed,
    Held,
    Outcome,
    OutcomeKind,
    Step,
    TakenJob,
    Token,
    TokenRange,
)
from callboard.core.records import outcomes_in as singly

FIRST = TakenJob(
    4096,
    f"{0:012x}f{7:015x}0000",
    Token(3, 8192),
    "work",
    "q",
    b"",
    1,
    0,
    Step.HANDLE,
    None,
    None,
    None,
    None,
    has_failed_hook=False,
    pushed_ms=0,
)
WHOLE = AssignedRange(FIRST, tuple(b"x" * place for place in range(24)))
STEPS = st.lists(
    st.tuples(st.sampled_from(["add", "add", "release", "pop"]), st.integers(0, 15), st.integers(1, 8)), max_size=20
)


@pytest.mark.ci
@settings(max_examples=150, deadline=None, derandomize=True)
@given(STEPS)
def test_held_jobs_behave_like_a_dict_of_single_jobs(steps):
    holding, model = HeldJobs(), {}
    for what, start, jobs in steps:
        assignment = WHOLE.part(start, start + jobs)
        known = [job for job in assignment.each() if job.token in model]
        assert sorted(singly(holding.completed(assignment.tokens))) == [
            Outcome(Held(job.ref, job.id, job.token), OutcomeKind.COMPLETED) for job in known
        ]
        if what == "add":
            fresh = holding.lacks(assignment)
            assert [job for part in fresh for job in part.each()] == [
                job for job in assignment.each() if job not in known
            ]
            for part in fresh:
                holding.add(part)
            model |= {job.token: job for job in assignment.each()}
        elif what == "pop":
            assert holding.pop(assignment.job.token) == model.pop(assignment.job.token, None)
        else:
            assert (holding.release(assignment.tokens) is not None) is bool(known)
            model = {token: job for token, job in model.items() if job not in known}
        assert (dict(holding), len(holding)) == (model, len(model))
        assert [token for token in WHOLE.tokens.each() if token in holding] == sorted(model)
        assert holding.body_bytes() == sum(len(job.body) for job in model.values())


def test_a_run_stays_one_value_but_where_a_job_of_it_is_gone():
    holding = HeldJobs()
    holding.add(WHOLE)
    assert holding.completed(WHOLE.tokens) == [Completed(WHOLE.held(0), 24)]
    holding.pop(WHOLE.at(5).token)
    assert holding.completed(WHOLE.tokens) == [Completed(WHOLE.held(0), 5), Completed(WHOLE.held(6), 18)]


def test_the_same_numbers_of_another_epoch_are_other_jobs():
    holding = HeldJobs()
    holding.add(WHOLE)
    other = TokenRange(Token(4, 8192), 24)
    assert (holding.completed(other), holding.release(other), other.token in holding) == ([], None, False)
    assert len(holding) == 24


def test_emptied_assignment_leaves_nothing():
    holding = HeldJobs()
    holding.add(WHOLE)
    holding.release(WHOLE.part(0, 10).tokens)
    holding.release(WHOLE.part(10, 24).tokens)
    assert vars(holding) == vars(HeldJobs())
