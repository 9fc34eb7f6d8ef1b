"""A leader assigns by its dispatch rules, and a node's start marks share the write of its ends."""

from __future__ import annotations

import pytest
from storekit import Rig, held, ids

from callboard.core.errors import StaleEpoch
from callboard.core.records import DirectDispatch, JobState, Outcome, OutcomeKind, Plan


def by_rules(*sessions, most=2, jobs=100):
    return Plan(dispatch_rules=tuple(DirectDispatch(session, "q", "q", most) for session in sessions), by_rules=jobs)


@pytest.mark.commit("mariadb")
def test_rules_fill_the_least_loaded_pools_and_the_leader_waits_again(rig: Rig):
    busy, idle = rig.node("n1"), rig.node("n2")
    rig.push("long", "a")
    rig.run_one(busy)
    receipt = rig.store.assign(rig.epoch, by_rules(busy, idle), idle)
    assert (receipt.assigned, ids(receipt.taken), receipt.idle) == ({idle: 1}, ["a"], True)
    assert rig.push("b", "c", "d").notified
    receipt = rig.store.assign(rig.epoch, by_rules(busy, idle))
    assert (receipt.assigned, receipt.idle, rig.state("d")) == ({busy: 1, idle: 1}, False, JobState.READY)


def test_the_store_checks_rules_like_any_plan(rig: Rig):
    small, draining, ended = rig.node("n1", capacity=2), rig.node("n2"), rig.node("n3")
    rig.store.set_draining("n2", draining=True)
    rig.end(ended)
    rig.push(*"abcd")
    plan = by_rules(ended, draining, small, most=9)
    with pytest.raises(StaleEpoch):
        rig.store.assign(rig.depose(), plan)
    rig.store.set_paused("q", paused=True)
    assert not rig.store.assign(rig.epoch, plan).assigned
    rig.store.set_paused("q", paused=False)
    assert rig.store.assign(rig.epoch, plan._replace(by_rules=1)).assigned == {small: 1}
    assert rig.store.assign(rig.epoch, plan).assigned == {small: 1}


@pytest.mark.commit("postgresql")
@pytest.mark.parametrize("kind", [OutcomeKind.COMPLETED, OutcomeKind.FAILED])
def test_a_finish_marks_other_jobs_and_says_whether_anybody_waited(rig: Rig, kind):
    session = rig.node()
    rig.push("ends", "starts", "stale")
    ends, starts, stale = rig.get(session, 3)
    rig.succeed(session, stale, OutcomeKind.HANDED_BACK)
    receipt = rig.store.finish(session, [Outcome(held(ends), kind)], [held(starts), held(stale)])
    assert (receipt.applied, receipt.unmarked, receipt.awaited) == (1, (held(stale),), False)
    assert [rig.record(name).started_ms is not None for name in ("starts", "stale")] == [True, False]
    rig.store.await_end("starts")
    assert rig.finish(session, starts, kind).awaited is True
