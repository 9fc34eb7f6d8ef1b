"""The suite catches the bugs that the ZooKeeper cluster could have: each is planted in the text of one of its methods.

That the checks pass without them is seen where they are tests.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
import zookeeperkit
from cluster_kit import ClusterRig
from kazoo.client import KazooClient
from planting import CheckedPatch, in_python
from suites import suite

from callboard.backends.cluster.zookeeper import backend, session
from callboard.backends.cluster.zookeeper.backend import Messages, ZookeeperCluster
from callboard.backends.cluster.zookeeper.election import Election
from callboard.backends.cluster.zookeeper.leases import Alarms, Leases
from callboard.core.errors import ClusterUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

broadcast = suite("test_cluster_broadcast")
election = suite("test_cluster_election")
locks = suite("test_cluster_locks")
members = suite("test_cluster_members")

MUTANTS: dict[str, tuple[type, str, str, str, Callable[[ClusterRig], None]]] = {
    "releases whoever holds": (
        ZookeeperCluster,
        "_release_lock",
        "(grant.body, grant.number) == whose",
        "grant.number == whose[1]",
        locks.test_a_lock_is_not_released_by_another,
    ),
    "releases whatever the number": (
        ZookeeperCluster,
        "_release_lock",
        "(grant.body, grant.number) == whose",
        "grant.body == whose[0]",
        locks.test_a_lock_is_not_released_by_another,
    ),
    "locks for whoever comes": (
        ZookeeperCluster,
        "_acquire_lock",
        "lambda grant: grant.body == body",
        "lambda grant: True",
        locks.test_a_lock_excludes_others_and_not_other_locks,
    ),
    "locks by the clock of the process alone": (
        Alarms,
        "_run",
        "lease.end(lease)",
        "pass",
        locks.test_a_lock_ends_with_its_ttl_and_not_before,
    ),
    "the holder's own lock anew": (
        Leases,
        "_create",
        "pack_grant(lease.nonce, kept, body)",
        "pack_grant(lease.nonce, 0, body)",
        locks.test_the_holders_own_call_again_gets_the_same_lock_for_longer,
    ),
    "numbers locks alike": (
        Leases,
        "take",
        "return number, min",
        "return 1, min",
        partial(locks.test_numbers_of_a_key_only_grow_whatever_ended_the_lock, after="release"),
    ),
    "elects two": (
        Election,
        "_win",
        "if isinstance(problem, NodeExistsError):\n        return None",
        "if isinstance(problem, NodeExistsError):\n        return Term(1 << 40, owner, granted_s, handle)",
        election.test_of_many_at_once_one_wins,
    ),
    "a term without a session": (
        Election,
        "_end",
        "_dispose(lease.session)",
        "pass",
        election.test_loser_is_notified_of_a_dead_winner_only_after_its_ttl,
    ),
    "numbers terms alike": (
        Election,
        "_win",
        "Term(grant.number,",
        "Term(1,",
        election.test_loser_is_notified_when_the_winner_resigns,
    ),
    "leadership is cached": (
        Election,
        "leader",
        "grant, _ = self._read_grant()",
        "grant = self._was = getattr(self, '_was', None) or self._read_grant()[0]",
        election.test_leader_is_read_from_the_backend_and_not_cached,
    ),
    "renews what is not there": (
        Election,
        "renew",
        "if not ours or held.session.over:",
        "if held.session.over:",
        election.test_deleted_lease_is_not_renewed_and_the_next_has_a_higher_number,
    ),
    "renews without prolonging": (
        Election,
        "renew",
        "not self._alarms.extend(held, ttl_s)",
        "held.gone",
        election.test_a_term_that_is_renewed_stays,
    ),
    "resigns any term": (
        Election,
        "resign",
        "(grant.nonce, grant.number) == (term.handle, term.number)",
        "True",
        election.test_a_term_that_was_never_granted_neither_renews_nor_resigns,
    ),
    "a stale watch of terms": (
        ZookeeperCluster,
        "poll",
        "(self._paths.term, self._paths.members)",
        "(self._paths.members,)",
        election.test_loser_is_notified_of_a_dead_winner_only_after_its_ttl,
    ),
    "a stale watch of members": (
        ZookeeperCluster,
        "poll",
        "(self._paths.term, self._paths.members)",
        "(self._paths.term,)",
        members.test_existing_watch_fires_on_each_change,
    ),
    "members never go": (
        Alarms,
        "_run",
        "lease.end(lease)",
        "pass",
        members.test_silent_member_expires_and_the_watch_fires,
    ),
    "delivers what was sent before": (
        ZookeeperCluster,
        "_newest",
        "self._messages.newest()",
        "0",
        broadcast.test_broadcast_before_subscribing_is_not_delivered,
    ),
    "keeps few broadcasts": (
        Messages,
        "send",
        "MESSAGES_MAX:\n        self._remove(self._paths.message(number - MESSAGES_MAX))",
        "1:\n        self._remove(self._paths.message(number - 1))",
        broadcast.test_a_flood_from_many_arrives_whole_at_every_subscriber,
    ),
}


@pytest.fixture(autouse=True)
def _no_client_left(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A planted bug may forget a client: its threads would live beside all later tests."""
    opened: list[KazooClient] = []

    def recorded(*arguments: Any, **named: Any) -> KazooClient:
        opened.append(KazooClient(*arguments, **named))
        return opened[-1]

    monkeypatch.setattr(session, "KazooClient", recorded)
    yield
    for client in opened:
        client.stop()
        client.close()


@pytest.mark.parametrize("name", MUTANTS)
def test_the_suite_catches(name: str, monkeypatch: pytest.MonkeyPatch):
    owner, method, old, new, check = MUTANTS[name]
    in_python(getattr(owner, method), old, new, monkeypatch)
    monkeypatch.setattr(backend, "PRUNE_S", 0.0)
    place = zookeeperkit.open_place()
    rig = ClusterRig(place, wait_s=3.0)
    try:
        with pytest.raises(AssertionError):
            check(rig)
    finally:
        rig.close()
        place.done()


def election_key_without_a_session(patch: pytest.MonkeyPatch) -> None:
    in_python(Election._win, "pack_grant(handle, 0, body), ephemeral=True)", "pack_grant(handle, 0, body))", patch)


def test_an_election_key_that_no_session_holds_is_seen_at_once(monkeypatch: pytest.MonkeyPatch):
    election_key_without_a_session(monkeypatch)
    place = zookeeperkit.open_place()
    rig = ClusterRig(place, wait_s=3.0)
    try:
        with pytest.raises(ClusterUnavailable, match="election request failed"):
            election.test_loser_is_notified_of_a_dead_winner_only_after_its_ttl(rig)
    finally:
        rig.close()
        place.done()


def test_every_mutant_applies():
    for owner, method, old, new, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            in_python(getattr(owner, method), old, new, patch)
    with CheckedPatch.context() as patch:
        election_key_without_a_session(patch)
