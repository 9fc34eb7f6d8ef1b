"""What the check for stalls reads, on a node that does nothing by itself."""

from __future__ import annotations

import pytest
from numberskit import MadeUp, read
from webkit import Board, without_nodes

import callboard
from callboard import testing
from callboard.cli.top_live import Place, screen
from callboard.control import stalls
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import KeyLimit
from callboard.web.snapshot import Kept, read_snapshot


@callboard.job(name="stalls.report", queue="emails")
def report():
    pass


@pytest.fixture
def board(monkeypatch):
    for url in without_nodes(monkeypatch):
        yield Board(url, name="ada")


@pytest.fixture
def node(board, monkeypatch):
    """A node whose readers see the store five minutes later."""
    node = MadeUp(board.client.store, "emails")
    now_ms = node.store.store_now_ms
    node.look_later = lambda: monkeypatch.setattr(node.store, "store_now_ms", lambda: now_ms() + 300_000)
    monkeypatch.setattr(stalls, "CONFIRM_S", 0.05)
    return node


def test_job_that_starts_right_after_a_resume_is_no_stall(node, monkeypatch):
    node.push("emails", 3)
    node.look_later()
    monkeypatch.setattr(stalls, "CONFIRM_S", 60.0)
    monkeypatch.setattr("time.sleep", lambda _: node.start(node.take("emails", 2)))
    assert stalls.read_stalls(node.store) == ()


def test_confirmed_stall_is_reported_again_without_a_wait(node, monkeypatch):
    node.push("emails", 1)
    node.look_later()
    assert [one.queue for one in stalls.read_stalls(node.store)] == ["emails"]
    monkeypatch.setattr("time.sleep", lambda _: pytest.fail("it has waited"))
    assert [one.queue for one in stalls.read_stalls(node.store)] == ["emails"]


def test_cron_tick_that_is_not_pushed_is_a_stall(board, node):
    scheduler = callboard.Scheduler(board.client.queue)
    scheduler.add(report.bind(), "* * * * *")
    scheduler.sync("reports")
    assert stalls.read_stalls(node.store) == ()
    node.look_later()
    assert [one.queue for one in stalls.read_stalls(node.store)] == ["emails"]


def test_jobs_that_a_test_has_yet_to_drain_are_no_stall():
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock, cron=False)
    queue.push(report.bind())
    testing.drain(queue)
    queue.push(report.bind())
    clock.advance(300)
    assert (queue.health().status, queue.health().stalls) == ("healthy", ())
    assert not callboard.HealthChecker(queue, on_alert=print).check_now()


def test_store_that_does_not_answer_replaces_the_headline_of_top(board):
    snapshot = read_snapshot(board.client, Kept())
    lines = "".join(text for _, text in screen(snapshot, Place(100, 30, ""), "", "connection refused")).splitlines()
    assert (lines[0].partition(".")[0], lines[1]) == ("The store does not answer", "connection refused")


@pytest.mark.slow
def test_stopped_key_blocks_a_queue_only_while_no_other_job_runs(board, node):
    set_key_limit(node.store, "stripe", KeyLimit(running=0))
    node.push("emails", 3, key="stripe")
    assert read(board.page(), "h1") == "emails is blocked."
    node.push("emails", 1)
    node.end("emails", 1)
    assert board.client.status().summary == "3 jobs can't start."
    node.look_later()
    assert board.client.status().summary == "emails is blocked."
