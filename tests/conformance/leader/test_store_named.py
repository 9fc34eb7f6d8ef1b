"""A plan names jobs and says whether the leader waits. Both mean the same on every store."""

from __future__ import annotations

import threading
from contextlib import closing
from dataclasses import replace

import pytest
from admissionkit import limited
from batchkit import counting_id, pack
from dispatchkit import dispatches, leave
from storekit import WAIT_S, ids, job

from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.limits.stored_admission import admission_changes, first_waiters, read_admission
from callboard.core.records import (
    ADMITTED,
    AdmissionStep,
    Assignment,
    JobState,
    LeaderWait,
    NamedAssignment,
    NewJobs,
    Plan,
)
from callboard.core.storage.key_lists import KEY


def named(session, job_ids):
    return tuple(NamedAssignment(session, "q", "q", job_id) for job_id in job_ids)


def by_rank(session, jobs=9):
    return (Assignment(session, "q", "q", jobs),)


def test_named_jobs_go_to_their_pool_in_the_plans_order_and_the_others_by_rank(rig):
    first, second = rig.node(), rig.node("n2")
    rig.push(*"abcde")
    receipt = rig.store.assign(rig.epoch, Plan(by_rank(second, 2), named=named(first, "daa")), first)
    assert (ids(receipt.taken), ids(rig.take(second)), receipt.placed) == (["d", "a"], ["b", "c"], ())
    assert (receipt.assigned, rig.counts().ready, rig.counts().running) == ({first: 2, second: 2}, 1, 4)
    assert rig.get_one(first).id == "e"


@pytest.mark.parametrize("expires_s", [None, 60.0])
@pytest.mark.parametrize("ready_before", ["", "x"])
def test_a_plan_names_jobs_that_it_admits_and_learns_where_all_went(rig, ready_before, expires_s):
    first, second = rig.node(), rig.node("n2")
    rig.store.push([*(job(job_id, priority=1) for job_id in ready_before), *limited(*"abc", expires_s=expires_s)])
    steps = [AdmissionStep(row, ADMITTED) for row in first_waiters(rig.store, KEY + "k", 9)]
    changes = admission_changes(read_admission(rig.store, rig.epoch).version, [], steps, {})
    receipt = rig.store.assign(rig.epoch, Plan(by_rank(second), named=named(first, "b"), changes=changes))
    assert receipt.placed == named(first, "b") + named(second, "ac")
    assert (ids(rig.take(first)), ids(rig.take(second))) == (["b"], [*ready_before, "a", "c"])
    assert rig.store.poll(rig.epoch).due_s == float("inf"), "a job that runs does not expire"


@pytest.mark.parametrize("places", [[0], [2], [3], [2, 0]], ids=str)
def test_a_named_job_leaves_the_rest_of_its_batch_in_order(rig, places):
    first, second = rig.node(), rig.node("n2")
    rig.store.push(NewJobs([pack(1, 4)]))
    rig.push("later")
    chosen = [counting_id(1, place) for place in places]
    receipt = rig.store.assign(rig.epoch, Plan(by_rank(second), named=named(first, chosen)), first)
    assert [(one.id, one.body[:5]) for one in receipt.taken] == [(counting_id(1, at), b"<1:%d>" % at) for at in places]
    rig.assign(second, 9)  # Redis leaves a range that was just split to the next plan
    assert ids(rig.take(second)) == [*(counting_id(1, at) for at in range(4) if at not in places), "later"]
    assert rig.counts().ready == 0


def test_only_a_job_that_is_ready_in_that_queue_can_be_named(rig):
    session = rig.node()
    rig.push("isolated")
    rig.lose("isolated", 2)
    rig.push("running", "cancelled")
    rig.run_one(session)
    rig.store.cancel("cancelled")
    rig.store.push([job("delayed", delay_s=99.0), job("expired", expires_s=1.0), job("other", "r"), *limited("keyed")])
    rig.clock.advance(2)
    job_ids = ["isolated", "running", "cancelled", "delayed", "expired", "other", "keyed", "unknown"]
    assert rig.store.assign(rig.epoch, Plan(named=named(session, job_ids))).assigned == {}


@pytest.mark.parametrize("obstacle", ["paused", "draining", "ended"])
def test_a_named_job_passes_no_obstacle(rig, obstacle):
    session = rig.node()
    rig.push("a")
    {
        "paused": lambda: rig.store.set_paused("q", paused=True),
        "draining": lambda: rig.store.set_draining("n1", draining=True),
        "ended": lambda: rig.end(session),
    }[obstacle]()
    rig.store.assign(rig.epoch, Plan(named=named(session, "a")))
    assert rig.state("a") is JobState.READY


def test_named_jobs_keep_to_the_capacity_and_the_plans_extra(rig):
    session = rig.node(capacity=1)
    rig.push(*"abcd")
    plan = Plan(by_rank(session), named=named(session, "dcb"), extra_capacity=((session, "q", 1),))
    assert ids(rig.store.assign(rig.epoch, plan, session).taken) == ["d", "c"]


@pytest.mark.slow
def test_named_jobs_keep_to_the_limit_of_bytes(rig):
    session, body = rig.node(capacity=99), bytes(1 << 19)
    job_ids = [f"j{number}" for number in range(TAKE_MAX_BYTES // len(body) + 2)]
    for job_id in job_ids:
        rig.store.push([replace(job(job_id), body=body)])
    assert ids(rig.store.assign(rig.epoch, Plan(named=named(session, job_ids)), session).taken) == job_ids[:-2]


@pytest.mark.parametrize("jobs", [0, 1])
@pytest.mark.parametrize(
    ("before", "wait", "waits"),
    [("END", "BEGIN", True), ("BEGIN", "KEEP", True), ("END", "KEEP", False), ("BEGIN", "END", False)],
)
def test_the_plan_alone_says_whether_the_leader_waits(rig, before, wait, waits, jobs):
    session = rig.node("n1", "q", "r")
    rig.push("a")
    rig.poll()
    rig.store.assign(rig.epoch, Plan(wait=LeaderWait[before]))
    receipt = rig.store.assign(rig.epoch, Plan(by_rank(session)[:jobs], wait=LeaderWait[wait]))
    assert receipt.idle == (wait == "BEGIN" and jobs == 1)
    assert rig.push("b", queue="r").notified == waits


def test_a_wait_that_began_with_an_assignment_hears_of_the_next_free_slot(rig):
    session, notified = rig.node(capacity=1), threading.Event()
    rig.push("a", "b")
    rig.poll()
    rig.store.assign(rig.epoch, Plan(wait=LeaderWait.END))
    receipt = rig.store.assign(rig.epoch, Plan(by_rank(session, 1), backlogged=frozenset("q")), session)
    assert (receipt.idle, receipt.still_waits) == (False, False)
    with closing(rig.store.listen("leader", notified.set)):
        rig.succeed(session, receipt.taken[0])
        assert notified.wait(WAIT_S)


def test_a_wait_that_begins_again_replaces_the_rules(rig):
    session = rig.node("n1", "q", "r")
    rig.push("a", "b", queue="r")
    with dispatches(rig, session):
        leave(rig, session)
        rig.store.assign(rig.epoch, Plan((Assignment(session, "r", "r", 1),), backlogged=frozenset("r")))
        rig.push("c")
    assert rig.state("c") is JobState.READY
