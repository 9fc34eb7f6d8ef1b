"""Limits from the leader's decision to the start on a node: rates, Throttled, pauses, several keys, tenants."""

from __future__ import annotations

import pytest
from admissionkit import Leader, limited, line_of
from storekit import Rig, job

from callboard.core.kv.values import Change
from callboard.core.limits.start_permits import report_started, return_permit, take_permits
from callboard.core.limits.stored_admission import STARTED, report_throttle, set_key_limit
from callboard.core.records import JobState, KeyLimit, OutcomeKind
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.key_lists import KEY
from callboard.core.storage.permits import AGAIN_S

pytestmark = pytest.mark.store_agnostic

S = JobState


def rated(rig: Rig, *job_ids: str, rate: int = 1, **options: object) -> Leader:
    set_key_limit(rig.store, "k", KeyLimit(None, rate, 10.0))
    rig.store.push(limited(*job_ids, **options))
    leader = Leader(rig)
    assert leader.settle() == rate
    return leader


def test_node_learns_which_jobs_were_admitted(rig: Rig):
    rig.store.push([*limited("a"), job("plain")])
    Leader(rig).settle()
    taken = rig.get(rig.node(), 2)
    assert {one.id: one.limited for one in taken} == {"a": True, "plain": False}
    assert len(take_permits(rig.store, taken).free) == 2, "no key has a rate"


def test_a_rate_counts_from_the_start_also_for_the_next_leader(rig: Rig):
    leader = rated(rig, "a", "b")
    rig.clock.advance(30)
    assert leader.settle() == Leader(rig).settle() == 0, "it waits for a slot, and may start at any time"
    found = rig.get_one(rig.node())
    assert take_permits(rig.store, [found]).counted
    report_started(rig.store, {found.held: 0})
    assert Leader(rig).settle() == 0
    rig.clock.advance(9)
    assert Leader(rig).settle() == 0
    rig.clock.advance(2)
    assert Leader(rig).settle() == 1, "though the first one still runs"


@pytest.mark.parametrize(("has_time", "left_s"), [(True, 5), (False, 10)], ids=["with its time", "without it"])
def test_a_late_report_of_a_start_does_not_lengthen_the_period(rig: Rig, has_time, left_s):
    leader = rated(rig, "a", "b")
    found = rig.get_one(rig.node())
    take_permits(rig.store, [found])
    rig.clock.advance(2)
    if has_time:
        report_started(rig.store, {found.held: 2})
    else:
        rig.store.apply_changes([Change(feed_items=[(LIMITED + "a", STARTED, None)])])
    rig.clock.advance(3)
    assert leader.settle() == 0
    rig.clock.advance(left_s - 0.2)  # a job goes to its node that long before its rate has room
    assert leader.settle() == 0
    rig.clock.advance(0.2)
    assert leader.settle() == 1


