"""The cluster in each store's own database: foreign writes to its entries, its bounds, clocks that are set, races."""

import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import cluster_kit
import pytest
from cluster_kit import LEASES, ON_KV, ClusterRig, Inbox, entries_of, info, leads, write
from kit import eventually

from callboard.backends.cluster import kv
from callboard.core.cluster import broadcasts
from callboard.core.cluster.counters import first_entries
from callboard.core.codec import BROADCAST_MAX_BYTES, decode, encode
from callboard.core.errors import ClusterUnavailable, StoreUnavailable
from callboard.core.kv.values import Drop, Put, Sweep
from callboard.distributed.election import LockTerms

rig = cluster_kit.rig
pytestmark = pytest.mark.parametrize("rig", ON_KV, indirect=True)
HOUR_MS = 3_600_000


def shift(cluster, kind: str, by_ms: int) -> None:
    """As if the clock was set the other way."""
    write(cluster, *(Put(kind, entry.id, None, position=entry.position + by_ms) for entry in entries_of(cluster, kind)))


def rewrite(cluster, kind: str, change) -> None:
    """Give each entry of a kind other data."""
    write(
        cluster,
        *(
            Put(kind, entry.id, change(decode(entry.data)), position=entry.position)
            for entry in entries_of(cluster, kind)
        ),
    )


def before_next_write(cluster, operation, link: str = "_kv") -> None:
    """Have something happen between a read and the write that is decided by it."""
    store = getattr(cluster, link)

    def entry(*arguments, **options):
        del store.apply_changes
        operation()
        return type(store).apply_changes(store, *arguments, **options)

    store.apply_changes = entry


# Foreign entries


SPOILERS = (
    lambda cluster, kind: shift(cluster, kind, HOUR_MS),
    lambda cluster, kind: shift(cluster, kind, -HOUR_MS),
    lambda cluster, kind: rewrite(cluster, kind, lambda data: encode([1e12, *data[1:]])),
    lambda cluster, kind: rewrite(cluster, kind, lambda data: encode([float("inf"), *data[1:]])),
    lambda cluster, kind: rewrite(cluster, kind, lambda data: encode([-5.0, *data[1:]])),
    lambda cluster, kind: rewrite(cluster, kind, lambda data: encode([data[0], "another boot", *data[2:]])),
    lambda cluster, kind: rewrite(cluster, kind, lambda data: encode([*data[:2], -1, "a\nb", ""])),
    lambda cluster, kind: rewrite(cluster, kind, lambda _: b"\xc1"),
)


@pytest.mark.ci
def test_a_lease_that_cannot_be_ours_or_a_clock_that_was_set_holds_nobody_up(rig: ClusterRig):
    term, lock = rig.a.campaign("A", 30.0), rig.a.acquire_lock("k", "holder", 30.0)
    for number, spoil in enumerate(SPOILERS):
        rig.a.register(info(pid=number), 30.0)
        for kind in LEASES:
            spoil(rig.a, kind)
        assert (rig.a.leader(), rig.a.nodes()) == (None, ()), number
        assert (rig.a.renew(term, 30.0), rig.a.release_lock(lock)) == (False, False), number
        before = term, lock
        term, lock = rig.a.campaign("A", 30.0), rig.a.acquire_lock("k", f"holder-{number}", 30.0)
        assert (term.number, lock.number > before[1].number) == (before[0].number + 1, True)


def test_unreadable_entries_are_reported(rig: ClusterRig, caplog):
    rig.a.register(info("good"), 30.0)
    write(rig.a, *(Put(kind, "term", b"\xc1", position=30_000, from_now=True) for kind in LEASES))
    assert rig.a.nodes() == (info("good"),)
    assert rig.a.campaign("A", 30.0)
    assert rig.a.acquire_lock("term", "h", 30.0)
    assert caplog.text.count("is malformed") == 3


def test_nodes_that_cannot_be_ours_are_left_out(rig: ClusterRig):
    rig.a.register(info("good"), 100.0)
    hostile = (
        ["", "b"],
        ["n", ""],
        ["x" * 300, "b"],
        ["n\n", "b"],
        ["n", "b", "\0"],
        ["n", "b", "h", -5],
        ["n", "b", "h", 5, "v", "s", 2**63 - 1],
        [5],
    )
    for number, fields in enumerate(hostile):
        described = encode([*fields, *["n", "b", "h", 1, "v", "s", 1][len(fields) :]])
        data = encode([100.0, rig.a._machine, described])
        write(rig.a, Put("member", str(number), data, position=100_000, from_now=True))
    assert rig.a.nodes() == (info("good"),)


