"""Two stores with one cluster backend: the second one's nodes say so, and take nothing from the first."""

from __future__ import annotations

import pytest
from kit import eventually

from callboard.backends.store.memory import MemoryStore


@pytest.fixture
def other(bench):
    """Nodes of another store, which has the same cluster; each knows that the backend may be shared."""
    store = MemoryStore(max_jobs=100, clock=bench.clock)

    def node(name, **settings):
        first, bench.store = bench.store, store
        try:
            return bench.node(name, cluster="redis://shared/0", **settings)
        finally:
            bench.store = first

    node.store = store
    yield node
    bench.close()
    bench.nodes.clear()
    store.close()


@pytest.mark.ci
def test_the_second_store_says_who_leads_and_leaves_the_lead_to_the_first(bench, other):
    first = bench.node("shop-1", cluster="redis://shared/0")
    first.events.wait("dispatcher.term_begun")
    second = other("blog-1")
    (event,) = second.events.wait("cluster.other_store")
    assert (event["level"], event["leader"], event["host"]) == ("warning", "shop-1", first.parts.info.host)
    assert "?name=NAME" in event["remedy"]
    for _ in range(5):
        term = bench.cluster.leader()
        bench.cluster.resign(term)
        eventually(lambda term=term: (now := bench.cluster.leader()) and now.number > term.number, 10.0, "another term")
        assert bench.cluster.leader().owner == first.parts.info.boot_id
    assert not second.events.named("elector.elected")
    assert not first.events.named("cluster.other_store")


def test_nodes_of_one_store_do_not_compete(bench):
    nodes = [bench.node(name, cluster="redis://shared/0") for name in ("n1", "n2")]
    term = bench.cluster.leader()
    leader = next(node for node in nodes if node.parts.info.boot_id == term.owner)
    follower = next(node for node in nodes if node is not leader)
    leader.stop(0.0)
    assert leader.wait(20.0) == 0
    follower.events.wait("dispatcher.term_begun")
    assert not any(node.events.named("cluster.other_store") for node in nodes)


@pytest.mark.parametrize("role", ["any", "worker"])
def test_the_warning_waits_for_no_lease_and_names_a_shared_store_first(bench, other, role):
    first = bench.node("shop-1", cluster="redis://shared/0")
    first.events.wait("dispatcher.term_begun")
    eventually(bench.cluster.nodes, 10.0, "the first node is a member")
    (event,) = other("shop-2", role=role, lease_ttl_s=300.0, session_ttl_s=600.0).events.wait("cluster.other_store")
    assert event["remedy"].index("the same store") < event["remedy"].index("namespace")
