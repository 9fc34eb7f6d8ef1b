"""Batches as operators meet them: one job is cancelled, retried or forgotten; lists; purging and pruning."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from batchkit import check_counts, complete, done, drain, names, pack, push, pushed, states
from notificationkit import await_end
from storekit import BOOM, Rig, held, ids, job

from callboard.core.errors import Conflict
from callboard.core.records import CancelResult, JobState, Outcome, OutcomeKind
from callboard.core.storage.retention import Retention

if TYPE_CHECKING:
    from callboard.core.records import TakenJob


def fail_all(rig: Rig, jobs: int) -> tuple[TakenJob, ...]:
    """A batch whose jobs have failed in one finish, each with an error of its own."""
    pushed(rig, jobs)
    session = rig.node()
    taken = tuple(rig.get(session, jobs))
    rig.store.finish(session, [Outcome(held(one), OutcomeKind.FAILED, error=BOOM + one.body) for one in taken])
    return taken


@pytest.mark.parametrize("state", "dra")
def test_one_job_is_cancelled_and_its_batch_goes_on(rig: Rig, state: str):
    job_ids = pushed(rig, 7, delay_s=float(state == "d"))
    session = rig.node()
    if state == "a":
        rig.assign(session, 7)
    assert [rig.store.cancel(job_ids[place]) for place in (3, 0, 6, 3)] == [
        *[CancelResult.CANCELLED] * 3,
        CancelResult.TOO_LATE,
    ]
    check_counts(rig, job_ids, "X..X..X".replace(".", state))
    rig.clock.advance(1.0)
    rig.store.promote_due(rig.epoch, 100)
    rig.assign(session, 7)
    taken = rig.take(session)
    assert [(one.id, one.body) for one in taken] == [
        (job_ids[place], pack(1, 7).bodies[place]) for place in (1, 2, 4, 5)
    ]
    complete(rig, session, taken)
    check_counts(rig, job_ids, "XCCXCCX")


def test_one_failed_job_is_retried_by_its_own_token(rig: Rig):
    taken = fail_all(rig, 5)
    assert [rig.record(one.id).error for one in taken] == [BOOM + one.body for one in taken]
    with pytest.raises(Conflict):
        rig.store.retry_failed(taken[2].id, taken[1].token)
    rig.store.retry_failed(taken[2].id, taken[2].token)
    named = {taken[0].id: None, taken[3].id: taken[4].token, taken[4].id: taken[4].token}
    assert rig.store.retry_these(named) == (2, 1)
    check_counts(rig, ids(taken), "rFrFr")
    assert rig.store.retry_all_failed() == (2, 0)
    assert [(one.id, one.body, one.attempt) for one in drain(rig)] == [(one.id, one.body, 1) for one in taken]


def test_a_forgotten_job_leaves_the_others_their_bodies(rig: Rig):
    taken = fail_all(rig, 7)
    assert rig.store.forget_failed(ids(taken[::3])) == 3
    check_counts(rig, ids(taken), "-FF-FF-")
    rig.store.retry_failed(taken[4].id, None)
    assert [rig.record(taken[place].id).body for place in (1, 2, 5)] == [taken[place].body for place in (1, 2, 5)]
    assert rig.store.forget_failed(None) == 3
    assert [one.body for one in drain(rig)] == [taken[4].body]


def test_a_purge_counts_jobs_and_leaves_what_runs_or_has_ended(rig: Rig):
    job_ids, other = pushed(rig, 9) + pushed(rig, 3, 2, delay_s=5.0), pushed(rig, 2, 3, "r")
    session, progress = rig.node(), []
    taken = rig.get(session, 4)
    complete(rig, session, taken[:1])
    rig.succeed(session, taken[2], OutcomeKind.RETRY, delay_s=5.0, error=BOOM)
    rig.assign(session, 2)
    ear, _ = await_end(rig, job_ids[7])
    assert rig.store.purge("q", progress.append) == sum(progress) == 9
    check_counts(rig, job_ids, "CR-R--------")
    assert ear.wait_notified()
    assert (rig.take(session), rig.store.due_times(9), states(rig, other)) == ((), (), "rr")
    assert rig.take(session, holding=()) == taken[1::2]
    rig.succeed(session, taken[3], OutcomeKind.HANDED_BACK)
    assert [one.body for one in drain(rig)] + [rig.record(job_ids[0]).body] == [taken[3].body, taken[0].body]


# Lists ----------------------------------------------------------------------------------------------------------------


def in_state(rig: Rig, state: JobState) -> list[str]:
    """Jobs of batches and single ones in this state, and a gap in a batch; their ids, by push."""
    delay_s = 5.0 * (state is JobState.DELAYED)
    job_ids = list(
        push(
            rig,
            pack(1, 7, delay_s=delay_s),
            job("a", delay_s=delay_s),
            pack(2, 4, delay_s=delay_s),
            pack(3, 3, "r", delay_s=delay_s),
        ).ids
    )[:-3]
    rig.store.cancel(job_ids.pop(4))
    session = rig.node(capacity=20)
    if state not in {JobState.DELAYED, JobState.READY}:
        rig.assign(session, 20)
    if state in {JobState.RUNNING, JobState.COMPLETED}:
        taken = rig.take(session)
        if state is JobState.COMPLETED:
            complete(rig, session, taken)
    return job_ids


@pytest.mark.ci
@pytest.mark.parametrize(
    "state", [JobState.DELAYED, JobState.READY, JobState.ASSIGNED, JobState.RUNNING, JobState.COMPLETED]
)
def test_pages_of_the_newest_jobs_end_within_runs(rig: Rig, state: JobState):
    job_ids = in_state(rig, state)
    for limit in (1, 3, 100):
        found: list[str] = []
        while page := rig.store.jobs(state, "q", limit, found[-1] if found else None):
            assert len(page) == min(limit, len(job_ids) - len(found))
            found += ids(page)
        assert found == job_ids[::-1]
    whole = rig.store.jobs(state, None, 100, names(pack(2, 4))[2])
    assert whole == tuple(map(rig.record, job_ids[-3::-1]))
    assert ids(rig.store.jobs(state, None, 2, names(pack(1, 7))[4])) == job_ids[3:1:-1], "behind one of another state"
    assert sorted(rig.store.records([*job_ids[1:-2], job_ids[1], "nobody"])) == sorted(whole[:-1])


@pytest.mark.ci
@pytest.mark.parametrize("state", [JobState.DELAYED, JobState.READY, JobState.COMPLETED])
def test_pages_in_a_states_own_order_end_within_runs(rig: Rig, state: JobState):
    job_ids = in_state(rig, state)
    for limit in (1, 3, 100):
        pages = [rig.store.in_order(state, "q", limit)]
        while pages[-1].next is not None:
            assert len(pages) < 20
            pages.append(rig.store.in_order(state, "q", limit, pages[-1].next))
        assert max(len(page.jobs) for page in pages) == min(limit, len(job_ids))
        assert [one for page in pages for one in page.jobs] == list(
            map(rig.record, job_ids[::-1] if state is JobState.COMPLETED else job_ids)
        )


def test_the_newest_end_comes_first_whatever_its_position_in_the_batch(rig: Rig):
    job_ids = pushed(rig, 6)
    session = rig.node()
    taken = rig.get(session, 6)
    for first in (2, 4, 0):
        rig.clock.advance(1.0)
        complete(rig, session, taken[first : first + 2])
    page = rig.store.in_order(JobState.COMPLETED, None, 3)
    rest = rig.store.in_order(JobState.COMPLETED, None, 3, page.next)
    assert ids(page.jobs + rest.jobs) == [job_ids[place] for place in (1, 0, 5, 4, 3, 2)]


def test_a_page_goes_on_when_its_run_has_moved(rig: Rig):
    job_ids = pushed(rig, 8)
    page = rig.store.in_order(JobState.READY, "q", 3)
    rig.assign(rig.node(), 4)
    assert ids(rig.store.in_order(JobState.READY, "q", 3, page.next).jobs) == job_ids[4:7]


# Pruning --------------------------------------------------------------------------------------------------------------


def prune(rig: Rig, limit: int = 1_000) -> int:
    """One call."""
    return rig.store.prune(rig.epoch, limit)


def test_the_bound_of_a_number_cuts_a_run(rig: Rig):
    small = rig.fresh(retention=Retention(finished_max=5))
    job_ids = pushed(small, 7) + pushed(small, 4, 2)
    session = small.node(capacity=20)
    taken = small.get(session, 11)
    small.store.finish(session, [done(one, one.body) for one in taken[:7]])
    assert (prune(small), prune(small), states(small, job_ids)) == (2, 0, "--CCCCCRRRR")
    small.clock.advance(1.0)
    complete(small, session, taken[7:])
    assert (prune(small), prune(small), states(small, job_ids)) == (4, 0, "------CCCCC")
    seen = small.record(job_ids[6])
    assert (seen.body, seen.result, seen.token) == (taken[6].body, taken[6].body, taken[6].token)
    assert ids(small.store.jobs(JobState.COMPLETED, None, 100)) == job_ids[:5:-1]
    assert (small.counts().completed, push(small, pack(1, 7)).new) == (11, 0)


@pytest.mark.ci
def test_the_oldest_end_of_a_batch_goes_first_and_what_lives_keeps_its_body(rig: Rig):
    small = rig.fresh(retention=Retention(finished_age_s=100.0, failed_age_s=1_000.0))
    job_ids = pushed(small, 8)
    session = small.node()
    taken = small.get(session, 7)
    complete(small, session, taken[3:5])
    small.succeed(session, taken[2], OutcomeKind.FAILED, error=BOOM)
    small.clock.advance(50.0)
    complete(small, session, taken[:2])
    for seconds, went, expected in ((51.0, 2, "CCF--RRr"), (50.0, 2, "--F--RRr"), (900.0, 1, "-----RRr")):
        small.clock.advance(seconds)
        assert (prune(small), states(small, job_ids)) == (went, expected)
        assert {seen.id: seen.body for seen in small.store.records(job_ids)} == {
            new.id: new.body for new, letter in zip(pack(1, 8).each(), expected, strict=True) if letter != "-"
        }
    assert small.take(session, holding=()) == taken[5:]


@pytest.mark.commit("sealed")
def test_a_young_run_stays_however_many_jobs_it_has(rig: Rig):
    small = rig.fresh(retention=Retention(finished_max=3, finished_least_s=60.0))
    job_ids = pushed(small, 7)
    drain(small)
    assert prune(small) == 0
    small.clock.advance(61.0)
    assert (prune(small), states(small, job_ids)) == (4, "----CCC")


def test_pruning_with_a_small_limit_says_when_there_is_more(rig: Rig):
    small = rig.fresh(retention=Retention(finished_age_s=10.0, ids_age_s=1_000.0))
    batches = [pack(number, 4) for number in range(5)]
    push(small, *batches)
    drain(small, step=3)
    for seconds, new in ((11.0, 0), (1_000.0, 20)):
        small.clock.advance(seconds)
        went = [prune(small, 2)]
        while went[-1] >= 2:
            went.append(prune(small, 2))
        assert (sum(went), states(small, names(*batches))) == (20, "-" * 20)
        assert push(small, *batches).new == new


def test_an_operator_prunes_the_runs_that_ended_until_then(rig: Rig):
    job_ids = pushed(rig, 7)
    session, progress = rig.node(), []
    taken = rig.get(session, 6)
    complete(rig, session, taken[2:5])
    rig.store.cancel(job_ids[6])
    until_ms = rig.store.store_now_ms()
    rig.clock.advance(1.0)
    complete(rig, session, taken[:2])
    assert rig.store.prune_finished(until_ms=until_ms, told=progress.append) == sum(progress) == 4
    assert (states(rig, job_ids), rig.record(job_ids[1]).body) == ("CC---R-", taken[1].body)
    assert (rig.store.prune_finished(), rig.counts().completed) == (2, 5)


def test_pruning_recounts_assigned_jobs(rig: Rig):
    job_ids = pushed(rig, 9)
    session = rig.node(capacity=6)
    complete(rig, session, rig.get(session, 4)[1:2])
    rig.assign(session, 2)
    prune(rig)
    check_counts(rig, job_ids, "RCRRaarrr")
    assert rig.assign(session, 9).assigned == {session: 1}