def test_fields_of_a_later_version_are_passed_over(rig: ClusterRig):
    term, lock = rig.a.campaign("A", 30.0), rig.a.acquire_lock("k", "h", 30.0)
    rig.a.register(info(), 30.0)
    for kind in ("cluster", *LEASES):
        rewrite(rig.a, kind, lambda data: encode([*data, {"more": 1}]))
    rig.a.broadcast(b"x")
    assert (rig.b.leader(), rig.b.nodes()) == (term, (info(),))
    assert rig.a.renew(term, 30.0)
    assert rig.b.release_lock(lock)


def test_damaged_numbers_or_another_cluster_are_reported_and_grant_nothing(rig: ClusterRig):
    cluster = rig.a
    term, lock = cluster.campaign("A", 30.0), cluster.acquire_lock("k", "h", 30.0)
    for damage, words in (
        (Put("cluster", "terms", encode([-1])), "damaged; restore"),
        (Put("cluster", "terms", encode([2**63 - 1])), "damaged; restore"),
        (Put("cluster", "locks", b"\xc1"), "damaged; restore"),
        (Put("cluster", "id", encode([""])), "damaged; restore"),
        (Drop("cluster", "terms"), "deleted; restore"),
        (Put("cluster", "id", encode(["another"])), "replaced by another; start the node again"),
        (Sweep("cluster"), "emptied"),
    ):
        write(cluster, *first_entries(cluster.cluster_id, 1, 1))
        write(cluster, damage)
        before = [entries_of(cluster, kind) for kind in ("cluster", "message", *LEASES)]
        for call in (
            cluster.leader,
            cluster.nodes,
            lambda: cluster.campaign("B", 10.0),
            lambda: cluster.resign(term),
            lambda: cluster.acquire_lock("k2", "h", 10.0),
            lambda: cluster.release_lock(lock),
            lambda: cluster.register(info(), 10.0),
            lambda: cluster.unregister("b"),
            lambda: cluster.broadcast(b"x"),
        ):
            with pytest.raises(ClusterUnavailable, match=words):
                call()
        assert [entries_of(cluster, kind) for kind in ("cluster", "message", *LEASES)] == before
    write(cluster, Sweep("term"))
    with pytest.raises(ClusterUnavailable, match="emptied"):
        cluster.renew(term, 30.0)


def test_the_broadcasts_numbers_are_missed(rig: ClusterRig):
    for damage, words in (
        (Drop("cluster", "sent"), "numbers were deleted"),
        (Put("cluster", "sent", encode([5, [["x"]]])), "numbers are damaged"),
    ):
        write(rig.a, damage)
        with pytest.raises(ClusterUnavailable, match=words):
            rig.a.broadcast(b"x")


def test_a_broadcast_over_the_limit_is_left_out_and_the_next_arrives(rig: ClusterRig):
    inbox = Inbox(rig, rig.a)
    write(
        rig.a, Put("message", "1", bytes(BROADCAST_MAX_BYTES + 1), position=1), Put("cluster", "sent", encode([1, []]))
    )
    sent = [bytes(BROADCAST_MAX_BYTES), b"\\'\"%s%(x)s;--" * 100]
    for message in sent:
        rig.a.broadcast(message)
    assert inbox.wait(2) == sent


def test_no_two_names_are_equal_but_the_same(rig: ClusterRig):
    names = ("k ", " k", "k", "K", "\u1e31", "\u00f1", "n\u0303")
    for number, name in enumerate(names):
        assert rig.a.acquire_lock(name, f"h{number}", 30.0) is not None
        rig.a.register(replace(info(), boot_id=name), 30.0)
    for number, name in enumerate(names):
        assert len(rig.a.nodes()) == len(names) - number
        rig.a.unregister(name)


def test_own_election_gets_a_higher_term_after_a_restore_from_before_the_first_lock(rig: ClusterRig, monkeypatch):
    terms, numbers = LockTerms(rig.a, "election"), []
    for hours in (1, 2):
        monkeypatch.setattr("callboard.core.cluster.fencing.ORIGIN_MS", -hours * HOUR_MS)  # as if time had passed
        write(rig.a, *first_entries(rig.a.cluster_id))
        terms.resign(term := terms.campaign("A", 30.0))
        numbers.append(term.number)
    assert numbers[0] < numbers[1]


def test_numbers_that_were_carried_over_go_on(rig: ClusterRig):
    write(rig.a, *first_entries(rig.a.cluster_id, 41, 2**60))
    assert rig.b.campaign("A", 30.0).number == 42
    assert rig.b.acquire_lock("k", "h", 30.0).number == 2**60 + 1


# Between a read and its write


