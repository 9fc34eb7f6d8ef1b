"""A job that has not started keeps its place in the queue, and keeps nothing from a job that could start."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

import pytest
from admissionkit import stop
from slotkit import Cluster

from callboard.core.leader import unroutable
from callboard.core.limits.holder_checks import CHECK_MS, DEPLOY_MAX_MS, REROUTE_MAX_MS
from callboard.core.limits.start_permits import take_permits
from callboard.core.limits.stored_admission import read_key_limits, set_key_limit
from callboard.core.limits.wait_reason import WaitingJob, describe_wait
from callboard.core.monitoring.demand import demand
from callboard.core.monitoring.waits import read_waits
from callboard.core.records import JobState, KeyLimit, OutcomeKind, QueueLimits
from callboard.core.storage.permits import AGAIN_S

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


# Tenants


def test_the_next_free_slot_goes_to_the_tenant_served_least(rig: Rig):
    cluster = Cluster(rig, q=3)
    cluster.push("noisy", 20, tenant="noisy")
    assert (len(cluster.running), cluster.ready()) == (3, [])
    cluster.push("quiet", tenant="quiet")
    assert cluster.run(2) == "qn"


def test_tenants_get_the_capacity_that_pools_prefetch_and_share_it_equally(rig: Rig):
    cluster = Cluster(rig, q=0)
    cluster.push("a", 50, tenant="a")
    cluster.push("b", 50, tenant="b")
    cluster.scale(q=2, prefetch=38)
    cluster.wait()
    assert Counter(job_id[0] for job_id in cluster.running) == {"a": 20, "b": 20}
    assert cluster.started.index("b2") < cluster.started.index("a8"), "the first of them take turns"


def test_new_slots_are_filled_although_no_job_ends(rig: Rig):
    cluster = Cluster(rig, q=1)
    cluster.push("a", 9, tenant="a")
    cluster.scale(q=5)
    rig.clock.advance(cluster.admission_control.next_s)
    assert cluster.admission_control.next_s < 1
    cluster.round()
    assert len(cluster.running) == 5


@pytest.mark.parametrize("key", [None, "api"])
def test_a_tenants_jobs_keep_their_order_through_a_brief_pause(rig: Rig, key):
    """The leader learns of the pause late, so it admits some jobs meanwhile."""
    cluster = Cluster(rig, q=6)
    set_key_limit(rig.store, "api", KeyLimit(running=8))
    cluster.push("first", tenant="acme")
    cluster.end("first0")
    rig.clock.advance(2)
    rig.store.set_paused("q", paused=True)
    for name in "abcdefghi":
        rig.clock.advance(0.2 if name < "f" else 0)
        cluster.push(name, tenant="acme", key=key)
    rig.store.set_paused("q", paused=False)
    cluster.round()
    cluster.wait(4)
    cluster.run(3, slowly=True)
    assert "".join(job_id[0] for job_id in cluster.started[1:]) == "abcdefghi"


def test_jobs_on_a_stopping_node_take_no_slots_of_another(rig: Rig):
    cluster = Cluster(rig, q=6)
    cluster.push("import", 6, tenant="acme")
    cluster.scale(q=0)
    cluster.session = rig.node("n2")
    cluster.scale(q=1)
    cluster.push("mail", tenant="globex")
    assert "mail0" in cluster.running


@pytest.mark.parametrize("shared", [{"tenant": "acme"}, {"key": "api"}], ids="".join)
def test_jobs_that_no_node_defines_hold_up_no_others(rig: Rig, shared):
    cluster = Cluster(rig, q=1)
    set_key_limit(rig.store, "api", KeyLimit(running=2))
    cluster.push("unknown", 4, **shared)
    cluster.push("mail", **shared)
    for number in range(4):
        cluster.end(f"unknown{number}", kind=OutcomeKind.NOT_KNOWN)
    assert list(cluster.running) == ["mail0"]


def test_an_unroutable_job_keeps_a_lock_for_the_time_of_a_deploy(rig: Rig):
    cluster = Cluster(rig, q=2)
    cluster.push("new", 2, key="account")
    cluster.push("mail", key="account")
    cluster.end("new0", kind=OutcomeKind.NOT_KNOWN)
    rig.clock.advance(DEPLOY_MAX_MS / 1000 - 5)
    cluster.wait()
    assert not cluster.running
    rig.clock.advance(5)
    cluster.wait()
    cluster.end("new1", kind=OutcomeKind.NOT_KNOWN)
    assert list(cluster.running) == ["mail0"]


def test_an_unroutable_job_gets_its_key_back_before_it_starts(rig: Rig):
    cluster = Cluster(rig, q=2)
    cluster.push("new", key="api")
    cluster.push("mail", 2, key="api")
    rig.clock.advance(DEPLOY_MAX_MS / 1000)
    cluster.end("new0", kind=OutcomeKind.NOT_KNOWN)

    def reroute():
        decided, _ = unroutable.reroute(rig.store.unroutable_jobs(), rig.store.sessions(), (), max_batch=1)
        rig.store.assign(rig.epoch, decided)
        cluster.round()
        return bool(take_permits(rig.store, [cluster.running["new0"]]).free)

    cluster.admission_control.begin()
    assert not reroute(), "mail0 has the key"
    cluster.end("new0", kind=OutcomeKind.SNOOZED, delay_s=AGAIN_S)
    cluster.end("mail0")
    cluster.end("new0", kind=OutcomeKind.NOT_KNOWN)
    assert not cluster.running, "it keeps the key on its way to the node that defines it"
    assert reroute()
    cluster.end("new0", kind=OutcomeKind.NOT_KNOWN)
    cluster.wait(REROUTE_MAX_MS // CHECK_MS + 1)
    assert list(cluster.running) == ["mail1"]


@pytest.mark.parametrize("leader", ["the same", "a new one"])
def test_released_jobs_return_to_their_places_and_hold_up_no_other_tenant(rig: Rig, leader):
    cluster = Cluster(rig, q=1, prefetch=9)
    cluster.push("a", 12, tenant="a")
    cluster.scale(q=1)
    cluster.end(*list(cluster.running)[1:], kind=OutcomeKind.HANDED_BACK)
    if leader == "a new one":
        cluster.admission_control.begin()
    cluster.push("b", tenant="b")
    cluster.wait()
    assert cluster.ready() == []
    cluster.run(4)
    assert cluster.started[-4:] == ["b0", "a1", "a2", "a3"]


@pytest.mark.parametrize("aging_s", [None, 0.005])
def test_a_tenant_whose_job_is_behind_the_backlog_holds_up_no_other_tenant(rig: Rig, aging_s):
    rig.store.set_limits("q", QueueLimits(aging_s=aging_s))
    cluster = Cluster(rig, q=1)
    cluster.push("first", tenant="x")
    cluster.push("low", tenant="a", priority=-1)
    cluster.push("tenant", 2, tenant="b")
    cluster.push("plain", 3)
    assert cluster.run(6) == ("lptptp" if aging_s else "tptppl")


def test_tenants_share_the_slots_that_a_backlog_leaves_them(rig: Rig):
    cluster = Cluster(rig, q=0)
    cluster.push("a", 9, tenant="a")
    cluster.push("b", 9, tenant="b")
    cluster.push("plain", 9)
    cluster.scale(q=8)
    rig.clock.advance(1)
    cluster.round()
    assert Counter(job_id[0] for job_id in cluster.running) == {"a": 2, "b": 2, "p": 4}


def test_an_urgent_tenant_goes_before_a_whole_backlog(rig: Rig):
    cluster = Cluster(rig, q=1)
    cluster.push("plain", 4)
    cluster.push("urgent", 3, tenant="a", priority=1)
    assert cluster.run(5) == "uuupp"


def test_a_tenants_backlog_under_a_key_holds_up_no_other_tenant(rig: Rig):
    set_key_limit(rig.store, "api", KeyLimit(running=0))
    cluster = Cluster(rig, q=1)
    cluster.push("noisy", 20, tenant="noisy", key="api")
    set_key_limit(rig.store, "api", KeyLimit(running=10))
    cluster.push("quiet", 2, tenant="quiet")
    assert cluster.run(4).count("q") + cluster.started[0].count("q") == 2


@pytest.mark.commit("memory")
def test_a_keys_next_slot_goes_to_its_least_served_list(rig: Rig):
    set_key_limit(rig.store, "api", KeyLimit(running=2))
    cluster = Cluster(rig, q=1)
    cluster.push("noisy", 8, key="api")
    cluster.push("quiet", tenant="quiet", key="api")
    assert "q" in cluster.run(3), "the noisy list has waited longer, but has had three turns by then"


def test_tenants_keep_their_queues_share_of_a_pool(rig: Rig):
    cluster = Cluster(rig, p_q=1)
    cluster.push("plain", 20, queue="p")
    cluster.push("a", 10, tenant="a")
    cluster.push("b", 10, tenant="b")
    assert Counter(cluster.run(12, slowly=True)) == {"p": 6, "a": 3, "b": 3}


# Keys


@pytest.mark.parametrize("options", [{"key": "api"}, {"serial": "s"}, {"serial": "s", "key": "api"}], ids="-".join)
def test_a_job_that_gets_its_key_ranks_by_its_push(rig: Rig, options):
    cluster = Cluster(rig, q=1)
    cluster.push("keyed", 3, **options)
    cluster.push("plain", 3)
    assert cluster.run(4) == "kpkp"
    last = rig.record("keyed2")
    assert last.due_ms == last.pushed_ms, "its wait counts from there"


@pytest.mark.parametrize("limit", [KeyLimit(running=2), KeyLimit(rate=2, per_s=60.0)], ids=["running", "rate"])
@pytest.mark.parametrize("tenant", [None, "acme"])
def test_jobs_in_a_busy_queue_keep_no_key_from_an_idle_queue(rig: Rig, limit, tenant):
    set_key_limit(rig.store, "api", limit)
    cluster = Cluster(rig, q=1, idle=1)
    cluster.push("report")
    cluster.push("sync", 30, key="api", tenant=tenant)
    cluster.push("charge", queue="idle", key="api", tenant=tenant)
    cluster.wait()
    assert list(cluster.running) == ["report0", "charge0"]


def test_jobs_behind_a_backlog_keep_no_key_from_an_urgent_one(rig: Rig):
    cluster = Cluster(rig, q=1)
    cluster.push("plain", 3)
    cluster.push("low", 2, key="api", priority=-1)
    cluster.wait()
    cluster.push("urgent", key="api", priority=1)
    cluster.wait()
    assert cluster.run(5) == "uppll"


def stalled(rig: Rig, limit: int = 1) -> Cluster:
    """Return a cluster whose five jobs with a key wait in a slot list, behind a running job."""
    set_key_limit(rig.store, "api", KeyLimit(running=limit))
    cluster = Cluster(rig, q=1, idle=1)
    cluster.push("reminder", queue="idle", key="api", delay_s=3_600)
    cluster.push("report")
    cluster.push("sync", 5, key="api")
    cluster.wait()
    assert cluster.ready() == []
    return cluster


@pytest.mark.ci
@pytest.mark.parametrize("leader", ["the same", "a new one"])
def test_withdrawn_jobs_keep_their_order_and_their_place(rig: Rig, leader):
    cluster = stalled(rig, 3)
    cluster.push("plain", 2)
    cluster.push("later", key="api")
    if leader == "a new one":
        cluster.admission_control.begin()
    cluster.run(8, slowly=True)
    assert cluster.started[1:] == ["sync0", "plain0", "sync1", "plain1", "sync2", "sync3", "sync4", "later0"]


def test_a_job_that_1_2_0_has_admitted_keeps_its_place_when_it_gives_up_its_key(rig: Rig, monkeypatch):
    cluster = Cluster(rig, q=1)
    cluster.push("report")
    stop(rig, "api", for_s=0.2)
    cluster.push("update", 3, key="api")
    with monkeypatch.context() as as_before:
        as_before.setattr("callboard.core.limits.admitter.asked_ms_of", lambda _position: 0)
        cluster.wait(1)
    assert rig.record("update0").due_ms > rig.record("update2").pushed_ms
    cluster.admission_control.begin()
    cluster.wait()
    assert cluster.ready() == []
    cluster.run(3)
    assert cluster.started[1:] == ["update0", "update1", "update2"]


def test_a_job_keeps_its_place_in_the_queue_while_its_key_is_stopped(rig: Rig):
    cluster = Cluster(rig, q=1)
    cluster.push("report")
    cluster.push("keyed", key="api")
    cluster.push("plain", 2)
    stop(rig, "api", for_s=0.7)
    cluster.wait()
    assert cluster.run(3) == "kpp"


def test_a_job_does_not_starve_if_its_key_and_a_slot_are_never_free_at_once(rig: Rig):
    cluster = stalled(rig)
    cluster.push("plain", 9)
    cluster.push("charge", 9, queue="idle", key="api")
    for turn in range(4):
        cluster.end(next(job_id for job_id in cluster.running if job_id.startswith(("report", "plain", "sync"))))
        cluster.end(*{f"charge{turn}"} & cluster.running.keys())
    assert "sync0" in cluster.started


def test_lists_that_wait_for_a_slot_cost_a_round_no_read(rig: Rig, monkeypatch):
    cluster = stalled(rig)
    monkeypatch.setattr(rig.store, "read_wait_lists", None)
    cluster.wait()


@pytest.mark.parametrize("ends", [[OutcomeKind.FAILED], [OutcomeKind.LOST] * 2], ids=["failed hook", "must run alone"])
def test_a_job_that_cannot_return_to_a_wait_list_stays_ready(rig: Rig, ends, monkeypatch):
    cluster = Cluster(rig, q=1)
    cluster.push("keyed", 2, key="api", has_failed_hook=True)
    for kind in ends[:-1]:
        cluster.end("keyed0", kind=kind)
    cluster.scale(q=1, prefetch=-1)
    cluster.end("keyed0", kind=ends[-1])
    monkeypatch.setattr("callboard.actors.leader.admission.read_admission", None)  # a refused move causes a reload
    cluster.wait()
    assert rig.record("keyed0").state is JobState.READY


def test_why_and_status_say_that_a_job_in_a_slot_list_holds_no_key(rig: Rig):
    stalled(rig, 3)
    waiting = rig.record("sync0")
    _, sentence = describe_wait(WaitingJob(waiting.list_name, waiting.position, read_key_limits(rig.store), 0), 0)
    assert sentence.startswith("it needs a free slot in queue q and capacity under key api (3 at once) together")
    assert read_waits(rig.store, rig.store.counts(), rig.store.store_now_ms())["q"].limits == "a slot or api"


def test_autoscalers_see_the_jobs_that_wait_only_for_slots(rig: Rig):
    cluster = stalled(rig, 3)
    cluster.push("tenant", 4, queue="idle", tenant="acme")
    assert [demand(rig.store, [queue], lambda: True) for queue in ("q", "idle")] == [1 + 3, 4]