def test_rerun_after_a_loss_counts_as_a_new_start(rig: Rig):
    leader = rated(rig, "a", "b")
    first = rig.run_one(lost := rig.node())
    take_permits(rig.store, [first])
    rig.end(lost)
    again = rig.get_one(session := rig.node("n2"))
    assert take_permits(rig.store, [again]).refused == [again.token]
    rig.succeed(session, again, OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    assert leader.settle() == 0
    rig.clock.advance(11)
    assert leader.settle() == 1
    report_started(rig.store, {first.held: 0})
    rig.clock.advance(11)
    assert leader.settle() == 0, "late word of the first run says nothing of the next"
    again = rig.get_one(session)
    assert (again.id, again.attempt) == ("a", 1), "it goes before the others"
    assert take_permits(rig.store, [again]).counted


def test_unstarted_job_keeps_its_start_permit(rig: Rig):
    rated(rig, "a")
    first = rig.get_one(session := rig.node())
    ((_, version),) = take_permits(rig.store, [first]).counted
    return_permit(rig.store, "a", version)
    rig.succeed(session, first, OutcomeKind.HANDED_BACK)
    again = rig.get_one(session)
    assert take_permits(rig.store, [again]).counted
    return_permit(rig.store, "a", version)
    assert take_permits(rig.store, [again]).refused, "a late copy gives no second one"


def test_at_most_once_job_is_never_deferred(rig: Rig):
    """That would fail it."""
    leader = rated(rig, "a", at_most_once=True)
    found = rig.get_one(rig.node())
    report_throttle(rig.store, "a", 30.0)
    leader.settle()
    assert take_permits(rig.store, [found]).counted


def test_throttle_holds_back_admitted_jobs(rig: Rig):
    leader = rated(rig, *"abcde", rate=4)
    first, given = rig.get(session := rig.node(), 2)
    take_permits(rig.store, [first])
    report_throttle(rig.store, "a", 3.0)
    rig.succeed(session, first, OutcomeKind.SNOOZED, delay_s=3.0)
    leader.settle()
    assert [line_of(rig, one) for one in "cd"] == [f"{KEY}k"] * 2
    assert take_permits(rig.store, [given]).refused
    rig.clock.advance(4)
    assert leader.settle() == 2, "those that were taken back have not counted"
    assert [rig.state(one) for one in "acd"] == [S.READY, S.READY, S.WAITING]


def test_a_short_pause_gives_the_key_to_who_waits(rig: Rig):
    leader = Leader(rig)
    rig.store.push(limited("a", "b"))
    leader.settle()
    rig.succeed(session := rig.node(), rig.run_one(session), OutcomeKind.SNOOZED, delay_s=1.0)
    leader.settle()
    assert (rig.state("a"), rig.state("b")) == (S.WAITING, S.READY)


def test_keys_are_kept_for_a_job_with_several_until_it_is_cancelled(rig: Rig):
    leader, session = Leader(rig), rig.node()
    for job_id, keys in (("l1", ("l",)), ("both", ("k", "l")), ("k1", ("k",)), ("l2", ("l",))):
        rig.clock.advance(0.01)
        rig.store.push(limited(job_id, keys=keys))
        leader.settle()
    rig.succeed(session, rig.run_one(session))
    leader.settle()
    assert [rig.state(one) for one in ("k1", "both", "l2")] == [S.READY, S.WAITING, S.WAITING]
    rig.store.cancel("both")
    leader.settle()
    assert rig.state("l2") is S.READY


def test_tenants_take_turns_under_a_key(rig: Rig):
    leader, session, ran = Leader(rig), rig.node(), []
    for name in ("big", "small"):
        rig.clock.advance(0.01)
        rig.store.push(limited(*[f"{name}{number}" for number in range(8)], tenant=name))
        leader.settle()
    for _ in range(5):
        rig.succeed(session, found := rig.run_one(session))
        ran.append(found.id[:-1])
        leader.settle()
    assert ran.count("small") == 2


def test_one_tenants_jobs_are_purged_wherever_they_wait(rig: Rig):
    leader, session = Leader(rig), rig.node()
    rig.store.push(
        [
            *limited("runs", "assigned", "ready", keys=(), tenant="acme"),
            *limited("k1", "k2", tenant="acme"),
            *limited("later", tenant="acme", delay_s=60.0),
        ]
    )
    leader.settle()
    rig.run_one(session)
    rig.assign(session)
    rig.store.push(
        [
            *limited("new", tenant="acme"),
            *limited("other", tenant="acme2"),
            *limited("nobody's"),
            job("plain"),
            job("elsewhere", "r", gate=limited("x", tenant="acme")[0].key_spec),
        ]
    )
    reported = []
    assert rig.store.purge("q", reported.append, tenant="acme") == sum(reported) == 6
    assert rig.state("runs") is S.RUNNING
    assert all(rig.store.job(one) for one in ("other", "nobody's", "plain", "elsewhere"))
    assert rig.store.purge("q", tenant="acme") == 0
    leader.settle()
    assert [rig.state(one) for one in ("other", "nobody's")].count(S.READY) == 1, "the key is free"


@pytest.mark.ci
def test_a_tenant_is_purged_from_among_many(rig: Rig):
    for tenant in ("acme", "other"):
        rig.store.push(limited(*[f"{tenant}{number}" for number in range(1_200)], tenant=tenant))
    assert rig.store.purge("q", tenant="acme") == 1_200
    assert rig.store.purge("q") == 1_200
