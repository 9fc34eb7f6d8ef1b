"""The suite sees the bugs that it is there for: each is planted in the key-value cluster, and makes a test fail.

All stores share that code, so the memory store serves.
"""

import pytest
from cluster_kit import ClusterRig, kv_place
from planting import CheckedPatch, in_python
from suites import suite

from callboard.backends.cluster.kv import KvCluster
from callboard.backends.cluster.memory import MemoryCluster
from callboard.core.cluster import broadcasts, leases
from callboard.core.cluster.counters import Counter

broadcast = suite("test_cluster_broadcast")
election = suite("test_cluster_election")
kv = suite("test_cluster_kv")
locks = suite("test_cluster_locks")
members = suite("test_cluster_members")

EXPIRY = election.test_loser_is_notified_of_a_dead_winner_only_after_its_ttl
VOID = kv.test_a_lease_that_cannot_be_ours_or_a_clock_that_was_set_holds_nobody_up
LATE = kv.test_a_late_resignation_or_release_ends_nothing_of_the_next
ALONE = kv.test_a_whole_term_or_lock_in_between_gets_its_number_alone


def numbers_of_a_key_grow(rig):
    locks.test_numbers_of_a_key_only_grow_whatever_ended_the_lock(rig, "release")


MUTANTS = {
    "terms never end": (leases.live, "entry.position <= now.ms or ", "", EXPIRY),
    "locks never end": (
        leases.live,
        "entry.position <= now.ms or ",
        "",
        locks.test_a_lock_ends_with_its_ttl_and_not_before,
    ),
    "members never go": (
        leases.description,
        "live(entry, now)",
        "entry and lease_of(entry)",
        members.test_silent_member_expires_and_the_watch_fires,
    ),
    "a lease from the future holds": (leases.live, "<= now.ms + _SLACK_MS", "", VOID),
    "a lease of another boot holds": (leases.live, "lease.machine != now.machine or ", "", VOID),
    "numbers of terms do not grow": (
        Counter.draw,
        "encode([number])",
        "encode([self.last])",
        election.test_loser_is_notified_when_the_winner_resigns,
    ),
    "numbers of locks do not grow": (leases.acquisition, "now), drawn)", "now),)", numbers_of_a_key_grow),
    "a term's number is given twice": (leases.campaign, "(entry)), unchanged)", "(entry)),)", ALONE),
    "a lock's number is given twice": (leases.acquisition, "(entry)), unchanged)", "(entry)),)", ALONE),
    "elects two": (
        leases.campaign,
        "in_force(entry, now) is not None",
        "False",
        election.test_of_many_at_once_one_wins,
    ),
    "elects over a renewal": (
        leases.campaign,
        "Expect(TERM, TERM, _version(entry)), unchanged",
        "unchanged,",
        kv.test_a_campaign_loses_against_a_renewal_that_was_under_way,
    ),
    "leadership is remembered": (
        KvCluster.leader,
        "return leases",
        "return self._written[0] or leases",
        election.test_leader_is_read_from_the_backend_and_not_cached,
    ),
    "renews what is over": (
        leases.renewal,
        ", unexpired=True",
        "",
        election.test_a_renewal_after_the_end_is_refused_even_if_nobody_else_leads,
    ),
    "renews whatever was written since": (leases.renewal, "Expect(TERM, TERM, version, unexpired=True),", "", VOID),
    "renews whatever the handle": (
        leases.same,
        "other.handle",
        "one.handle",
        election.test_a_term_that_was_never_granted_neither_renews_nor_resigns,
    ),
    "renews any term by the version it knows": (
        KvCluster._renew,
        "leases.same(written[0], term) and ",
        "",
        election.test_an_old_term_of_the_same_owner_does_not_end_its_new_one,
    ),
    "renews for the first ttl": (
        KvCluster._prolong,
        "term._replace(ttl_s=ttl_s)",
        "term",
        election.test_a_renewal_counts_from_when_it_was_made,
    ),
    "gives up after a lost answer": (
        KvCluster._renew,
        "read.entry is None or",
        "True or",
        kv.test_a_renewal_whose_answer_was_lost_is_followed_by_one_that_holds,
    ),
    "resigns any term": (
        KvCluster._resign,
        "or not leases.holds(term, read.entry, read.now)",
        "",
        election.test_deposed_leader_can_neither_renew_nor_end_the_next_term,
    ),
    "resigns late": (leases.resignation, "Expect(TERM, TERM, version),", "", LATE),
    "tells nobody of terms": (leases.outlook, "held is not None, ", "", EXPIRY),
    "tells nobody of changed members": (
        leases.registration,
        "(put, TOUCH)",
        "(put,)",
        members.test_existing_watch_fires_on_each_change,
    ),
    "looks at the first members only": (
        KvCluster.poll,
        "len(first) < read.total",
        "False",
        kv.test_poll_sees_each_expiry_among_many_expired_members,
    ),
    "locks for whoever comes": (
        leases.acquisition,
        "held.holder != wanted.holder",
        "False",
        locks.test_a_lock_excludes_others_and_not_other_locks,
    ),
    "lets two in": (leases.acquisition, "held is None", "True", locks.test_only_one_is_inside_however_many_try),
    "releases whoever holds": (
        leases.release,
        "token.holder",
        "held.holder",
        locks.test_a_lock_is_not_released_by_another,
    ),
    "releases whatever the number": (
        leases.release,
        "token.number",
        "held.number",
        locks.test_a_lock_is_not_released_by_another,
    ),
    "releases late": (leases.release, "Expect(LOCK, token.key, _version(entry), unexpired=True),", "", LATE),
    "delivers what was sent before": (
        KvCluster._newest,
        "broadcasts.newest(entries)",
        "0",
        broadcast.test_broadcast_before_subscribing_is_not_delivered,
    ),
    "delivers twice": (
        KvCluster.messages_after,
        "number, limit)).entries[0]",
        (
            "number // 2, limit)).entries[0]; "
            "entries = [one._replace(position=2 * one.position + k) for one in entries for k in (0, 1)]"
        ),
        broadcast.test_every_subscriber_gets_each_message_once_in_order_the_senders_own_too,
    ),
    "drops doubles": (
        KvCluster._broadcast,
        "    for _ in",
        "    if message in dict(self.messages_after(0, 9)).values():\n        return\n    for _ in",
        broadcast.test_the_same_message_sent_twice_arrives_twice,
    ),
    "numbers two broadcasts alike": (
        broadcasts.sending,
        "Expect(KIND, SENT, entries[0].version),",
        "",
        kv.test_a_broadcast_that_was_overtaken_gets_the_next_number,
    ),
    "keeps the last broadcast only": (
        broadcasts.sending,
        "number - MESSAGES_MAX",
        "number - 1",
        kv.test_many_who_send_and_lock_at_once_all_get_through,
    ),
    "keeps old broadcasts": (broadcasts._is_over, "or not young ", "", kv.test_broadcasts_are_capped_by_age),
}


def run(test, wait_s: float) -> None:
    cluster = MemoryCluster()
    rig = ClusterRig(kv_place("memory", lambda: cluster, 0.2, shared=False), wait_s=wait_s)
    try:
        test(rig)
    finally:
        rig.close()


@pytest.mark.parametrize("name", MUTANTS)
def test_the_suite_catches(name, monkeypatch):
    *bug, test = MUTANTS[name]
    monkeypatch.setattr("callboard.core.cluster.fencing.ORIGIN_MS", 2**62)  # else the clock may hide a broken counter
    in_python(*bug, monkeypatch)
    with pytest.raises(AssertionError):
        run(test, 1.0)


@pytest.mark.parametrize("test", dict.fromkeys(test for *_, test in MUTANTS.values()), ids=lambda test: test.__name__)
def test_suite_passes_without_mutants(test):
    run(test, 5.0)


def test_every_mutant_applies():
    for *bug, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            in_python(*bug, patch)