def test_a_renewal_whose_answer_was_lost_is_followed_by_one_that_holds(rig: ClusterRig):
    term = rig.a.campaign("A", 30.0)
    store = rig.a._renewals

    def unanswered(*arguments, **options):
        del store.apply_changes
        store.apply_changes(*arguments, **options)
        raise StoreUnavailable("job store: no answer")

    store.apply_changes = unanswered
    with pytest.raises(ClusterUnavailable, match="no answer"):
        rig.a.renew(term, 30.0)
    assert rig.a.renew(term, 30.0) is True
    assert rig.b.renew(term, 30.0) is True, "the term itself is what counts, whoever brings it"
    assert rig.a.renew(term, 30.0) is True


def test_a_campaign_that_was_overtaken_is_lost(rig: ClusterRig):
    before_next_write(rig.a, lambda: rig.b.campaign("B", 30.0))
    assert rig.a.campaign("A", 30.0) is None
    assert rig.a.leader().owner == "B"


def test_a_campaign_loses_against_a_renewal_that_was_under_way(rig: ClusterRig):
    term = rig.b.campaign("B", 30.0)
    shift(rig.a, "term", -60_000)
    before_next_write(rig.a, lambda: shift(rig.b, "term", 60_000))
    assert rig.a.campaign("A", 30.0) is None
    assert leads(rig.a, term)


def test_a_whole_term_or_lock_in_between_gets_its_number_alone(rig: ClusterRig):
    write(rig.a, *first_entries(rig.a.cluster_id, 0, 2**60))  # ahead of the clock
    before_next_write(rig.a, lambda: rig.b.release_lock(rig.b.acquire_lock("k", "other", 30.0)))
    assert rig.a.acquire_lock("k", "h", 30.0).number == 2**60 + 2
    before_next_write(rig.a, lambda: rig.b.resign(rig.b.campaign("B", 30.0)))
    assert rig.a.campaign("A", 30.0).number == 2


def test_a_late_resignation_or_release_ends_nothing_of_the_next(rig: ClusterRig):
    term, lock = rig.a.campaign("A", 30.0), rig.a.acquire_lock("k", "h", 30.0)
    before_next_write(rig.a, lambda: (rig.b.resign(term), rig.b.campaign("B", 30.0)), "_renewals")
    rig.a.resign(term)
    assert rig.a.leader() is not None
    before_next_write(rig.a, lambda: (rig.b.release_lock(lock), rig.b.acquire_lock("k", "next", 30.0)))
    assert rig.a.release_lock(lock) is False
    assert rig.a.acquire_lock("k", "h", 30.0) is None


def test_a_broadcast_that_was_overtaken_gets_the_next_number(rig: ClusterRig):
    before_next_write(rig.a, lambda: rig.b.broadcast(b"first"))
    rig.a.broadcast(b"second")
    assert rig.a.messages_after(0, 10) == [(1, b"first"), (2, b"second")]


def test_writer_that_always_conflicts_gives_up_with_a_reason(rig: ClusterRig, monkeypatch):
    def overtake():
        rig.b.broadcast(b"other")
        before_next_write(rig.a, overtake)

    monkeypatch.setattr(kv, "TRIES_MAX", 3)
    before_next_write(rig.a, overtake)
    with pytest.raises(ClusterUnavailable, match="conflicted 3 times"):
        rig.a.broadcast(b"mine")


@pytest.mark.ci
def test_many_who_send_and_lock_at_once_all_get_through(rig: ClusterRig):
    clients = [rig.another() for _ in range(12)]
    barrier = threading.Barrier(len(clients))

    def operation(number: int) -> int:
        barrier.wait(rig.wait_s)
        clients[number].broadcast(b"%d" % number)
        return clients[number].acquire_lock(f"k{number}", "h", 30.0).number

    with ThreadPoolExecutor(len(clients)) as pool:
        assert len({*pool.map(operation, range(len(clients)))}) == len(clients)
    assert len({body for _, body in rig.a.messages_after(0, 100)}) == len(clients)


# Members


def test_a_leaders_renewals_keep_it_a_member_on_a_server(rig: ClusterRig):
    if not rig.a._keeps_member:
        pytest.skip("to register costs no round trip")
    rig.a.register(info(), 30.0)
    term = rig.a.campaign(info().boot_id, 30.0)
    for _ in range(2):
        [before] = entries_of(rig.a, "member")
        assert rig.a.renew(term, 30.0)
        [after] = entries_of(rig.a, "member")
        assert (after.version != before.version, after.position >= before.position, after.data) == (
            True,
            True,
            before.data,
        )
    rig.b.unregister(info().boot_id)
    assert rig.a.renew(term, 30.0)
    assert rig.a.nodes() == ()


