"""Every cluster backend: nodes are members until they leave or are not heard of."""

import math
import threading
from dataclasses import replace
from itertools import product

import cluster_kit
import pytest
from cluster_kit import ClusterRig, accepted, info

rig = cluster_kit.rig


def test_members_are_visible_to_all_with_their_full_info(rig: ClusterRig):
    assert rig.a.nodes() == ()
    one = info("n1", host="h", pid=4_711, version="1.2.3", socket="/run/x", started_ms=1_700_000_000_123)
    two = info("n2")
    rig.a.register(two, 30.0)
    rig.b.register(one, 30.0)
    assert rig.a.nodes() == rig.b.nodes() == (one, two)


@pytest.mark.commit("consul", "zookeeper")
def test_leaving_ends_membership_and_is_idempotent(rig: ClusterRig):
    rig.a.register(info("n1"), 30.0)
    rig.a.register(info("n2"), 30.0)
    rig.b.unregister("boot-n1")
    rig.b.unregister("boot-n1")
    rig.b.unregister("never-came")
    assert rig.a.nodes() == (info("n2"),)


@pytest.mark.ci
def test_silent_member_expires_and_the_watch_fires(rig: ClusterRig):
    rig.a.register(info("n1"), 30.0)
    rig.a.register(info("n2"), rig.ttl_s)
    rig.watch_until(rig.b, lambda: rig.b.nodes() == (info("n1"),), "n2 is gone")


def test_registering_again_extends_membership(rig: ClusterRig):
    rig.a.register(info("n1"), rig.ttl_s)
    rig.a.register(info("n1"), 30.0)
    rig.a.register(info("n2"), rig.ttl_s)
    rig.watch_until(rig.b, lambda: rig.b.nodes() == (info("n1"),), "n2 is gone, n1 is not")


@pytest.mark.ci
def test_watch_fires_on_join_leave_and_change(rig: ClusterRig):
    rig.a.register(info("n1"), 30.0)
    rig.watch_until(rig.b, lambda: rig.b.nodes() == (info("n1"),), "n1 came")
    rig.a.register(info("n1", host="elsewhere"), 30.0)
    rig.watch_until(rig.b, lambda: rig.b.nodes() == (info("n1", host="elsewhere"),), "n1 changed")
    rig.a.unregister("boot-n1")
    rig.watch_until(rig.b, lambda: rig.b.nodes() == (), "n1 left")


def test_existing_watch_fires_on_each_change(rig: ClusterRig):
    hint = threading.Event()
    rig.b.watch(hint.set)
    assert hint.wait(rig.wait_s), "a watch is called once soon"
    for change in (
        lambda: rig.a.register(info("n1"), 30.0),
        lambda: rig.a.register(info("n2"), 30.0),
        lambda: rig.a.register(info("n1", host="elsewhere"), 30.0),
        lambda: rig.a.unregister("boot-n2"),
    ):
        hint.clear()
        change()
        assert hint.wait(rig.wait_s)


def test_two_lives_of_one_name_are_two_members(rig: ClusterRig):
    rig.a.register(info("n1", "boot-1"), 30.0)
    rig.a.register(info("n1", "boot-2"), 30.0)
    assert {member.boot_id for member in rig.a.nodes()} == {"boot-1", "boot-2"}


@pytest.mark.ci
@pytest.mark.slow("postgresql", "mariadb", "redis", "etcd", "consul", "zookeeper")
def test_two_hundred_nodes(rig: ClusterRig):
    everyone = tuple(info(f"n{n:03}", host="host-" + "x" * 100) for n in range(200))
    for n, node in enumerate(everyone):
        (rig.a if n % 2 else rig.b).register(node, 60.0)
    assert rig.a.nodes() == rig.b.nodes() == everyone
    for node in everyone[::2]:
        rig.a.unregister(node.boot_id)
    assert rig.b.nodes() == everyone[1::2]


@pytest.mark.ci
@pytest.mark.parametrize("value", ["..", "/a//b", "'; DROP TABLE x; --", "ключ", "🔑", "⁂" * 255, "%s{}", "a b"])
def test_hostile_values_come_back_as_they_went(rig: ClusterRig, value):
    node = info(value, value, host=value, version=value, socket=value)
    rig.a.register(node, 30.0)
    assert rig.b.nodes() == (node,)
    rig.b.unregister(value)
    assert rig.a.nodes() == ()


def test_a_node_with_a_bad_field_is_refused(rig: ClusterRig):
    names = product(["node", "boot_id", "host", "version", "socket"], ["x" * 256, "a\nb", "a\0b", "\udc80"])
    others = [("pid", -1), ("pid", 2**70), ("started_ms", 2**70), ("node", ""), ("boot_id", "")]
    assert accepted(lambda field: rig.a.register(replace(info(), **dict([field])), 30.0), [*names, *others]) == []
    assert rig.a.nodes() == ()


def test_a_ttl_out_of_range_is_refused(rig: ClusterRig):
    assert accepted(lambda ttl_s: rig.a.register(info(), ttl_s), [0, -1, math.nan, math.inf, 1e9]) == []
    assert rig.a.nodes() == ()
