"""Every cluster backend: one term at a time, whose number only grows, and which only its holder keeps or ends."""

import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import cluster_kit
import pytest
from cluster_kit import ClusterRig, accepted, leads
from kit import eventually

from callboard.core.errors import ClusterUnavailable

if TYPE_CHECKING:
    from callboard.core.records import Term

rig = cluster_kit.rig


def short_term(rig: ClusterRig) -> Term:
    """A term of A that is over soon. Consul grants none to a campaign that took longer than its ttl."""
    return eventually(lambda: rig.a.campaign("A", rig.ttl_s), rig.wait_s, "A leads")


def test_one_of_two_contenders_wins_and_both_see_who(rig: ClusterRig):
    assert rig.a.leader() is None
    term = rig.a.campaign("A", 30.0)
    assert term is not None
    assert term.owner == "A"
    assert term.number >= 1
    assert 0 < term.ttl_s < math.inf
    assert rig.b.campaign("B", 30.0) is None
    assert leads(rig.a, term)
    assert leads(rig.b, term)


def test_the_owners_own_second_campaign_is_lost_too(rig: ClusterRig):
    assert rig.a.campaign("A", 30.0) is not None
    assert rig.a.campaign("A", 30.0) is None


@pytest.mark.ci
def test_of_many_at_once_one_wins(rig: ClusterRig):
    barrier = threading.Barrier(8)

    def contend(n):
        barrier.wait(rig.wait_s)
        return (rig.a if n % 2 else rig.b).campaign(f"node-{n}", 30.0)

    assert rig.a is not None and rig.b is not None  # noqa: PT018 - opens both before the threads do
    for round_ in range(5):
        with ThreadPoolExecutor(8) as pool:
            won = [term for term in pool.map(contend, range(8)) if term is not None]
        assert len(won) == 1, f"round {round_}"
        rig.a.resign(won[0])


def test_loser_is_notified_when_the_winner_resigns(rig: ClusterRig):
    first = rig.a.campaign("A", 30.0)
    waiter = threading.Thread(target=lambda: rig.a.resign(first))
    waiter.start()
    second = rig.win(rig.b, "B")
    waiter.join()
    assert second.number > first.number


def test_loser_is_notified_of_a_dead_winner_only_after_its_ttl(rig: ClusterRig):
    before_s = time.monotonic()
    first = short_term(rig)
    second = rig.win(rig.b, "B")
    assert time.monotonic() - before_s >= rig.ttl_s * 0.95
    assert second.number > first.number
    assert leads(rig.a, second)


def stays_while_renewed(rig: ClusterRig) -> bool:
    """Return whether a term lasted 2.5 ttls; it may end only if its renewal was measured to be late."""
    renewed_s = time.monotonic()
    term = rig.a.campaign("A", rig.ttl_s)
    if term is None:  # what a late renewal left behind is not over yet
        return False
    end_s = time.monotonic() + 2.5 * term.ttl_s
    while renewed_s < end_s:
        threading.Event().wait(rig.ttl_s / 8)
        asked_s = time.monotonic()
        if not (rig.a.renew(term, rig.ttl_s) and rig.b.campaign("B", rig.ttl_s) is None and leads(rig.b, term)):
            assert time.monotonic() - renewed_s >= rig.ttl_s * 0.95, "it ended within a ttl of its renewal"
            return False
        renewed_s = asked_s
    return True


@pytest.mark.ci
@pytest.mark.commit("zookeeper")
def test_a_term_that_is_renewed_stays(rig: ClusterRig):
    eventually(lambda: stays_while_renewed(rig), rig.wait_s, "no renewal is late for two and a half ttls")


def test_a_renewal_counts_from_when_it_was_made(rig: ClusterRig):
    term = rig.a.campaign("A", 30.0)
    assert rig.a.renew(term, rig.ttl_s)
    rig.watch_until(rig.b, lambda: rig.b.leader() is None, "the term is over")


def test_a_renewal_after_the_end_is_refused_even_if_nobody_else_leads(rig: ClusterRig):
    term = short_term(rig)
    rig.watch_until(rig.a, lambda: rig.a.leader() is None, "the term is over")
    assert rig.a.renew(term, rig.ttl_s) is False
    assert rig.a.leader() is None


def test_deposed_leader_can_neither_renew_nor_end_the_next_term(rig: ClusterRig):
    old = short_term(rig)
    new = rig.win(rig.b, "B", 30.0)
    assert rig.a.renew(old, 30.0) is False
    rig.a.resign(old)
    assert leads(rig.b, new)
    assert rig.b.renew(new, 30.0) is True


def test_an_old_term_of_the_same_owner_does_not_end_its_new_one(rig: ClusterRig):
    old = rig.a.campaign("A", 30.0)
    rig.a.resign(old)
    new = rig.win(rig.a, "A", 30.0)
    rig.a.resign(old)
    assert rig.a.renew(old, 30.0) is False
    assert rig.a.renew(new, 30.0) is True


