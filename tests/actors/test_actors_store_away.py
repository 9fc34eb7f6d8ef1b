"""A leader that its store refuses, while the cluster backend, which is another service, still serves it."""

from __future__ import annotations

import threading
from unittest.mock import Mock

import pytest

from callboard.actors.leader.leadership import LeaderHealth
from callboard.core.errors import StoreUnavailable
from callboard.testing import FakeClock


class Link:
    """One node's way to the store; it can be closed, as by a firewall that rejects, or a pooler that has died."""

    def __init__(self, store):
        self._store = store
        self.closed = threading.Event()
        self.timeout_s = 0.0

    def __getattr__(self, name):
        found = getattr(self._store, name)
        # subscriptions reconnect by themselves
        if not callable(found) or name.startswith(("listen", "subscribe_dispatch")):
            return found

        def call(*args, **options):
            if self.closed.is_set():
                threading.Event().wait(self.timeout_s)  # a firewall that drops packets
                raise StoreUnavailable("connection refused")
            return found(*args, **options)

        return call


def leader_on_a_link(bench):
    store = bench.store
    link = bench.store = Link(store)
    try:
        node = bench.node("n1")
    finally:
        bench.store = store
    node.events.wait("dispatcher.term_begun")
    return node, link


def test_leader_without_its_store_yields_to_a_connected_node(bench):
    first, link = leader_on_a_link(bench)
    second = bench.node("n2")
    second.events.wait("heartbeat.session_opened")
    link.closed.set()
    bench.push(3)
    second.events.wait("dispatcher.term_begun")
    bench.wait_completed(3)
    assert any("connection refused" in ended["reason"] for ended in first.events.named("dispatcher.term_ended"))
    link.closed.clear()


@pytest.mark.parametrize("timeout_s", [0.0, 1.5])
def test_single_node_leads_again_when_the_store_is_back(bench, timeout_s):
    node, link = leader_on_a_link(bench)
    link.timeout_s = timeout_s
    link.closed.set()
    node.events.wait("dispatcher.term_ended")
    link.closed.clear()
    bench.push(3)
    bench.wait_completed(3)


def actor_on(clock):
    actor = Mock()
    actor.now, actor.parts.config.lease_ttl_s = clock.boot_s, 5.0
    return actor


@pytest.mark.parametrize(("answers_s", "silent_s", "is_progress"), [(0, 4, False), (0, 1, True), (20, 1, True)])
def test_a_poll_after_a_timeout_is_no_progress_until_the_store_answers(answers_s, silent_s, is_progress):
    def long_round():
        clock.advance(answers_s)
        health.report_progress()
        clock.advance(silent_s)
        raise StoreUnavailable("timed out")

    def poll_reports():
        actor.tell.reset_mock()
        health.report_progress(0.0)
        return actor.tell.called

    clock = FakeClock()
    actor = actor_on(clock)
    health = LeaderHealth(actor, Mock())
    health.attempt(long_round)
    assert poll_reports() == is_progress
    health.back()
    assert poll_reports()


def test_writes_that_fail_between_reads_are_one_outage():
    def write():
        raise StoreUnavailable("the disk is full")

    clock = FakeClock()
    actor = actor_on(clock)
    health = LeaderHealth(actor, Mock())
    for second in range(40):
        if second < 30:
            health.attempt(write)
        clock.advance(1.0)
        health.back()
    assert [one.args[0] for one in actor.emit.call_args_list] == ["dispatcher.store_away", "dispatcher.store_back"] * 2
