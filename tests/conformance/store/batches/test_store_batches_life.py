"""Batches when a node is lost, and in time: rescue, due times, unroutable jobs, expiry."""

from __future__ import annotations

import pytest
from batchkit import check_counts, complete, drain, give, names, pack, push, pushed, states
from notificationkit import await_end
from storekit import BOOM, Rig, held, ids, job, pools

from callboard.core.leader.unroutable import unroutable_list
from callboard.core.records import ListHead, Outcome, OutcomeKind, Released
from callboard.core.storage.wait_lists import LATER, UNROUTABLE

# Rescue ---------------------------------------------------------------------------------------------------------------


def test_untaken_jobs_are_released_unchanged(rig: Rig):
    job_ids = pushed(rig, 6)
    session = rig.node()
    rig.assign(session, 4)
    assert rig.end(session) == Released(4, 0)
    check_counts(rig, job_ids, "rrrrrr")
    assert [(one.id, one.attempt, one.careful) for one in drain(rig)] == [(one, 1, False) for one in job_ids]


@pytest.mark.ci
@pytest.mark.parametrize("own", [False, True])
@pytest.mark.parametrize("marked", [(), (0,), (3, 5), (0, 1, 3, 4, 5)])
def test_only_marked_jobs_of_an_assignment_are_lost(rig: Rig, marked: tuple[int, ...], *, own: bool):
    job_ids = pushed(rig, 9)
    session = rig.node()
    taken = rig.get(session, 6)
    rig.begin(session, *(taken[place] for place in marked))
    complete(rig, session, taken[2:3])
    rig.assign(session, 2)
    released = rig.store.close_session(session) if own else rig.end(session)
    assert released == Released(2, len(marked), doubted=5 - len(marked))
    check_counts(rig, job_ids, "rrCrrrrrr")
    assert [(one.id, one.losses, one.doubts > 0) for one in drain(rig)] == [
        (job_ids[place], int(place in marked), place < 6 and place not in marked) for place in (0, 1, 3, 4, 5, 6, 7, 8)
    ]


def test_rescue_keeps_assignments_of_other_nodes(rig: Rig):
    job_ids = pushed(rig, 6)
    lost, other = rig.node("lost"), rig.node("other")
    rig.get(lost, 2)
    taken = rig.get(other, 2)
    rig.get(lost, 2)
    assert rig.end(lost) == Released(0, 0, doubted=4)
    check_counts(rig, job_ids, "rrRRrr")
    complete(rig, other, taken)


@pytest.mark.ci
def test_a_job_that_kills_nodes_runs_alone_and_its_batch_goes_on(rig: Rig):
    job_ids = pushed(rig, 5)
    for number in range(2):
        session = rig.node(f"doomed-{number}")
        rig.begin(session, rig.get(session, 5)[2])
        assert rig.end(session).lost == 1
    survey = rig.store.survey(rig.epoch, 100)
    assert (survey.ready, ids(survey.isolated)) == ({"q": 4}, job_ids[2:3])
    assert ids(drain(rig)) == job_ids[:2] + job_ids[3:]
    session = rig.node("last")
    assert rig.run_alone(session, job_ids[2]).body == pack(1, 5).bodies[2]
    assert rig.end(session).quarantined == (job_ids[2],)
    check_counts(rig, job_ids, "CCFCC")


def test_a_rescue_cancels_only_the_job_that_was_asked_to_stop(rig: Rig):
    job_ids = pushed(rig, 3)
    session = rig.node()
    rig.get(session, 3)
    rig.store.cancel(job_ids[1])
    rig.end(session)
    check_counts(rig, job_ids, "rXr")


def test_stopping_node_releases_its_assignment_without_unconfirmed_starts(rig: Rig):
    job_ids = pushed(rig, 4)
    session = rig.node()
    rig.get(session, 3)
    rig.store.report(session, pools("q", capacity=0))
    rig.store.close_session(session)
    assert [(one.id, one.attempt, one.losses) for one in drain(rig)] == [(one, 1, 0) for one in job_ids]


# Due times ------------------------------------------------------------------------------------------------------------


def test_a_batch_is_due_at_its_time(rig: Rig):
    late, soon, now_ms = pack(1, 3, delay_s=9.0), pack(2, 4, delay_s=5.0), rig.store.store_now_ms()
    job_ids = push(rig, late, soon).ids
    assert [one.due_ms - now_ms for one in rig.store.due_times(6)] == [5_000] * 4 + [9_000] * 2
    assert ids(rig.store.read_wait_lists([ListHead(LATER, 5)]).heads[0]) == names(soon, late)[:5]
    rig.clock.advance(4.0)
    assert (rig.store.promote_due(rig.epoch, 100), rig.store.poll(rig.epoch).due_s) == ((0, 1.0, 0), 1.0)
    rig.clock.advance(1.0)
    assert rig.store.promote_due(rig.epoch, 100) == (4, 4.0, 0)
    check_counts(rig, job_ids, "dddrrrr")
    rig.clock.advance(4.0)
    assert rig.store.promote_due(rig.epoch, 100) == (3, None, 0)
    assert [(one.id, one.due_ms - now_ms) for one in drain(rig)] == [
        *((one, 5_000) for one in names(soon)),
        *((one, 9_000) for one in names(late)),
    ]


def test_the_limit_of_a_promotion_counts_jobs(rig: Rig):
    job_ids = pushed(rig, 5, delay_s=1.0) + pushed(rig, 3, 2, delay_s=1.0)
    rig.store.cancel(job_ids[1])
    rig.clock.advance(1.0)
    for moved, expected in ((3, "rXrrdddd"), (3, "rXrrrrrd"), (1, "rXrrrrrr")):
        assert rig.store.promote_due(rig.epoch, 3).moved == moved
        check_counts(rig, job_ids, expected)
    assert ids(drain(rig)) == job_ids[:1] + job_ids[2:]