def test_poll_sees_each_expiry_among_many_expired_members(rig: ClusterRig):
    for number in range(12):
        rig.a.register(info(f"n{number}"), 600.0)
    seen = [rig.b.poll()[0]]
    for entry in entries_of(rig.a, "member"):
        write(rig.a, Put("member", entry.id, None, position=entry.position - HOUR_MS))
        seen.append(rig.b.poll()[0])
    assert len(set(seen)) == len(seen)


def test_renewal_removes_expired_members_and_joining_removes_future_ones(rig: ClusterRig):
    for name in ("stays", "over", "future"):
        rig.a.register(info(name), 600.0)
    write(rig.a, Put("member", "boot-over", None, position=1), Put("member", "boot-future", None, position=1 << 50))
    rig.a.register(info("stays"), 600.0)
    assert "boot-over" not in {entry.id for entry in entries_of(rig.a, "member")}
    rig.a.register(info("joins"), 600.0)
    assert {entry.id for entry in entries_of(rig.a, "member")} == {"boot-stays", "boot-joins"}


# Bounds


def sizes(cluster) -> tuple[int, int]:
    kept = entries_of(cluster, "message")
    return len(kept), sum(len(entry.data) for entry in kept)


def test_broadcasts_are_capped_by_number(rig: ClusterRig, monkeypatch):
    monkeypatch.setattr(broadcasts, "MESSAGES_MAX", 20)
    for n in range(30):
        rig.a.broadcast(b"%d" % n)
    assert sizes(rig.a)[0] == 20


def test_broadcasts_are_capped_by_size(rig: ClusterRig, monkeypatch):
    monkeypatch.setattr(broadcasts, "MESSAGES_MAX_BYTES", 1_000)
    for _ in range(20):
        rig.a.broadcast(b"x" * 99)
    assert sizes(rig.a) == (10, 990)
    rig.a.broadcast(b"x" * 5_000)
    assert sizes(rig.a) == (1, 5_000)


def test_broadcasts_are_capped_by_age(rig: ClusterRig):
    def pass_time(by_ms: int) -> None:
        [number, stretches] = decode(next(entry for entry in entries_of(rig.a, "cluster") if entry.id == "sent").data)
        write(rig.a, Put("cluster", "sent", encode([number, [[*one[:2], one[2] - by_ms] for one in stretches]])))

    for _ in range(5):
        rig.a.broadcast(b"old")
    pass_time(500_000)
    rig.a.broadcast(b"young")
    assert sizes(rig.a)[0] == 6
    pass_time(110_000)
    rig.a.broadcast(b"new")
    assert sizes(rig.a)[0] == 2


def test_subscriber_behind_the_cap_gets_the_rest_and_continues(rig: ClusterRig, monkeypatch):
    monkeypatch.setattr(broadcasts, "MESSAGES_MAX", 5)
    inbox = Inbox(rig, rig.a)
    with rig.a._follower._wake:  # the follower can't begin a round meanwhile
        for n in range(20):
            rig.b.broadcast(b"%d" % n)
    last = eventually(lambda: b"19" in inbox.got and list(inbox.got), rig.wait_s, "the newest broadcast arrives")
    assert len(last) == len(set(last))


def test_one_lock_more_than_the_limit_is_refused_and_expired_ones_make_room(rig: ClusterRig, monkeypatch):
    monkeypatch.setattr(kv, "LOCKS_MAX", 3)
    tokens = [rig.a.acquire_lock(f"k{n}", "h", 30.0) for n in range(3)]
    with pytest.raises(ClusterUnavailable, match="limit"):
        rig.a.acquire_lock("one more", "h", 30.0)
    assert rig.a.acquire_lock("k0", "h", 30.0).number == tokens[0].number
    assert rig.a.acquire_lock("k0", "other", 30.0) is None
    write(rig.a, Put("lock", "k2", None, position=1))
    assert rig.a.acquire_lock("one more", "h", 30.0).number > tokens[2].number
    assert {entry.id for entry in entries_of(rig.a, "lock")} == {"k0", "k1", "one more"}


def test_one_node_more_than_the_limit_is_refused_and_those_that_are_in_stay(rig: ClusterRig, monkeypatch):
    monkeypatch.setattr(kv, "NODES_MAX", 2)
    rig.a.register(info("a"), 30.0)
    rig.a.register(info("b"), 30.0)
    with pytest.raises(ClusterUnavailable, match="limit"):
        rig.a.register(info("c"), 30.0)
    rig.a.register(info("a"), 30.0)
    assert rig.a.nodes() == (info("a"), info("b"))
