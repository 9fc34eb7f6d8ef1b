"""Many nodes: five are candidates, and the others take over when none of the five is left."""

from __future__ import annotations

import math
import threading

import pytest
from kit import eventually

from callboard.actors import cluster_actor
from callboard.backends.cluster.memory import MemoryCluster
from callboard.core.cluster import election
from callboard.testing import FakeClock

NODES = 7


class Campaigns:
    """Records the campaigns that reach the backend. Nobody wins unless `free`."""

    def __init__(self, bench):
        self.free = True
        self._asked = set()
        self._lock = threading.Lock()
        self._campaign = bench.cluster.campaign

    def __call__(self, owner, ttl_s):
        with self._lock:
            self._asked.add(owner)
        return self._campaign(owner, ttl_s) if self.free else None

    def owners(self):
        with self._lock:
            return set(self._asked)


@pytest.fixture
def bench(bench, monkeypatch):
    """The cluster's clock stands still: terms and members end when they are given up, and not by a stall."""
    monkeypatch.setattr(cluster_actor, "CHECK_EVERY", 0.1)
    bench.cluster.close()
    bench.cluster = MemoryCluster(clock=FakeClock())
    return bench


@pytest.fixture
def crowd(bench, monkeypatch):
    """Seven nodes, each older than the next, that have read the member list while another program leads."""
    bench.cluster.campaign("another program", 1.0)  # a node that won before its first read would never read
    monkeypatch.setattr(bench.cluster, "campaign", campaigns := Campaigns(bench))
    nodes = []
    for number in range(NODES):
        nodes.append(bench.node(f"n{number}", lease_ttl_s=0.6))
        eventually(lambda: bench.store.store_now_ms() > nodes[-1].parts.info.started_ms, 10.0, "the next is younger")
    eventually(lambda: all(_observes(node) for node in nodes[5:]), 10.0, "the two youngest only observe")
    return nodes, campaigns


def boot_ids(nodes):
    return {node.parts.info.boot_id for node in nodes}


@pytest.mark.ci
def test_only_the_five_oldest_nodes_campaign(crowd, bench, monkeypatch):
    monkeypatch.setattr(election, "PATIENCE_S", math.inf)  # its end is the last test's subject
    nodes, campaigns = crowd
    campaigns.free = False  # so that each of the seven finds that nobody leads
    bench.cluster.resign(bench.cluster.leader())
    eventually(lambda: campaigns.owners() >= boot_ids(nodes[:5]), 10.0, "the five campaign")
    eventually(lambda: all(_candidacy(node).leaderless_s for node in nodes[5:]), 10.0, "the two see that nobody leads")
    campaigns.free = True
    for _ in range(5):
        bench.cluster.resign(eventually(bench.cluster.leader, 10.0, "another term begins"))
    assert campaigns.owners() == boot_ids(nodes[:5])


@pytest.mark.ci
def test_while_one_leads_the_others_only_read_that(crowd, bench, monkeypatch):
    _, campaigns = crowd
    polls, read_leader = [], bench.cluster.leader
    monkeypatch.setattr(bench.cluster, "leader", lambda: polls.append(None) or read_leader())
    eventually(lambda: len(polls) > 3 * NODES, 10.0, "they poll")
    assert not campaigns.owners()


@pytest.mark.ci
def test_the_others_lead_when_the_five_are_gone(crowd, bench):
    nodes, _ = crowd
    bench.cluster.resign(bench.cluster.leader())
    eventually(bench.cluster.leader, 10.0, "a node leads")
    for node in nodes[:5]:
        node.stop(0.0)
    for node in nodes[:5]:
        assert node.wait(20.0) is not None
    eventually(
        lambda: (term := bench.cluster.leader()) and term.owner in boot_ids(nodes[5:]),
        20.0,
        "one of the two youngest leads",
    )
    bench.push(1)
    bench.wait_runs(1)


def test_a_node_that_does_not_stand_leads_though_it_sees_older_members(bench, monkeypatch):
    """Five members that never lead, as nodes of the role worker: nobody leads until the one beside them steps in."""
    monkeypatch.setattr(election, "PATIENCE_S", 0.5)
    for number in range(5):
        bench.node(f"w{number}", role="worker")
    eventually(lambda: len(bench.cluster.nodes()) == 5, 10.0, "the five are members")
    other = bench.cluster.campaign("another program", 1.0)
    node = bench.node("n1", lease_ttl_s=0.6)
    eventually(lambda: _observes(node), 10.0, "n1 knows that it does not stand")
    bench.cluster.resign(other)
    term = eventually(bench.cluster.leader, 10.0, "n1 leads")
    assert (term.owner, term.number > other.number) == (node.parts.info.boot_id, True)


def _candidacy(node):
    return node.parts.directory.ref("cluster")._actor_weakref()._candidate


def _observes(node):
    return not _candidacy(node).stands
