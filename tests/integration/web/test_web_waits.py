"""One meaning of waiting in all tools: from a job's due time to its start, wherever it waits."""

from __future__ import annotations

import re

import pytest
from numberskit import MadeUp, read
from webkit import Board, without_nodes

import callboard
from callboard.cli.status import _show
from callboard.core.records import Assignment, NewJob, Plan
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.monitoring.why import reason_of
from callboard.reads.status import QueueView
from callboard.runtime.metrics import of_cluster


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    return Board(url, name="ada")


@pytest.fixture
def node(board):
    return MadeUp(board.client.store, "emails")


@pytest.fixture
def look_later(node, monkeypatch):
    """A function after which all readers see the store five minutes later."""
    now_ms = node.store.store_now_ms
    return lambda: monkeypatch.setattr(node.store, "store_now_ms", lambda: now_ms() + 300_000)


def gauges(store):
    return {
        (sample.name.removeprefix("callboard_"), *sample.labels.values()): sample.value
        for family in of_cluster(store)
        for sample in family.samples
    }


@pytest.mark.parametrize("is_fetched", [True, False])
@pytest.mark.slow
def test_job_that_a_node_holds_unstarted_waits(board, node, url, look_later, capsys, is_fetched):
    node.push("emails", 3)
    node.start(node.take("emails", 2))
    if is_fetched:
        node.take("emails", 1)
    else:
        node.store.assign(node._epoch, Plan((Assignment(node._session, "emails", "emails", 1),)))
    look_later()

    seen = gauges(node.store)
    assert (seen["jobs", "emails", "running"], seen["jobs", "emails", "assigned"]) == (2, 1)
    assert seen["jobs_waiting", "emails", "node"] == 1
    assert seen["queue_wait_seconds", "emails"] == seen["longest_wait_seconds", "emails", "node"] >= 300

    status = board.client.status()
    assert (status.summary, status.queues[0].waits.node.jobs, len(status.running)) == ("emails is behind.", 1, 2)
    _show(status, node.store.store_now_ms(), as_json=False)
    assert "longest wait 5 min, no slot is idle" in " ".join(capsys.readouterr().out.split())
    assert reason_of(board.client, node.store.job("j000002")).sentence.endswith("It has waited for 5 min")

    assert re.search(r"emails is behind by 1 job; no slot is idle .* emails 1 5 min 2 of 2", read(board.page()))
    assert "1 waits for a worker process, on a node" in read(board.page("queue", name="emails"))
    assert "1 on n1 waits on the node 5 min" in read(board.page("job", id="j000002"))
    assert "its start on n1" in board.page("jobs", q="queue:emails")

    queue, strict = callboard.connect(url), callboard.Thresholds(wait_s=200)
    assert (queue.health().status, queue.health(strict).status) == ("healthy", "warning")
    assert queue.health().longest_wait_s >= 300
    assert queue.named("other").health(strict).status == "healthy"
    checker = callboard.HealthChecker(queue, on_alert=lambda *_: None, thresholds=strict)
    assert [(alert.kind, alert.threshold) for _, alert in checker.check_now()] == [("waiting", 200)]


def test_job_that_stays_on_a_node_with_idle_slots_is_a_stall(board, node, look_later):
    node.push("emails", 1)
    node.take("emails", 1)
    assert board.client.status().health == "healthy"
    look_later()
    assert board.client.status().health == "critical"
    assert "emails is stalled due jobs have not started for 5 min; node n1 holds one" in read(board.page())


@pytest.mark.ci
@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        (KeySpec("emails", ("stripe",)), "stripe"),
        (KeySpec("emails", (), Tenant("acme")), "a tenant's turn"),
        (KeySpec("emails", serial="order:1"), "a serial key"),
    ],
)
def test_overview_says_what_jobs_wait_for_and_whether_slots_would_help(
    board, node, look_later, monkeypatch, spec, reason
):
    monkeypatch.setattr("callboard.core.monitoring.stalls.STALL_S", 3_600)  # this leader admits no job
    node.store.push([NewJob("j", "send", "emails", b"\x81\xa1a\x80", gate=pack_key_spec(spec))])
    look_later()
    assert gauges(node.store)["queue_wait_seconds", "emails"] >= 300
    assert re.search(f"by 1 job; 2 slots are idle, so more won't help .* 1 waits for {reason}", read(board.page()))
    assert reason_of(board.client, node.store.job("j")).sentence.endswith("It has waited for 5 min")


@pytest.mark.ci
def test_page_of_a_job_has_the_wait_of_each_run(board, node):
    node.fail("emails", 1, "Boom")
    node.store.retry_failed("j000000", None)
    node.end("emails", 1)
    page = read(board.page("job", id="j000000"))
    assert re.search(r"1 on n1 failed permanently: Boom [\d.]+ m?s brief .*2 on n1 completed [\d.]+ m?s brief", page)


def test_slots_between_two_jobs_of_a_backlog_are_no_advice_against_more():
    counts = dict.fromkeys(("delayed", "assigned", "running", "failed", "completed", "cancelled"), 0)
    queue = QueueView(queue="q", ready=500, paused=False, slots=16, idle_slots=3, **counts)
    assert queue.slots_verdict == "most slots are busy"
