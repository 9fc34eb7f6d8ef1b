"""A plan with changes: one operation admits jobs and assigns them."""

from __future__ import annotations

import pytest
from admissionkit import limited
from dispatchkit import dispatches, leave

from callboard.core.errors import StaleEpoch
from callboard.core.kv.values import Change, Put
from callboard.core.limits.stored_admission import admission_changes
from callboard.core.limits.wait_lists import KEY
from callboard.core.records import ADMITTED, AdmissionStep, Assignment, Plan
from callboard.core.records import JobState as S


def admitting(rig, session, jobs=20) -> Plan:
    """Plan to admit all jobs of the key, and to assign up to `jobs`."""
    steps = [AdmissionStep(row, ADMITTED) for row in rig.store.first_waiters(KEY + "k", 20)]
    return Plan((Assignment(session, "q", "q", jobs),) if jobs else (),
                changes=admission_changes(rig.store.read_admission(rig.epoch).version, [], steps, {}))


@pytest.mark.parametrize("count", [1, 12])
def test_admitted_jobs_run_in_order_up_to_the_capacity(rig, count):
    session, ids = rig.node(), [f"j{n}" for n in range(count)]
    rig.store.push(limited(*ids))
    receipt = rig.store.assign(rig.epoch, admitting(rig, session), session)
    assert [job.id for job in receipt.taken] == ids[:10]
    assert receipt.written.ready == len(rig.store.holders(ids)) == count
    assert rig.store.survey(rig.epoch, 100).ready.get("q", 0) == len(ids[10:])
    assert rig.store.sessions()[0].held == len(ids[:10])
    assert not rig.finish(session, receipt.taken[0]).stale


def test_an_admitted_job_overtakes_no_ready_one(rig):
    session = rig.node()
    rig.push("plain")
    rig.store.push(limited("a", "b"))
    assert rig.store.assign(rig.epoch, admitting(rig, session, 2)).assigned == {session: 2}
    assert [job.id for job in rig.take(session)] == ["plain", "a"]


def test_a_repeated_round_admits_nothing(rig):
    session = rig.node()
    rig.store.push(limited("a"))
    plan = admitting(rig, session)
    rig.store.assign(rig.epoch, plan, session)
    again = rig.store.assign(rig.epoch, plan, session)
    assert (again.assigned, any(again.written.done)) == ({}, False)


def test_a_deposed_leader_neither_admits_nor_assigns(rig):
    rig.store.push(limited("a"))
    plan = admitting(rig, rig.node())
    with pytest.raises(StaleEpoch):
        rig.store.assign(rig.depose(), plan)
    assert (rig.state("a"), rig.store.holders(["a"])) == (S.WAITING, ())


@pytest.mark.parametrize("obstacle", ["expired", "paused", "ended", "cancelled", "unplanned"])
def test_a_round_checks_what_any_assignment_does(rig, obstacle):
    session = rig.node()
    rig.store.push(limited("a", expires_s=5))
    plan = admitting(rig, session, int(obstacle != "unplanned"))
    {"expired": lambda: rig.clock.advance(6), "paused": lambda: rig.store.set_paused("q", paused=True),
     "ended": lambda: rig.end(session), "cancelled": lambda: rig.store.cancel("a"), "unplanned": list}[obstacle]()
    receipt = rig.store.assign(rig.epoch, plan, session)
    assert (receipt.assigned, receipt.written.done[-1]) == ({}, True)
    assert rig.state("a") in {S.READY, S.CANCELLED}


def test_changes_need_not_move_jobs(rig):
    assert rig.store.assign(rig.epoch, Plan(changes=(Change([Put("x", "a", b"")]),))).written.done == (True,)


def test_the_leader_still_waits_after_a_round(rig):
    session = rig.node()
    rig.store.push(limited("a"))
    with dispatches(rig, session):
        leave(rig, session, most=1)
        rig.store.assign(rig.epoch, admitting(rig, session), session)
        assert rig.push("plain").notified
