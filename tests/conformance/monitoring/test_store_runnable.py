"""Autoscalers and `status` count the jobs that lack only a slot, whatever their states and wait lists."""

from __future__ import annotations

import pytest
from admissionkit import Leader, stop
from prefetchkit import Busy, patient, prefetched
from storekit import Rig, job

from callboard.actors.leader import waiter_counts
from callboard.core.limits.start_permits import report_started
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.monitoring import runnable, waits
from callboard.core.monitoring.demand import demand
from callboard.core.monitoring.due_work import read_due_work
from callboard.core.records import KeyLimit, PoolReport, QueueShare
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

CUSTOMERS = [f"customer:{number}" for number in range(30)]


def push(rig: Rig, specs, each=3, **options):
    rig.clock.advance(0.01)
    now_ms = rig.store.store_now_ms()
    rig.store.push(
        [
            job(f"{now_ms}-{number}", spec.queue, gate=pack_key_spec(spec), **options)
            for number, spec in enumerate(specs * each)
        ]
    )


def scale(rig: Rig, *queues):
    return demand(rig.store, queues or ["q"], lambda: True)


def waits_in(rig: Rig):
    return waits.all_waits(rig.store, rig.store.counts(), rig.store.store_now_ms())["q"]


def busy_node(rig: Rig):
    """Start a node whose only slot is taken."""
    session = rig.node()
    rig.store.report(session, [PoolReport("q", (QueueShare("q"),), 1, 1)])
    rig.push("running")
    rig.begin(session, rig.get(session, 1)[0])
    return session


@pytest.mark.parametrize(
    ("specs", "could_run"),
    [
        pytest.param([KeySpec("q", (name,)) for name in CUSTOMERS], 30, id="keys"),
        pytest.param([KeySpec("q", serial=name) for name in CUSTOMERS], 30, id="serial keys"),
        pytest.param([KeySpec("q", (), Tenant(name)) for name in CUSTOMERS], 90, id="tenants"),
        pytest.param([KeySpec("q", ("six",), Tenant(name)) for name in CUSTOMERS], 6, id="tenants under a key"),
        pytest.param([KeySpec("q", (name, "six")) for name in CUSTOMERS], 6, id="two keys"),
        pytest.param([KeySpec("q", ("six",), costs=(("six", 2),))] * 30, 3, id="costs"),
        pytest.param([KeySpec("q", ("six",), costs=(("six", 9),))] * 30, 1, id="a cost above the limit"),
        pytest.param([KeySpec("q", ("rate",))] * 30, 5, id="a rate"),
        pytest.param([KeySpec("q", ("shut",))] * 30, 0, id="a limit of 0"),
        pytest.param([KeySpec("q", ("stopped",))] * 30, 0, id="a stop"),
        pytest.param([KeySpec("q", (f"two:{name}",)) for name in CUSTOMERS], 60, id="a key prefix"),
    ],
)
def test_each_key_counts_with_the_smaller_of_its_due_jobs_and_its_limit(rig: Rig, specs, could_run):
    for key, limit in {"six": KeyLimit(6), "rate": KeyLimit(None, 5, 3_600.0), "shut": KeyLimit(0)}.items():
        set_key_limit(rig.store, key, limit)
    set_key_limit(rig.store, "two:*", KeyLimit(2))
    stop(rig, "stopped")
    busy_node(rig)
    push(rig, specs)
    push(rig, [KeySpec("q", ("later",))], delay_s=600.0)
    leader = Leader(rig)
    for _ in range(4):  # before the leader has seen them, and while it admits and withdraws them
        found = waits_in(rig)
        assert (scale(rig), found.slot.jobs, found.limit.jobs) == (1 + could_run, could_run, 90 - could_run)
        assert (found.slot.since_ms is not None) == (could_run > 0)
        leader.settle()
        rig.clock.advance(1.0)


def test_beside_idle_slots_or_in_a_paused_queue_no_job_waits_for_a_slot(rig: Rig):
    session = busy_node(rig)
    push(rig, [KeySpec("q", ("api",))])
    rig.store.set_paused("q", paused=True)
    assert (scale(rig), waits_in(rig).slot.jobs) == (1, 0)
    rig.store.set_paused("q", paused=False)
    rig.store.report(session, [PoolReport("q", (QueueShare("q"),), 4, 4)])
    assert (scale(rig), waits_in(rig).slot.jobs) == (2, 0)


def test_queues_that_share_a_key_count_its_room_once(rig: Rig):
    set_key_limit(rig.store, "api", KeyLimit(2))
    push(rig, [KeySpec("q", ("api",)), KeySpec("other", ("api",))])
    assert (scale(rig, "q"), scale(rig, "other"), scale(rig, "q", "other")) == (2, 2, 2)


def test_beyond_the_bounds_a_head_stands_for_its_list_and_no_queue_hides_another(rig: Rig, monkeypatch):
    monkeypatch.setattr(runnable, "LISTS_MAX", 4)
    monkeypatch.setattr(runnable, "_JOBS_MAX", 8)
    busy_node(rig)
    push(rig, [*(KeySpec("q", (), Tenant(name)) for name in CUSTOMERS), KeySpec("z", (), Tenant("acme"))])
    slot = waits_in(rig).slot
    assert (slot.jobs, slot.at_least, scale(rig, "z")) == (9, True, 3)


def test_the_leader_counts_a_backlog_that_is_too_long_for_readers(rig: Rig, monkeypatch):
    for module in (waits, waiter_counts):
        monkeypatch.setattr(module, "WAITING_MAX", 20)
    busy_node(rig)
    push(rig, [KeySpec("q", (), Tenant(name)) for name in CUSTOMERS])
    assert (scale(rig), waits_in(rig).slot.at_least) == (1 + 20, True)
    Leader(rig).settle()
    monkeypatch.delattr(waits, "read_sample")
    assert (scale(rig), waits_in(rig).slot.jobs) == (91, 90)


@pytest.mark.parametrize("jobs", ["abcdef", "abcdefghij"])
def test_jobs_that_wait_on_a_node_for_their_key_are_no_demand(rig: Rig, jobs):
    busy = Busy(rig, patient(*jobs))
    rig.store.push([job("elsewhere", "other")])
    assert prefetched(rig) == "ef"
    assert (scale(rig), scale(rig, "other"), demand(rig.store, None, lambda: True)) == (2, 1, 3)
    busy.hand_over("ce")
    busy.complete("c")
    assert scale(rig) == 2


@pytest.mark.parametrize("is_long", [False, True], ids=["short backlog", "long backlog"])
@pytest.mark.parametrize(("per_s", "after_s", "is_due"), [(10, 0, True), (60, 45, False), (60, 55, True)])
def test_a_burst_waits_for_a_rate_that_has_room_within_ten_seconds(
    rig: Rig, monkeypatch, is_long, per_s, after_s, is_due
):
    if is_long:
        for module in (waits, waiter_counts):
            monkeypatch.setattr(module, "WAITING_MAX", 2)
    session = rig.node()
    rig.store.report(session, [PoolReport("q", (QueueShare("q"),), 4, 4)])
    set_key_limit(rig.store, "api", KeyLimit(None, 1, per_s))
    push(rig, [KeySpec("q", ("api",))])
    leader = Leader(rig)
    (first,) = rig.run(session, leader.settle())
    report_started(rig.store, {first.held: 0})
    rig.succeed(session, first)
    leader.settle()
    (own,) = rig.store.sessions()
    rig.clock.advance(after_s)
    assert read_due_work(rig.store, own, 0).queues == ({"q"} if is_due else set())
    stop(rig, "api")
    assert not read_due_work(rig.store, own, 0).queues
