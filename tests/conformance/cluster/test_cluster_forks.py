"""Every cluster backend that can be used across a fork: the child goes on with its parent's client, beside it."""

import os
import threading
import time

import cluster_kit
import pytest
from cluster_kit import ClusterRig, Inbox, info
from kit import in_child

pytestmark = pytest.mark.ci

rig = cluster_kit.rig


@pytest.fixture(autouse=True)
def _forks(rig: ClusterRig) -> None:
    if not rig.place.forks:
        pytest.skip("its library's threads do not survive a fork; its users open it again in the child")


@pytest.mark.commit("postgresql")
def test_forked_child_receives_broadcasts_and_changes(rig: ClusterRig):
    cluster = rig.a
    parent = Inbox(rig, cluster)
    cluster.broadcast(b"before")
    assert parent.wait(1) == [b"before"]

    def receive() -> None:
        child = Inbox(rig, cluster)
        parent.subscription.close()  # of a listener that is not here
        cluster.broadcast(b"child")
        assert child.wait(1) == [b"child"]
        rig.win(cluster, "child")

    in_child(receive)
    cluster.broadcast(b"after")
    assert parent.wait(3 if rig.place.shared else 2)[-1] == b"after"


def test_parent_and_child_get_their_own_answers(rig: ClusterRig):
    """Concurrent requests over one connection could get each other's replies."""
    cluster, stop = rig.a, threading.Event()
    cluster.register(info("n1"), 60.0)
    cluster.campaign("A", 60.0)
    owners: set[object] = set()
    forked, tell = os.pipe()

    def ask() -> None:
        os.read(forked, 1)
        while not stop.is_set():
            leader = cluster.leader()
            owners.add(leader and leader.owner)

    def ask_too() -> None:
        os.write(tell, b"!")
        end_s = time.monotonic() + 0.5
        while time.monotonic() < end_s:
            assert [node.node for node in cluster.nodes()] == ["n1"]

    asking = threading.Thread(target=ask)
    asking.start()
    try:
        in_child(ask_too)
    finally:
        stop.set()
        asking.join()
        os.close(forked)
        os.close(tell)
    assert owners == {"A"}