def test_a_large_batch_that_is_due_keeps_no_other_queue_waiting(rig: Rig):
    push(rig, pack(1, 50, delay_s=1.0), pack(2, 2, "r", delay_s=2.0))
    rig.clock.advance(2.0)
    assert [rig.store.promote_due(rig.epoch, 10).moved for _ in range(2)] == [10, 10]
    assert rig.counts("r").ready > 0


# Unroutable jobs ------------------------------------------------------------------------------------------------------


def test_unroutable_jobs_of_a_batch_wait_in_push_order(rig: Rig):
    job_ids = pushed(rig, 7)
    session, line = rig.node(), unroutable_list("q", "app.work")
    taken = rig.get(session, 6)
    rig.mark_unroutable(session, *taken[3:], *taken[:2])
    check_counts(rig, job_ids, "ddRdddr")
    assert [group.jobs for group in rig.store.unroutable_jobs().groups] == [5]
    assert rig.store.read_wait_lists([], lengths_of=UNROUTABLE).lengths == {line: 5}
    knows = rig.node("knows")
    assert rig.reroute(knows, 3).assigned == {knows: 3}
    again = rig.take(knows)
    assert [(one.id, one.body, one.attempt) for one in again] == [
        (one.id, one.body, 1) for one in taken[:2] + taken[3:4]
    ]
    complete(rig, knows, again)
    check_counts(rig, job_ids, "CCRCddr")


# Expiry ---------------------------------------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize("delay_s", [0.0, 60.0])
def test_a_batch_expires_and_the_limit_counts_jobs(rig: Rig, delay_s: float):
    job_ids = pushed(rig, 5, expires_s=10.0, delay_s=delay_s)
    ear, _ = await_end(rig, job_ids[3])
    assert rig.store.poll(rig.epoch).due_s == 10.0
    rig.clock.advance(10.0)
    assert [rig.store.promote_due(rig.epoch, 2).expired for _ in range(4)] == [2, 2, 1, 0]
    check_counts(rig, job_ids, "XXXXX")
    assert {rig.error_kind(one) for one in job_ids} == {"Expired"}
    assert ear.wait_notified()
    assert rig.store.poll(rig.epoch).due_s == float("inf")


@pytest.mark.parametrize("own", [False, True])
def test_a_batch_that_has_expired_is_not_assigned(rig: Rig, *, own: bool):
    job_ids = push(rig, pack(1, 5, expires_s=10.0), job("a"), pack(2, 3, expires_s=11.0)).ids
    session = rig.node()
    rig.clock.advance(10.0)
    assert ids(give(rig, session, 3) if own else rig.get(session, 3)) == list(job_ids[5:8])
    check_counts(rig, job_ids, "XXXXXRRRr")


@pytest.mark.ci
@pytest.mark.parametrize("back", ["handed back", "retried", "rescued", "withdrawn"])
@pytest.mark.parametrize("rest_expires_first", [False, True])
def test_released_part_of_a_half_held_batch_expires(rig: Rig, back: str, *, rest_expires_first: bool):
    job_ids = pushed(rig, 6, expires_s=10.0)
    session = rig.node()
    rig.assign(session, 3)
    taken = () if back == "withdrawn" else rig.take(session)
    rig.clock.advance(10.0)
    if rest_expires_first:
        assert rig.store.promote_due(rig.epoch, 100).expired == 3
        assert states(rig, job_ids) == ("aaaXXX" if back == "withdrawn" else "RRRXXX")
    if back == "rescued":
        rig.end(session)
    elif back == "withdrawn":
        rig.store.set_paused("q", paused=True)
    else:
        kind = OutcomeKind.RETRY if back == "retried" else OutcomeKind.HANDED_BACK
        rig.store.finish(session, [Outcome(held(one), kind, 60.0 * (back == "retried"), BOOM) for one in taken])
    assert rig.store.promote_due(rig.epoch, 100).expired == (3 if rest_expires_first else 6)
    check_counts(rig, job_ids, "XXXXXX" if back == "withdrawn" else "FFFXXX")


def test_the_rest_of_a_batch_expires_when_a_part_has_gone_another_way(rig: Rig):
    job_ids = pushed(rig, 7, expires_s=10.0)
    session = rig.node()
    taken = rig.get(session, 3)
    complete(rig, session, taken[:1])
    rig.store.cancel(job_ids[4])
    rig.clock.advance(10.0)
    assert rig.store.promote_due(rig.epoch, 100).expired == 3
    assert rig.store.poll(rig.epoch).due_s == float("inf"), "what is held keeps no leader awake"
    complete(rig, session, taken[1:])
    check_counts(rig, job_ids, "CCCXXXX")


def test_a_failed_step_and_an_operators_retry_outlive_their_batch(rig: Rig):
    job_ids = pushed(rig, 4, expires_s=10.0, has_failed_hook=True)
    session = rig.node()
    taken = rig.get(session, 3)
    rig.succeed(session, taken[0], OutcomeKind.FAILED, error=BOOM)
    rig.succeed(session, rig.get_one(session))
    rig.store.retry_failed(job_ids[0], None)
    rig.succeed(session, taken[1], OutcomeKind.FAILED, error=BOOM)
    rig.succeed(session, taken[2], OutcomeKind.HANDED_BACK)
    rig.clock.advance(10.0)
    assert rig.store.promote_due(rig.epoch, 100).expired == 2
    assert ids(drain(rig)) == job_ids[:2]
    check_counts(rig, job_ids, "CFXX")
