"""The suite catches the bugs that the etcd cluster could have: each is planted in the text of one of its methods.

That the checks pass without them is seen where they are tests.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import cluster_kit
import pytest
from cluster_kit import ClusterRig
from planting import CheckedPatch, in_python
from suites import suite

from callboard.backends.cluster.etcd import backend
from callboard.backends.cluster.etcd.backend import EtcdCluster
from callboard.backends.cluster.etcd.operations import EtcdTerms

if TYPE_CHECKING:
    from pathlib import Path

broadcast = suite("test_cluster_broadcast")
election = suite("test_cluster_election")
locks = suite("test_cluster_locks")
members = suite("test_cluster_members")

WHOSE = "same = held is not None and (held.number, held.owner, held.handle) == (term.number, term.owner, term.handle)"
MUTANTS = {
    "releases whoever holds": (
        EtcdCluster._release_lock,
        ", ask.has_value(at, token.holder.encode())",
        "",
        locks.test_a_lock_is_not_released_by_another,
    ),
    "releases whatever the number": (
        EtcdCluster._release_lock,
        "ask.created(at, token.number), ",
        "",
        locks.test_a_lock_is_not_released_by_another,
    ),
    "locks for whoever comes": (
        EtcdCluster._acquire_lock,
        "kv.value != holder.encode()",
        "False",
        locks.test_a_lock_excludes_others_and_not_other_locks,
    ),
    "locks without a lease": (
        EtcdCluster._lock_as,
        "ask.put(at, holder.encode(), lease)",
        "ask.put(at, holder.encode())",
        locks.test_a_lock_ends_with_its_ttl_and_not_before,
    ),
    "locks what was just locked": (
        EtcdCluster._lock_as,
        "self._transact(same, ",
        "self._transact(",
        locks.test_only_one_is_inside_however_many_try,
    ),
    "numbers locks alike": (
        EtcdCluster._lock_as,
        "done.revision if",
        "1 if",
        partial(locks.test_numbers_of_a_key_only_grow_whatever_ended_the_lock, after="release"),
    ),
    "elects two": (
        EtcdTerms._campaign,
        "ask.created(self._term_key, 0),",
        "",
        election.test_of_many_at_once_one_wins,
    ),
    "a term without a lease": (
        EtcdTerms._campaign,
        "granted_s), lease)]",
        "granted_s))]",
        election.test_loser_is_notified_of_a_dead_winner_only_after_its_ttl,
    ),
    "numbers terms alike": (
        EtcdTerms._campaign,
        "done.revision if",
        "1 if",
        election.test_loser_is_notified_when_the_winner_resigns,
    ),
    "leadership is cached": (
        EtcdTerms.leader,
        "found = self._transact",
        "found = self._was = getattr(self, '_was', None) or self._transact",
        election.test_leader_is_read_from_the_backend_and_not_cached,
    ),
    "renews the lease without a look at the key": (
        EtcdTerms._renew,
        "held = self._held(term)",
        "if lease:\n            return kept\n        held = self._held(term)",
        election.test_deleted_lease_is_not_renewed_and_the_next_has_a_higher_number,
    ),
    "renews by the owner alone": (
        EtcdTerms._held,
        WHOSE,
        "same = held is not None and held.owner == term.owner",
        election.test_an_old_term_of_the_same_owner_does_not_end_its_new_one,
    ),
    "resigns any term": (
        EtcdTerms._held,
        WHOSE,
        "same = held is not None",
        election.test_deposed_leader_can_neither_renew_nor_end_the_next_term,
    ),
    "a stale watch of terms": (
        EtcdCluster.poll,
        "return (term and term.create_revision",
        "return (0",
        election.test_loser_is_notified_of_a_dead_winner_only_after_its_ttl,
    ),
    "a stale watch of members": (
        EtcdCluster.poll,
        "last and last.mod_revision",
        "0",
        members.test_existing_watch_fires_on_each_change,
    ),
    "members never go": (
        EtcdCluster._members_lease,
        "grant(seconds)",
        "grant(3_600)",
        members.test_silent_member_expires_and_the_watch_fires,
    ),
    "delivers what was sent before": (
        EtcdCluster._newest,
        ".revision",
        ".revision * 0",
        broadcast.test_broadcast_before_subscribing_is_not_delivered,
    ),
    "names broadcasts alike": (
        EtcdCluster._broadcast,
        "secrets.token_hex(16).encode()",
        "b'one'",
        broadcast.test_the_same_message_sent_twice_arrives_twice,
    ),
    "keeps few broadcasts": (
        EtcdCluster._broadcast,
        "MESSAGES_MAX)",
        "1)",
        broadcast.test_a_flood_from_many_arrives_whole_at_every_subscriber,
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_the_suite_catches(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    method, old, new, check = MUTANTS[name]
    in_python(method, old, new, monkeypatch)
    monkeypatch.setattr(backend, "POLL_S", 0.2)
    rig = replace(ClusterRig(cluster_kit.etcd_place(tmp_path)), wait_s=3.0)
    try:
        with pytest.raises(AssertionError):
            check(rig)
    finally:
        rig.close()


def test_every_mutant_applies():
    for *bug, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            in_python(*bug, patch)
