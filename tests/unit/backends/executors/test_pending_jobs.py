"""A job that holds a key passes the prefetched jobs that it would have preceded in its queue."""

import pytest

from callboard.backends.executors.pools.pending_jobs import PASSING_S, PendingJobs
from callboard.core.records import AssignedRange, Step, TakenJob, Token


def assigned(seq, **fields):
    job = TakenJob(
        seq,
        str(seq),
        Token(1, seq),
        "work",
        "q",
        b"",
        1,
        0,
        Step.HANDLE,
        *[None] * 4,
        has_failed_hook=False,
        pushed_ms=0,
    )
    return AssignedRange.of(job._replace(**{"priority": 0, "due_ms": 100, "first_run": True, **fields}))


def holder(seq, **fields):
    return assigned(seq, **{"limited": True, "due_ms": 50, **fields})


def order_of(*batches, apart_s=0.0):
    pending = PendingJobs()
    for number, batch in enumerate(batches):
        for one in batch:
            pending.add(one, number * apart_s)
    return [one.job.token.seq for one in pending.clear()]


def test_key_holders_pass_jobs_that_became_due_later():
    assert order_of([assigned(1, due_ms=10), assigned(2)], [holder(3), holder(4)]) == [1, 3, 4, 2]


def test_a_job_is_passed_only_for_a_while():
    batches = [assigned(1), holder(2)], [assigned(3), holder(4)], [holder(5)]
    assert order_of(*batches, apart_s=PASSING_S / 2) == [2, 4, 1, 5, 3]


@pytest.mark.parametrize(
    "fields", [{"priority": 1}, {"priority": None}, {"queue": "other"}, {"first_run": False}, {"limited": True}]
)
def test_a_job_that_may_rank_higher_is_not_passed(fields):
    assert order_of([assigned(1, **fields)], [holder(2)]) == [1, 2]


def test_a_job_without_a_key_passes_none():
    assert order_of([assigned(1)], [assigned(2, due_ms=50)]) == [1, 2]


def test_a_job_between_two_holders_is_passed_only_for_a_while():
    pending = PendingJobs()
    pending.add(assigned(1), 0.0)
    pending.add(holder(7), 0.0, giver=Token(1, 2))
    pending.add(holder(8), PASSING_S, giver=Token(1, 3))
    pending.add(holder(9), PASSING_S, giver=Token(1, 4))
    assert [one.job.token.seq for one in pending.clear()][:2] == [7, 1]


def test_an_urgent_holder_passes_older_jobs():
    assert order_of([assigned(1, due_ms=10)], [holder(2, priority=1)]) == [2, 1]


def test_a_reserved_slot_is_kept_only_from_the_jobs_that_would_be_passed():
    pending = PendingJobs()
    for one in (assigned(1, due_ms=10), assigned(2), assigned(4, due_ms=10)):
        pending.add(one, 0.0)
    assert pending.ahead_of(holder(3).job) == 1
    pending.add(holder(5), 0.0)
    assert pending.ahead_of(holder(3).job) == 4, "a job that has its key does not wait for one that has not"
