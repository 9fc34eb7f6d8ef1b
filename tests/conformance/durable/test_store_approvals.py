"""The list of approvals, and an entity's view, on each store."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from durable_rig import Days

import callboard
from callboard.actors.leader.pruner import CHECK_S, Pruner
from callboard.core.config import NodeConfig
from callboard.core.durable import approvals
from callboard.core.kv.kinds import APPROVAL
from callboard.core.monitoring.overview import Total
from callboard.reads.approvals import count_approvals

pytestmark = pytest.mark.store_agnostic


@callboard.job(name="listed.refund")
def refund(order: int):
    job = callboard.current_job()
    return [
        job.receive("approved", 3_600, question="Refund?", details={"order": order}),
        *(job.reply("approved") or ()),
    ]


@callboard.job(name="listed.deposit", serial="account:7", max_attempts=1)
def deposit(cents: int):
    job = callboard.current_job()
    if cents < 0:
        raise ValueError(cents)
    if cents > 100:
        job.receive("go")
    job.state["cents"] = job.state.get("cents", 0) + cents


@pytest.fixture
def cluster(rig):
    return Days(rig)


def indexed(rig) -> int:
    return sum(rig.store.read_entries([], lengths_of=APPROVAL).lengths.values())


def orders(found) -> list[int]:
    return [one.details["order"] for one in found]


def test_approvals_are_listed_until_answered_or_overdue_and_leave_no_index(cluster, rig):
    queue = cluster.queue
    for order, options in enumerate(({}, {"tenant": "acme"}, {"tenant": "bolt"})):
        queue.push(refund.bind(order), **options)
        cluster.work(1)
    plain, acme, bolt = queue.approvals()
    assert (plain.summary, acme.tenant, count_approvals(rig.store)) == ("Refund? (order: 0)", "acme", Total(3))
    assert (queue.approvals(tenant="acme"), queue.approvals(acme.job_id, tenant="bolt")) == ([acme], [])
    for one in (plain, acme):
        assert queue.answer(one, value=False, by="ada", reason="too much")
        assert not queue.answer(one, value=True, by="bob")
    assert queue.approvals() == [bolt]
    rig.clock.advance(3_600)
    assert queue.approvals() == []
    cluster.work()
    assert [cluster.result(one.job_id) for one in (plain, acme, bolt)] == [[False, "ada", "too much"]] * 2 + [[None]]
    step = queue.steps(acme.job_id)["approved"]
    assert (step.question, step.arguments, step.answered_by, step.reason) == (
        "Refund?",
        {"order": 1},
        "ada",
        "too much",
    )
    assert indexed(rig) == 0


def test_ended_jobs_and_reused_ids_are_not_listed_and_are_swept(cluster, rig, monkeypatch):
    for order in range(3):
        cluster.queue.push(refund.bind(order), id=f"r{order}", tenant="acme")
        cluster.work(1)
    for job_id in ("r0", "r2"):
        rig.store.cancel(job_id)
    cluster.work(1)
    assert orders(cluster.queue.approvals()) == [1]
    rig.store.prune_finished()
    cluster.queue.later(9_000, refund.bind(9), id="r0")
    assert count_approvals(rig.store) == Total(1)
    monkeypatch.setattr(approvals, "SWEEP_MAX", 1)
    pruner = Pruner(
        SimpleNamespace(store=rig.store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: None)
    )
    for after_s, entries in ((CHECK_S + 1, 4), (1, 4), (1, 4), (CHECK_S + 1, 2)):  # a page of live jobs ends a sweep
        rig.clock.advance(after_s)
        pruner.prune(rig.epoch)
        assert indexed(rig) == entries
    assert orders(cluster.queue.approvals(tenant="acme")) == [1]


def test_entity_has_its_state_turn_waiters_and_last_jobs(cluster, monkeypatch):
    ids = []
    for cents in (1, 2, -1, 0, 500, 3, 4):
        ids.append(cluster.queue.push(deposit.bind(cents)))
        cluster.work(1)
    cluster.queue.push(deposit.bind(9), serial="account:70")
    cluster.work(1)
    entity = cluster.queue.entity("account:7")
    assert (entity.state, entity.turn.id, entity.more_waiting) == ({"cents": 3}, ids[4], False)
    assert ([job.id for job in entity.waiting], [job.id for job in entity.recent]) == (ids[5:], ids[3::-1])
    monkeypatch.setattr("callboard.reads.entities.SCAN_MAX", 1)
    monkeypatch.setattr("callboard.reads.entities.WAITING_MAX", 1)
    entity = cluster.queue.entity("account:7")
    assert ([job.id for job in entity.recent], entity.more_waiting) == ([ids[2], ids[1]], True)
    assert cluster.queue.entity("account:8") == callboard.EntityView(
        "account:8", {}, None, [], more_waiting=False, recent=[]
    )