@pytest.mark.commit("etcd")
def test_a_resignation_sent_again_is_harmless(rig: ClusterRig):
    term = rig.a.campaign("A", 30.0)
    rig.a.resign(term)
    rig.a.resign(term)
    assert rig.a.leader() is None


@pytest.mark.commit("zookeeper")
def test_a_term_that_was_never_granted_neither_renews_nor_resigns(rig: ClusterRig):
    term = rig.a.campaign("A", 30.0)
    for forged in (
        term._replace(handle=term.handle + "0"),
        term._replace(number=term.number + 1),
        term._replace(owner="B", handle="x"),
        term._replace(number=2**70),
        term._replace(handle=""),
        term._replace(handle="'; DROP TABLE x; --"),
    ):
        assert rig.b.renew(forged, 30.0) is False
        rig.b.resign(forged)
    assert leads(rig.b, term)


@pytest.mark.commit("zookeeper")
def test_leader_is_read_from_the_backend_and_not_cached(rig: ClusterRig):
    term = rig.a.campaign("A", 30.0)
    assert leads(rig.a, term)
    assert rig.a.renew(term, rig.ttl_s)  # short only now, so that the check can't come too late
    new = rig.win(rig.b, "B", 30.0)
    assert leads(rig.a, new)
    rig.b.resign(new)
    assert rig.a.leader() is None


@pytest.mark.ci
@pytest.mark.parametrize("after", ["resign", "expire", "reopen", "wipe", "reopen and wipe"])
def test_numbers_only_grow_whatever_ended_the_term(rig: ClusterRig, after):
    numbers = []
    for _ in range(3):
        term = rig.win(rig.a, "A", rig.ttl_s if after == "expire" else 30.0)
        numbers.append(term.number)
        if after == "expire":
            continue
        if "wipe" in after and rig.place.wipe is not None:
            rig.place.wipe()
        else:
            rig.a.resign(term)
        if "reopen" in after:
            rig.reopen()
    assert numbers == sorted(set(numbers))


@pytest.mark.commit("zookeeper")
def test_deleted_lease_is_not_renewed_and_the_next_has_a_higher_number(rig: ClusterRig):
    if rig.place.wipe is None:
        pytest.skip("nobody can delete this backend's leases")
    term = rig.a.campaign("A", 30.0)
    rig.place.wipe()
    assert rig.a.renew(term, 30.0) is False
    assert rig.win(rig.b, "B").number > term.number


def test_the_cluster_has_one_id_for_all_and_keeps_it(rig: ClusterRig):
    first = rig.a.cluster_id
    assert 0 < len(first) <= 255
    assert rig.b.cluster_id == first
    rig.reopen()
    assert rig.a.cluster_id == first


def test_a_ttl_out_of_range_is_refused(rig: ClusterRig):
    ttls_s = [0, -1, 0.001, math.nan, math.inf, 1e9]
    assert accepted(lambda ttl_s: rig.a.campaign("A", ttl_s), ttls_s) == []
    term = rig.a.campaign("A", 30.0)
    assert accepted(lambda ttl_s: rig.a.renew(term, ttl_s), ttls_s) == []
    assert leads(rig.a, term)


def test_an_owner_that_is_no_name_is_refused(rig: ClusterRig):
    owners = ["", "x" * 256, "a\nb", "a\0b", "\udc80"]
    assert accepted(lambda owner: rig.a.campaign(owner, 30.0), owners) == []
    assert rig.a.leader() is None


def test_a_watch_that_was_closed_is_silent_and_one_that_raises_silences_no_other(rig: ClusterRig):
    closed, notified = threading.Event(), threading.Event()
    ready = threading.Event()

    def fail():
        ready.set()
        raise ValueError("a listener's bug")

    subscription = rig.b.watch(closed.set)
    assert closed.wait(rig.wait_s), "a watch is called once soon"
    subscription.close()
    subscription.close()
    closed.clear()
    rig.b.watch(fail)
    rig.b.watch(notified.set)
    assert ready.wait(rig.wait_s)
    assert notified.wait(rig.wait_s)
    notified.clear()
    term = rig.a.campaign("A", 30.0)
    assert notified.wait(rig.wait_s)
    rig.a.resign(term)
    assert not closed.is_set()


@pytest.mark.commit("consul", "zookeeper")
def test_a_closed_backend_refuses_and_closing_twice_is_harmless(rig: ClusterRig):
    rig.a.close()
    rig.a.close()
    for call in (
        rig.a.leader,
        rig.a.nodes,
        lambda: rig.a.campaign("A", 30.0),
        lambda: rig.a.broadcast(b"x"),
        lambda: rig.a.acquire_lock("k", "h", 30.0),
    ):
        with pytest.raises(ClusterUnavailable):
            call()


def test_backend_declares_its_guarantees(rig: ClusterRig):
    waiter = rig.a.characteristics
    assert waiter.name
    assert waiter.durable
    assert waiter.shared
    assert waiter.limits
    assert all(waiter.limits)
