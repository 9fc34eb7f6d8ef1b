"""Batches on their way to a node: what is pushed together goes as its single jobs would."""

from __future__ import annotations

import pytest
from batchkit import check_counts, complete, drain, give, names, pack, push, pushed, states
from notificationkit import Ear
from storekit import Rig, held, ids, job, pools

from callboard.core.errors import QueueFull, StaleEpoch
from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.records import (
    Assignment,
    Backoff,
    JobState,
    ListHead,
    Outcome,
    OutcomeKind,
    Plan,
    QueueLimits,
    Step,
)
from callboard.core.storage.batches import JOB_BATCH_MAX_BYTES, PIECES_MAX_BYTES, SHARES_MAX_BYTES
from callboard.core.storage.ids import BATCH_SPAN

# Pushed ---------------------------------------------------------------------------------------------------------------


def test_push_returns_the_id_of_each_batched_job(rig: Rig):
    one, two = pack(1, 3), pack(2, 2, "r")
    receipt = push(rig, job("a"), one, job("b", "r"), two)
    assert (receipt.ids, receipt.new) == (("a", *names(one), "b", *names(two)), 7)
    assert (rig.counts().ready, rig.counts("r").ready) == (4, 3)


def test_each_job_has_its_own_body_and_the_options_of_its_batch(rig: Rig):
    options = {
        "priority": 3,
        "max_attempts": 7,
        "timeout_s": 9.5,
        "backoff": Backoff(2.0, 3.0),
        "expires_s": 60.0,
        "has_failed_hook": True,
        "result_ttl_s": 0.0,
        "name": "app.other",
    }
    made, now_ms = pack(1, 4, **options), rig.store.store_now_ms()
    push(rig, made)
    for new in made.each():
        seen = rig.record(new.id)
        assert (seen.id, seen.name, seen.body, seen.priority, seen.max_attempts, seen.pushed_ms, seen.expires_ms) == (
            new.id,
            "app.other",
            new.body,
            3,
            7,
            now_ms,
            now_ms + 60_000,
        )
    taken = rig.get(rig.node(), 4)
    assert [(one.id, one.body) for one in taken] == [(new.id, new.body) for new in made.each()]
    assert {
        (
            one.name,
            one.queue,
            one.attempt,
            one.step,
            one.max_attempts,
            one.timeout_s,
            one.backoff,
            one.has_failed_hook,
            one.keeps_result,
            one.pushed_ms,
            one.due_ms,
            one.careful,
        )
        for one in taken
    } == {("app.other", "q", 1, Step.HANDLE, 7, 9.5, Backoff(2.0, 3.0), True, False, now_ms, now_ms, False)}
    assert [one.ref for one in taken] == [rig.record(one.id).ref for one in taken]


BODIES = {
    "two": [b"a", b"bc"],
    "all empty": [b""] * 3,
    "some empty": [b"", b"\x00", b"", b"", b"\x00\x00\xff", b""],
    "as large as they come sealed": [b"a" * 30_000, b"b" * (PIECES_MAX_BYTES - 30_001), b"c"],
    "the most": [place.to_bytes(2) * (place % 4) for place in range(BATCH_SPAN)],
}


