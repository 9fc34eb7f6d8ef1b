"""Which node calls the on_alert hooks, and when it reads the store. Time and leadership are the test's."""

from __future__ import annotations

import uuid
from types import SimpleNamespace

import pasts
import pytest
from numberskit import MadeUp
from storekit import FakeClock

import callboard
from callboard.core.errors import StoreUnavailable
from callboard.core.records import NodeInfo, Term
from callboard.runtime.alert_watcher import AlertWatcher


class Store:
    """A store that counts its calls, and refuses those that the test names."""

    def __init__(self, inner):
        self.inner, self.calls, self.refuses = inner, 0, lambda _: False

    def __getattr__(self, name):
        found = getattr(self.inner, name)
        if callable(found):
            self.calls += 1
            if self.refuses(name):
                raise StoreUnavailable("no answer")
        return found


class Cluster:
    def __init__(self, store):
        self.store, self.clock, self.made_up = Store(store), FakeClock(), MadeUp(store, "mail")
        self.nodes, self.sent, self.troubles, self.term = {}, [], 0, None

    def leader(self):
        self.store.calls += 1
        return self.term

    def join(self, name, *, lead=True):
        parts = SimpleNamespace(
            store=self.store,
            clock=self.clock,
            cluster=self,
            keys=None,
            epoch=[0],
            info=NodeInfo(name, name),
            config=SimpleNamespace(lead=lead),
            emit=lambda *_, **__: None,
        )
        hooks = SimpleNamespace(
            start=lambda: None, close=lambda: None, send=lambda one: self.sent.append((name, one.kind, one.resolved))
        )
        self.nodes[name] = parts, AlertWatcher(parts, hooks, lambda: self.troubles)

    def elect(self, name):
        self.term = name and Term(1, name, 10.0, "")
        for parts, watcher in self.nodes.values():
            parts.epoch[0] = int(parts.info.node == name)
            if parts.config.lead:
                watcher.cluster_changed()

    def run(self, seconds):
        for _ in range(seconds):
            self.clock.advance(1)
            for _, watcher in self.nodes.values():
                watcher.tick()

    def jobs_fail(self, *, completed=0):
        minute = self.store.store_now_ms() // 60_000
        pasts.write(self.store, [pasts.pools_minute(minute, [("mail", "send", completed, 0.1, 20, "OSError")])])


@pytest.fixture
def cluster():
    with callboard.connect(f"memory://{uuid.uuid4().hex}") as queue:
        cluster = Cluster(queue.store)
        cluster.join("a")
        cluster.join("b")
        cluster.elect("a")
        cluster.run(120)
        yield cluster


def test_idle_nodes_make_no_call(cluster):
    counts = cluster.store.counts()
    cluster.nodes["a"][1].see(counts)  # the first counts of a term are news
    cluster.run(60)
    cluster.store.calls = 0
    for _ in range(30):
        cluster.nodes["a"][1].see(counts)
        cluster.run(60)
    assert (cluster.store.calls, cluster.sent) == (0, [])


def test_alert_begins_on_one_leader_and_ends_on_the_next(cluster):
    cluster.jobs_fail()
    cluster.troubles += 1
    cluster.run(2)
    assert cluster.sent == [("a", "failing", False)]
    cluster.elect("b")
    cluster.run(200)
    cluster.jobs_fail(completed=1_000)
    cluster.run(200)
    assert cluster.sent == [("a", "failing", False), ("b", "failing", True)]


def test_leader_learns_of_other_nodes_failures_from_its_counts(cluster):
    cluster.jobs_fail()
    cluster.made_up.fail("mail", 1, "OSError")
    cluster.run(60)
    assert cluster.sent == []
    cluster.nodes["a"][1].see(cluster.store.counts())
    cluster.run(1)
    assert cluster.sent == [("a", "failing", False)]


def test_one_node_tells_of_an_outage_of_the_store(cluster):
    cluster.store.refuses = lambda _: True
    cluster.elect(None)
    cluster.run(300)
    cluster.store.refuses = lambda _: False
    cluster.elect("b")
    cluster.run(300)
    assert [alert[1:] for alert in cluster.sent] == [("unavailable", False), ("unavailable", True)]


def test_store_that_takes_no_writes_stops_no_alert(cluster):
    cluster.jobs_fail()
    cluster.store.refuses = lambda name: name == "apply_changes"
    cluster.elect(None)
    cluster.run(300)
    assert cluster.sent == [("a", "failing", False)]


@pytest.mark.parametrize("leader", [None, "one without hooks"])
def test_one_worker_takes_over_from_a_leader_that_has_gone(cluster, leader):
    cluster.nodes.clear()
    cluster.join("w1", lead=False)
    cluster.join("w2", lead=False)
    cluster.run(5)
    cluster.elect(leader)
    cluster.jobs_fail()
    cluster.run(600)
    assert cluster.sent == [("w1", "failing", False)]
