"""A job or workflow inherits nothing from an earlier one with its id."""

from __future__ import annotations

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard.core.errors import Conflict
from callboard.core.records import JobState


@callboard.job(name="reused.price")
def price(cents):
    return cents


@callboard.job(name="reused.pay")
def pay(cents):
    if cents > 1_000:
        raise callboard.PermanentError("too much")
    return f"paid {cents}"


@callboard.job(name="reused.add")
def add_price(cents):
    callboard.current_job().workflow.add("added", [price.bind(cents)])
    return cents


@callboard.job(name="reused.ask")
def ask():
    return callboard.current_job().receive("answer")


@pytest.fixture
def engine(rig):
    return Days(rig)


def push(engine, cents, first=price):
    return engine.queue.push(callboard.chain(first.bind(cents), pay.bind(cents=callboard.result())), id="pay")


@pytest.mark.ci
@pytest.mark.parametrize("leader_sees_the_end", [False, True])
def test_forgotten_workflow_runs_again_with_new_arguments(engine, leader_sees_the_end):
    push(engine, 5_000)
    engine.work()
    engine.rig.store.forget_failed(None)
    if leader_sees_the_end:
        engine.work()
    push(engine, 50)
    engine.work()
    assert engine.result("pay") == "paid 50"


def test_earlier_failed_job_refuses_the_push_and_stays(engine):
    push(engine, 5_000)
    engine.work()
    engine.rig.store.forget_failed(["pay"])
    with pytest.raises(Conflict, match="callboard failed forget pay~") as refusal:
        push(engine, 50)
    assert (engine.rig.state("pay"), engine.rig.state(refusal.value.job)) == (None, JobState.FAILED)


@pytest.mark.ci
def test_plan_of_a_pruned_workflow_is_not_used(engine):
    push(engine, 7)
    engine.work()
    engine.rig.clock.advance(30 * DAY_S)
    while engine.rig.store.prune(engine.rig.epoch, 100):
        pass
    push(engine, 50)
    engine.work()
    assert engine.result("pay") == "paid 50"


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("has_plan", [False, True])
def test_unread_purge_does_not_end_the_next_workflow(engine, has_plan):
    push(engine, 7)
    if has_plan:
        engine.lead()
    engine.rig.store.purge("q")
    push(engine, 50)
    engine.work()
    assert engine.result("pay") == "paid 50"


@pytest.mark.ci
@pytest.mark.commit("sealed")
def test_added_jobs_replace_those_of_the_earlier_workflow(engine):
    push(engine, 5_000, add_price)
    engine.work()
    engine.rig.store.forget_failed(None)
    engine.work(1)
    push(engine, 50, add_price)
    engine.work()
    assert (engine.result("pay"), engine.result("pay~added~0")) == ("paid 50", 50)


def test_event_for_a_purged_job_does_not_reach_the_next(engine):
    engine.queue.send(engine.queue.push(ask.bind(), id="ask"), "answer", "old")
    engine.rig.store.purge("q")
    engine.queue.push(ask.bind(), id="ask")
    engine.work()
    assert engine.queue.send("ask", "answer", "new")
    engine.work()
    assert engine.result("ask") == "new"