@pytest.mark.ci
@pytest.mark.parametrize("kind", BODIES)
def test_bodies_come_back_as_they_were(rig: Rig, kind: str):
    bodies = BODIES[kind]
    job_ids = pushed(rig, len(bodies), bodies=bodies)
    for place in (0, len(bodies) // 2, -1):
        assert rig.record(job_ids[place]).body == bodies[place]
    taken = drain(rig, step=max(1, len(bodies) * 2 // 3))
    assert [(one.id, one.body) for one in taken] == list(zip(job_ids, bodies, strict=True))
    assert (rig.counts().completed, rig.record(job_ids[-1]).body) == (len(bodies), bodies[-1])


@pytest.mark.ci
def test_the_last_job_of_a_full_batch_is_not_the_first_of_the_next(rig: Rig):
    full, following = pack(1, BATCH_SPAN, bodies=[b"x"] * BATCH_SPAN), pack(2, 2)
    job_ids = push(rig, full, following).ids
    session = rig.node(capacity=2 * BATCH_SPAN)
    taken = give(rig, session, 2 * BATCH_SPAN)
    assert tuple(ids(taken)) == job_ids
    assert len({one.token for one in taken}) == len({one.ref for one in taken}) == len(job_ids)
    complete(rig, session, taken[:-1])
    assert states(rig, job_ids[-4:]) == "CCCR"


def test_batch_notifies_a_waiting_leader(rig: Rig):
    rig.node()
    ear = Ear(rig.store, "leader")
    rig.poll()
    assert push(rig, pack(1, 3)).notified
    assert ear.wait_notified()


def test_a_depth_counts_jobs_and_refuses_the_whole_push(rig: Rig):
    rig.store.set_limits("q", QueueLimits(max_depth=6))
    first = pushed(rig, 3, delay_s=5.0)
    with pytest.raises(QueueFull):
        push(rig, pack(2, 2), pack(3, 2))
    assert states(rig, names(pack(2, 2), pack(3, 2))) == "----"
    assert push(rig, pack(1, 3, delay_s=5.0), pack(2, 3)).new == 3, "those that are known need no room"
    rig.assign(rig.node(), 2)
    assert push(rig, pack(3, 2)).new == 2
    check_counts(rig, first + names(pack(2, 3), pack(3, 2)), "dddaarrr")


def test_the_stores_own_bound_counts_jobs(rig: Rig):
    small = rig.fresh(max_jobs=5)
    pushed(small, 4)
    with pytest.raises(QueueFull):
        push(small, pack(2, 2))
    assert small.counts().ready == 4


# In order -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("step", [1, 4, 100])
def test_jobs_go_by_rank_across_batches_and_singles(rig: Rig, step: int):
    low, first, second, high = pack(1, 2, priority=-1), pack(2, 3), pack(3, 3), pack(4, 3, priority=1)
    push(rig, low, job("a"), first, job("b"))
    push(rig, second)
    rig.clock.advance(1.0)
    push(rig, job("c"), high)
    assert ids(drain(rig, step=step)) == [*names(high), "a", *names(first), "b", *names(second), "c", *names(low)]


def test_released_jobs_keep_their_positions(rig: Rig):
    job_ids = pushed(rig, 8) + pushed(rig, 2, 2)
    session = rig.node()
    taken = rig.get(session, 6)
    for place in (5, 0, 3, 2):
        rig.succeed(session, taken[place], OutcomeKind.HANDED_BACK)
    check_counts(rig, job_ids, "rRrrRrrrrr")
    expected = [job_ids[place] for place in (0, 2, 3, 5, 6, 7, 8, 9)]
    assert ids(rig.store.read_wait_lists([ListHead("q", 100)]).heads[0]) == expected
    assert ids(drain(rig, step=3)) == expected


def test_a_job_that_is_tried_again_goes_behind_the_rest_of_its_batch(rig: Rig):
    job_ids = pushed(rig, 4)
    session = rig.node()
    taken = rig.get(session, 2)
    rig.clock.advance(1.0)
    rig.succeed(session, taken[0], OutcomeKind.RETRY)
    rig.succeed(session, taken[1], OutcomeKind.HANDED_BACK)
    assert [(one.id, one.attempt) for one in drain(rig)] == [*((one, 1) for one in job_ids[1:]), (job_ids[0], 2)]


def test_a_survey_and_a_wait_list_count_jobs(rig: Rig):
    job_ids = pushed(rig, 5) + pushed(rig, 4, 2)
    session = rig.node()
    rig.assign(session, 2)
    assert [rig.store.survey(rig.epoch, limit).ready for limit in (2, 4, 7, 100)] == [
        {"q": count} for count in (2, 4, 7, 7)
    ]
    assert [ids(head) for head in rig.store.read_wait_lists([ListHead("q", 1), ListHead("q", 5)]).heads] == [
        job_ids[2:3],
        job_ids[2:7],
    ]
    (view,) = rig.store.survey(rig.epoch, 1).sessions
    assert (view.held, dict(view.pools[0].held_by_queue)) == (2, {"q": 2})


# Assigned -------------------------------------------------------------------------------------------------------------


def test_capacity_counts_jobs(rig: Rig):
    job_ids = pushed(rig, 3) + pushed(rig, 7, 2)
    session = rig.node(capacity=5)
    assert [rig.assign(session, count).assigned for count in (2, 9, 9)] == [{session: 2}, {session: 3}, {}]
    complete(rig, session, rig.take(session)[1:3])
    assert rig.assign(session, 9).assigned == {session: 2}
    check_counts(rig, job_ids, "RCCRRaarrr")
    reply = rig.store.beat(session, pools("q"))
    assert (reply.waiting, reply.running) == (2, 3)


def test_one_plan_shares_a_batch_among_nodes(rig: Rig):
    job_ids = pushed(rig, 9)
    own, two, three = rig.node("n1"), rig.node("n2", capacity=2), rig.node("n3")
    assignments = ((two, 3), (own, 3), (three, 2), (own, 1))
    receipt = rig.store.assign(
        rig.epoch, Plan(tuple(Assignment(one, "q", "q", count) for one, count in assignments)), own
    )
    assert receipt.assigned == {own: 4, two: 2, three: 2}
    got = [receipt.taken, rig.take(two), rig.take(three)]
    assert [len(jobs) for jobs in got] == [4, 2, 2]
    assert sorted(one.id for jobs in got for one in jobs) == job_ids[:8]
    assert len({one.token for jobs in got for one in jobs}) == 8
    assert [{rig.record(one.id).node for one in jobs} for jobs in got] == [{"n1"}, {"n2"}, {"n3"}]
    check_counts(rig, job_ids, "RRRRRRRRr")


def test_nothing_of_a_batch_goes_past_the_fence_or_to_a_draining_node(rig: Rig):
    job_ids = pushed(rig, 3)
    session = rig.node()
    with pytest.raises(StaleEpoch):
        rig.store.assign(rig.depose(), Plan((Assignment(session, "q", "q", 3),)))
    rig.store.set_draining("n1", draining=True)
    assert rig.assign(session, 3).assigned == {}
    check_counts(rig, job_ids, "rrr")


def test_a_pause_withdraws_what_is_assigned_of_a_batch(rig: Rig):
    job_ids = pushed(rig, 7)
    session = rig.node()
    rig.get(session, 2)
    rig.assign(session, 3)
    rig.store.set_paused("q", paused=True)
    assert (rig.assign(session, 3).assigned, rig.take(session)) == ({}, ())
    check_counts(rig, job_ids, "RRrrrrr")
    rig.store.set_paused("q", paused=False)
    assert [(one.id, one.attempt, one.careful) for one in drain(rig)] == [(one, 1, False) for one in job_ids[2:]]


def test_each_job_has_a_token_that_is_higher_than_any_before(rig: Rig):
    pushed(rig, 6)
    pushed(rig, 3, 2)
    session, tokens = rig.node(), []
    for count in (6, 2, 9, 1, 4):
        taken = rig.get(session, count)
        assert [rig.record(one.id).token for one in taken] == [one.token for one in taken]
        tokens += [one.token for one in taken]
        rig.store.finish(session, [Outcome(held(one), OutcomeKind.HANDED_BACK) for one in taken])
        if count == 9:
            rig.depose()
    assert tokens == sorted(set(tokens))
    assert tokens[-1].epoch == rig.epoch.number


# Taken ----------------------------------------------------------------------------------------------------------------


def test_a_node_takes_its_own_part_of_a_batch_once(rig: Rig):
    job_ids, other = pushed(rig, 7), pushed(rig, 2, 2, "r")
    one, two = rig.node("n1", "q", "r"), rig.node("n2")
    for session, count in ((one, 2), (two, 3), (one, 1)):
        rig.assign(session, count)
    rig.assign(one, 2, "r")
    assigned_ms = rig.store.store_now_ms()
    rig.clock.advance(1.0)
    assert ids(rig.take(one)) == [*job_ids[:2], job_ids[5]]
    assert (rig.take(one), states(rig, job_ids + other)) == ((), "RRaaaRraa")
    assert [(seen.assigned_ms, seen.taken_ms) for seen in map(rig.record, job_ids[1:3])] == [
        (assigned_ms, assigned_ms + 1_000),
        (assigned_ms, None),
    ]
    assert [one.body for one in rig.take(two)] == list(pack(1, 7).bodies[2:5])


@pytest.mark.ci
@pytest.mark.parametrize("named", [(), (0,), (3,), (5,), (0, 1, 4, 5), (0, 1, 3, 4, 5)])
def test_take_reconciles_the_part_of_an_assignment_that_the_node_omits(rig: Rig, named: tuple[int, ...]):
    job_ids = pushed(rig, 8)
    session = rig.node()
    taken = rig.get(session, 6)
    complete(rig, session, taken[2:3])
    rig.assign(session, 2)
    healed = sorted(rig.take(session, holding=tuple(held(taken[place]) for place in named)), key=lambda one: one.id)
    assert healed[:-2] == [taken[place] for place in (0, 1, 3, 4, 5) if place not in named]
    assert ids(healed[-2:]) == job_ids[6:]
    check_counts(rig, job_ids, "RRCRRRRR")


def test_a_name_with_an_older_token_does_not_keep_a_job_from_healing(rig: Rig):
    pushed(rig, 3)
    session = rig.node()
    old = rig.get(session, 3)
    rig.store.finish(session, [Outcome(held(one), OutcomeKind.HANDED_BACK) for one in old])
    new = rig.get(session, 3)
    assert rig.take(session, holding=(held(new[0]), held(old[1]), held(old[2]))) == new[1:]


@pytest.mark.ci
@pytest.mark.parametrize("own", [True, False])
def test_batches_are_assigned_within_the_byte_budget(rig: Rig, *, own: bool):
    """A store may count a whole batch at a time, and what a seal adds."""
    bodies = [bytes(SHARES_MAX_BYTES)] * (JOB_BATCH_MAX_BYTES // SHARES_MAX_BYTES)
    batches = [pack(number, 0, bodies=bodies) for number in range(TAKE_MAX_BYTES // JOB_BATCH_MAX_BYTES + 4)]
    for start in range(0, len(batches), 50):
        push(rig, *batches[start : start + 50])
    session = rig.node(capacity=10_000)
    while not own and rig.counts().ready:
        assert rig.assign(session, 10_000).assigned
    first, rest = (give(rig, session, 10_000) if own else rig.take(session) for _ in range(2))
    assert 0.9 * TAKE_MAX_BYTES <= len(first) * SHARES_MAX_BYTES <= TAKE_MAX_BYTES + JOB_BATCH_MAX_BYTES
    assert ids(first + rest) == names(*batches)
    assert rig.state(rest[-1].id) is JobState.RUNNING
    assert rig.counts().running == len(batches) * len(bodies)
