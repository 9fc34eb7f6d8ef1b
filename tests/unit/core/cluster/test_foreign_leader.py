"""Which leader of a cluster backend is another store's, and who lets whom go first."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from callboard.config.addresses import place_option
from callboard.core.cluster.foreign_leader import (
    DOUBT_TTLS,
    GIVE_WAY_S,
    ForeignLeader,
    checked,
    describe,
    remedy,
    unread,
)
from callboard.core.records import FenceView, NodeInfo, SessionId, SessionView, Term
from callboard.web.upcoming import outage_advice

LEASE_S, SESSION_S = 5.0, 10.0
NOBODY = FenceView(0, "", "", "", 0)


def poll(state, now_s, *, number=7, owner="theirs", fence=NOBODY, counter=None):
    view = None if counter is None else SessionView(SessionId(1), NodeInfo("n", owner), counter, SESSION_S, ())
    return checked(state, Term(number, owner, LEASE_S, "handle"), fence, view, now_s, LEASE_S)


def test_a_leader_that_the_store_does_not_know_is_another_ones_after_a_lease():
    state = poll(ForeignLeader(), 100.0)
    assert not state.foreign_owner
    assert not poll(state, 100.0 + LEASE_S - 0.1).foreign_owner, "it may be about to begin its term in this store"
    state = poll(state, 100.0 + LEASE_S)
    assert (state.foreign_owner, state.stands_from_s) == ("theirs", 100.0 + LEASE_S + GIVE_WAY_S)


def test_a_leader_whose_term_is_in_the_store_is_ours_without_a_session():
    state = poll(ForeignLeader(), 100.0, fence=FenceView(3, "theirs", "c", "redis", 7))
    assert state.ours
    assert state.home
    assert poll(ForeignLeader(), 0.0, fence=FenceView(3, "theirs", "c", "redis", 6)).ours is False, (
        "that was an earlier term"
    )


def test_in_a_copy_the_leaders_session_stands_still_and_is_given_less_time():
    copied = FenceView(3, "theirs", "c", "redis", 7)  # the store's own row says that it leads here
    state = poll(ForeignLeader(), 100.0, fence=copied, counter=41)
    assert not poll(state, 100.0 + SESSION_S - 0.1, fence=copied, counter=41).foreign_owner
    state = poll(state, 100.0 + SESSION_S, fence=copied, counter=41)
    assert (state.foreign_owner, state.stands_from_s) == ("theirs", 100.0 + SESSION_S + DOUBT_TTLS * LEASE_S)
    assert poll(state, 111.0, fence=copied, counter=42) == ForeignLeader(7, 100.0, 41, ours=True, home=True), (
        "it beats here"
    )


def test_node_that_saw_its_store_led_in_the_cluster_never_yields():
    state = poll(poll(ForeignLeader(home=True), 100.0), 200.0)
    assert state.foreign_owner == "theirs"
    assert state.stands_from_s < 0


def test_each_term_is_watched_afresh_and_a_store_outage_proves_nothing():
    state = poll(ForeignLeader(), 100.0)
    assert not poll(state, 200.0, number=8).foreign_owner
    assert not poll(unread(state), 200.0).foreign_owner
    ours = poll(state, 200.0, fence=FenceView(3, "theirs", "c", "redis", 7))
    assert unread(ours) is ours


@pytest.mark.parametrize(
    ("cluster", "option"),
    [
        ("memory://", ""),
        ("redis://h/0", "name"),
        ("etcd://h", "name"),
        ("sqlite:///b.db", "table"),
        ("postgresql://h/d", "table"),
    ],
)
def test_the_remedy_names_the_option_that_the_clusters_address_takes(cluster, option):
    assert place_option(cluster) == option
    assert not option or f"?{option}=NAME" in remedy(option)


def test_overview_says_whose_node_leads():
    trouble = describe(NodeInfo("shop-1", "theirs", host="web-1"), "name")
    status = SimpleNamespace(nodes=("blog-1",), leader=None, trouble=trouble, queues=())
    message = outage_advice(status)
    assert message.startswith("Nothing new starts: a node of another store (shop-1 on web-1) leads in the cluster")
    assert "?name=NAME" in message
