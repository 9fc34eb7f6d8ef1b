"""A job is sent to a node shortly before its rate has room, and may start only then."""

from __future__ import annotations

import pytest
from admissionkit import Leader, limited, stop
from storekit import Rig, pools

from callboard.core.limits.start_permits import report_started, take_permits
from callboard.core.limits.stored_admission import report_throttle, set_key_limit
from callboard.core.records import JobState, KeyLimit, NodeInfo

pytestmark = pytest.mark.store_agnostic


class UsedRate:
    """A rate of two in ten seconds. Its jobs started at 0 s and 5 s, and the first counts until `free_ms`."""

    def __init__(self, rig: Rig, **options) -> None:
        self.rig, self.leader = rig, Leader(rig)
        self.session = rig.store.open_session(NodeInfo("n1", "n1"), 5.0, pools("q", capacity=10))
        set_key_limit(rig.store, "k", KeyLimit(None, rate=2, per_s=10))
        self.free_ms = rig.store.store_now_ms() // 100 * 100 + 10_100
        self._run("a")
        rig.clock.advance(5)
        self._run("b")
        rig.store.push(limited("c", "d", **options))
        assert self.leader.settle() == 0

    def _run(self, job_id: str) -> None:
        self.rig.store.push(limited(job_id))
        (run,) = self.rig.get(self.session, self.leader.settle())
        report_started(self.rig.store, {run.held: 0})
        self.leader.settle()

    def admitted_at(self, before_ms: int) -> int:
        self.rig.clock.advance((self.free_ms - before_ms - self.rig.store.store_now_ms()) / 1000)
        return self.leader.settle()


@pytest.mark.parametrize("options", [{}, {"at_most_once": True}], ids=["plain", "at_most_once"])
def test_a_job_is_admitted_early_and_its_node_learns_how_long_it_must_wait(rig: Rig, options: dict):
    rate = UsedRate(rig, **options)
    assert rate.admitted_at(1_000) == 0
    assert rate.admitted_at(150) == 1
    run = rig.get_one(rate.session)
    permits = take_permits(rig.store, [run], clock=lambda: 7.0)
    assert permits.counted
    assert permits.not_before_s == [(run.token, pytest.approx(7.15))]
    rate.leader = Leader(rig)
    assert rate.admitted_at(-100) == 0, "it counts under a new leader too"


def test_the_leader_wakes_before_the_rate_has_room(rig: Rig):
    rate = UsedRate(rig)
    rate.admitted_at(1_000)
    assert rate.leader.admission_control._admission.next_ms(rig.store.store_now_ms()) == rate.free_ms - 150


def test_a_job_does_not_await_its_rate_with_a_key_that_others_wait_for(rig: Rig):
    set_key_limit(rig.store, "other", KeyLimit(1))
    rate = UsedRate(rig, keys=("k", "other"))
    rig.store.push(limited("x", "y", keys=("other",)))
    (holder,) = rig.run(rate.session, rate.leader.settle())
    rig.succeed(rate.session, holder)
    assert rate.admitted_at(150) == 1
    assert (rig.state("c"), rig.state("y")) == (JobState.WAITING, JobState.READY)


@pytest.mark.parametrize("options", [{}, {"at_most_once": True}], ids=["plain", "at_most_once"])
@pytest.mark.parametrize("cause", ["stopped", "throttled"])
def test_a_job_that_awaits_its_rate_loses_its_permit_with_its_key(rig: Rig, cause: str, options: dict):
    rate = UsedRate(rig, **options)
    rate.admitted_at(150)
    run = rig.get_one(rate.session)
    assert take_permits(rig.store, [run]).counted
    if cause == "stopped":
        stop(rig)
    else:
        report_throttle(rig.store, "b", 30.0)
        rate.leader.settle()
    assert take_permits(rig.store, [run]).refused
