"""A plan with changes: one operation admits jobs and assigns them."""

from __future__ import annotations

import threading
from contextlib import closing

import pytest
from admissionkit import Leader, limited
from dispatchkit import dispatches, leave
from leaderwrites import apply_admission
from storekit import WAIT_S, claim

from callboard.core.durable.inbox import READER
from callboard.core.errors import StaleEpoch
from callboard.core.kv.values import Change, Put, Waiters
from callboard.core.limits.deferred_acks import DEFER_MS, UNREAD_MAX, may_defer
from callboard.core.limits.stored_admission import (
    admission_changes,
    first_waiters,
    heads_in,
    read_admission,
    read_holders,
)
from callboard.core.records import ADMITTED, AdmissionStep, Assignment, LeaderWait, Plan
from callboard.core.records import JobState as S
from callboard.core.storage.key_lists import KEY
from callboard.core.workflows.stored_plans import read_feed


def admitting(rig, session, jobs=20) -> Plan:
    """Plan to admit all jobs of the key, and to assign up to `jobs`."""
    steps = [AdmissionStep(row, ADMITTED) for row in first_waiters(rig.store, KEY + "k", 20)]
    return Plan(
        (Assignment(session, "q", "q", jobs),) if jobs else (),
        changes=admission_changes(read_admission(rig.store, rig.epoch).version, [], steps, {}),
        wait=LeaderWait.KEEP,
    )


@pytest.mark.parametrize("count", [1, 12])
def test_admitted_jobs_run_in_order_up_to_the_capacity(rig, count):
    session, ids = rig.node(), [f"j{n}" for n in range(count)]
    rig.store.push(limited(*ids))
    receipt = rig.store.assign(rig.epoch, admitting(rig, session), session)
    assert [job.id for job in receipt.taken] == ids[:10]
    assert receipt.written.ready == len(read_holders(rig.store, ids)) == count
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


def test_a_round_that_acknowledges_a_change_applies_once_without_writing_the_guard(rig):
    store = rig.store
    apply_admission(store, rig.epoch, read_admission(store, rig.epoch).version, [], [], {})
    version = read_admission(store, rig.epoch).version
    store.push(limited("a"))
    (row,), acks = first_waiters(store, KEY + "k", 1), [one.n for one in read_feed(store, rig.epoch, 9).feed]
    admit = rig.epoch, version, acks, [AdmissionStep(row, ADMITTED)], {}
    assert apply_admission(store, *admit) == ({"a"}, 1, version)
    assert read_admission(store, rig.epoch).version == version
    store.push(limited("b"))
    acks = [one.n for one in read_feed(store, rig.epoch, 9).feed]
    back = AdmissionStep(row._replace(list_name=ADMITTED), row.list_name, row.position)
    assert apply_admission(store, rig.epoch, version, acks, [back], {}).moved == {"a"}
    assert apply_admission(store, *admit) == (frozenset(), 0, None), "a late copy, though the job is where it was"


def test_a_deposed_leader_neither_admits_nor_assigns(rig):
    rig.store.push(limited("a"))
    plan = admitting(rig, rig.node())
    with pytest.raises(StaleEpoch):
        rig.store.assign(rig.depose(), plan)
    assert (rig.state("a"), read_holders(rig.store, ["a"])) == (S.WAITING, ())


@pytest.mark.parametrize("obstacle", ["expired", "paused", "ended", "cancelled", "unplanned"])
def test_a_round_checks_what_any_assignment_does(rig, obstacle):
    session = rig.node()
    rig.store.push(limited("a", expires_s=5))
    plan = admitting(rig, session, int(obstacle != "unplanned"))
    {
        "expired": lambda: rig.clock.advance(6),
        "paused": lambda: rig.store.set_paused("q", paused=True),
        "ended": lambda: rig.end(session),
        "cancelled": lambda: rig.store.cancel("a"),
        "unplanned": list,
    }[obstacle]()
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


def test_the_heads_of_wait_lists_come_with_the_feed(rig):
    rig.store.push(limited("a", "b", "c"))
    rig.store.push(limited("d", keys=("x/y z",)))
    named, joined, empty = rig.store.read_entries([Waiters(KEY + "k", 2), Waiters("", 2), Waiters(KEY, 2)]).entries
    assert heads_in([named, empty]) == {KEY + "k": first_waiters(rig.store, KEY + "k", 2)}
    if joined or rig.place.name in {"memory", "postgresql", "redis"}:
        assert heads_in([joined]) == {KEY + "x/y z": first_waiters(rig.store, KEY + "x/y z", 2)}


def test_a_damaged_feed_item_names_no_wait_list(rig):
    rig.store.apply_changes([Change(feed_items=[("~", S.WAITING, b"1 1 /\xff\0")])])
    assert rig.store.read_entries([Waiters("", 2)]).entries == ((),)


@pytest.mark.parametrize("ids", ["a", "ab"])
def test_an_end_is_deferred_only_if_no_job_waits_for_its_key(rig, ids):
    session, leader = rig.node(), Leader(rig)
    leader.settle()
    rig.store.push(limited(*ids))
    leader.settle()
    assert leader.admission_control.needs_completions() is (ids == "ab")
    rig.finish(session, rig.run_one(session))
    found = read_feed(rig.store, rig.epoch, 10)
    assert may_defer(found, ())
    assert leader.admission_control.can_wait(found.feed, found.now_ms, found.now_ms + DEFER_MS) is (ids == "a")
    rig.store.push(limited("c"))
    assert not may_defer(read_feed(rig.store, rig.epoch, 10), ())


@pytest.mark.parametrize("rig", ["memory"], indirect=True)
@pytest.mark.parametrize("ids", [[f"{READER}a"], [f"j{n}" for n in range(UNREAD_MAX + 1)]], ids=["reader", "many"])
def test_completions_are_read_at_once_for_an_inbox_and_among_many_jobs(rig, ids):
    leader = Leader(rig)
    assert leader.admission_control.needs_completions(), "a new leader knows nothing"
    rig.node(capacity=200)
    leader.settle()
    assert not leader.admission_control.needs_completions()
    rig.store.push([one for job_id in ids for one in limited(job_id, keys=(f"of-{job_id}",))])
    assert leader.settle() == len(ids)
    assert leader.admission_control.needs_completions()


@pytest.mark.commit("postgresql")
def test_a_former_leader_notifies_its_successor_of_the_feed(rig):
    former, successor, notified = rig.store, rig.another(), threading.Event()
    former.begin_term(claim())
    with closing(former.listen("flows", list)), closing(successor.listen("flows", notified.set)):
        successor.begin_term(claim(2, "boot-2"))
        former.apply_changes([Change(feed_items=[("~a", S.COMPLETED, None)])])
        assert notified.wait(WAIT_S)
