"""The public cluster objects on every backend: members, locks, election, broadcasts, as a program uses them."""

from __future__ import annotations

import queue
import threading
from contextlib import ExitStack
from itertools import pairwise
from types import SimpleNamespace

import clusterobjects
import pytest
from forkkit import run_forking
from kit import eventually

import callboard
from callboard.backends.clock import SystemClock
from callboard.config.stores import open_cluster
from callboard.config.version import VERSION
from callboard.core.cluster.election import Role
from callboard.distributed.cluster import MEMBER_TTL_S
from callboard.testing import FakeClock

url = clusterobjects.url
WAIT_S = 20.0
TTL_S = 1.0
"""Of what a test waits to see expire."""
LASTING_S = 30.0
"""The ttl of what must not expire: longer than any wait, so what ends sooner was given up."""


@pytest.fixture
def pair(url):
    """Two programs' objects on one cluster."""
    with callboard.cluster_from_url(url, "a") as a, callboard.cluster_from_url(url, "b") as b:
        yield a, b


@pytest.fixture
def clock(pair):
    """The clock of both programs, which the test moves. Memory and SQLite go by it too, servers by their own."""
    given = FakeClock()
    for cluster in pair:
        cluster._clock = given
    return given


class Recorder:
    """Records the calls of an election's callback, in order."""

    def __init__(self):
        self._calls = queue.Queue()

    def __call__(self, term):
        self._calls.put(term)

    def next(self):
        return self._calls.get(timeout=WAIT_S)

    def empty(self):
        return self._calls.empty()


def names(cluster):
    return sorted(info.node for info in cluster.nodes())


def test_members_come_go_and_are_replaced(pair):
    a, b = pair
    a.register("a", {"host": "here", "pid": 7})
    b.register("b")
    assert names(a) == names(b) == ["a", "b"]
    (first,) = [info for info in b.nodes() if info.node == "a"]
    assert (first.host, first.pid, first.version) == ("here", 7, VERSION)
    a.register("a", callboard.NodeInfo("a", "another-life", host="there"))
    (again,) = [info for info in b.nodes() if info.node == "a"]
    assert (again.host, again.boot_id) == ("there", "another-life")
    b.unregister("a")  # not b's to remove
    assert names(b) == ["a", "b"]
    a.unregister("a")
    a.unregister("a")
    assert names(b) == ["b"]
    b.close()
    assert names(a) == []


@pytest.mark.commit("postgresql")
def test_a_member_stays_one_past_its_ttl(pair, clock, monkeypatch):
    a, b = pair
    until_s, passed = clock.boot_s() + 2.5 * MEMBER_TTL_S, threading.Event()
    seen, registered, register = set(), [], a._backend().register

    class Pause(threading.Event):
        """The member's pauses pass on the given clock; the other program checks at the end of each."""

        def wait(self, timeout):
            if clock.boot_s() > until_s:
                passed.set()
                return super().wait()
            clock.advance(timeout)
            seen.add(tuple(names(b)))
            return self.is_set()

    def recording(info, ttl_s):
        register(info, ttl_s)
        registered.append((clock.boot_s(), ttl_s))

    monkeypatch.setattr(
        "callboard.distributed.cluster.threading", SimpleNamespace(Event=Pause, Thread=threading.Thread)
    )
    monkeypatch.setattr(a._backend(), "register", recording)
    a.register("a")
    assert passed.wait(WAIT_S)
    assert seen == {("a",)}
    assert registered[-1][0] > until_s
    assert all(next_s < at_s + ttl_s for (at_s, ttl_s), (next_s, _) in pairwise(registered))


@pytest.mark.ci
def test_locks_exclude_expire_and_are_released_by_their_token_alone(pair):
    a, b = pair
    first = a.acquire_lock("door", 30)
    assert first is not None
    assert a.acquire_lock("door", 30) is None
    assert b.acquire_lock("door", 30) is None
    assert not b.release_lock(first._replace(number=first.number + 1))
    assert b.release_lock(first)  # whoever has the token
    assert not a.release_lock(first)
    second = b.acquire_lock("door", TTL_S)
    assert second.number > first.number
    third = eventually(lambda: a.acquire_lock("door", 30), WAIT_S, "the lock has expired")
    assert third.number > second.number
    assert not b.release_lock(second)
    assert a.release_lock(third)


def test_one_leads_and_the_other_follows_when_it_stops(pair):
    a, b = pair
    of_a, of_b = Recorder(), Recorder()
    a.start_election(of_a, ttl=LASTING_S)
    first = of_a.next()
    assert (first.owner, 0.0 < a.trust_left_s() < first.ttl_s) == ("a", True)
    b.start_election(of_b, ttl=LASTING_S)
    a.stop_election()
    assert of_a.next() is None
    assert a.trust_left_s() == 0.0
    second = of_b.next()
    assert (second.owner, second.number > first.number) == ("b", True)
    b.close()
    assert of_b.next() is None
    assert of_a.empty()
    assert of_b.empty()


def was_refused_at(cluster, now_s):
    """Return whether a program has campaigned at this instant, and lost."""
    state = cluster._candidacy[0]._state
    return (state.role, state.campaigned_s) == (Role.FOLLOWER, now_s)


@pytest.mark.ci
@pytest.mark.commit("memory")
def test_a_leader_is_renewed_past_its_ttl_while_the_other_waits(pair, clock, monkeypatch):
    """That a server counts a lock's ttl from its renewal is in test_cluster_locks.py."""
    monkeypatch.setattr("callboard.distributed.election.IDLE_S", 0.01)  # how soon they see that the clock has moved
    a, b = pair
    of_a, of_b = Recorder(), Recorder()
    a.start_election(of_a, ttl=LASTING_S)
    term = of_a.next()
    trust_s = a.trust_left_s()
    b.start_election(of_b, ttl=LASTING_S)
    renewals, backend = [], a._candidacy[1]
    acquire = backend.acquire_lock

    def recording(key, holder, ttl_s):
        if holder == term.handle:
            renewals.append(ttl_s)
        return acquire(key, holder, ttl_s)

    monkeypatch.setattr(backend, "acquire_lock", recording)
    eventually(lambda: was_refused_at(b, clock.boot_s()), WAIT_S, "b is refused")
    for _ in range(7):
        clock.advance(0.4 * term.ttl_s)
        eventually(lambda: a.trust_left_s() == pytest.approx(trust_s), WAIT_S, "a is renewed")
        eventually(lambda: was_refused_at(b, clock.boot_s()), WAIT_S, "b is refused again")
    assert renewals == [term.ttl_s] * 7
    assert of_a.empty()
    assert of_b.empty()
    assert a.trust_left_s() > 0.0


@pytest.mark.ci
def test_an_election_is_not_the_nodes_own(url, pair):
    a, b = pair
    of_a, of_b = Recorder(), Recorder()
    a.start_election(of_a, ttl=LASTING_S)
    b.start_election(of_b, name="another", ttl=LASTING_S)
    assert (of_a.next().owner, of_b.next().owner) == ("a", "b")
    nodes = a._backend() if url.startswith("memory:") else open_cluster(url, SystemClock())
    with ExitStack() as end:
        if nodes is not a._backend():
            end.callback(nodes.close)
        assert nodes.leader() is None
        term = nodes.campaign("a node", LASTING_S)
        assert term is not None
        nodes.resign(term)


def test_broadcasts_reach_every_program_and_nothing_else_does(pair):
    a, b = pair
    of_a, of_b = queue.Queue(), queue.Queue()
    a.subscribe(of_a.put)
    subscription = b.subscribe(of_b.put)
    a._backend().broadcast(b"what nodes say to each other")
    a.broadcast(b"\0hello")
    assert (of_a.get(timeout=WAIT_S), of_b.get(timeout=WAIT_S)) == (b"\0hello", b"\0hello")
    subscription.close()
    b.broadcast(b"again")
    assert of_a.get(timeout=WAIT_S) == b"again"
    assert of_b.empty()
    with pytest.raises(callboard.PayloadTooLarge, match="65,521"):
        a.broadcast(b"x" * 65_522)
    a.broadcast(b"x" * 65_521)
    assert len(of_a.get(timeout=WAIT_S)) == 65_521


FORKING = """
import callboard

cluster, leads = callboard.cluster_from_url(url, "parent"), threading.Event()
cluster.register("parent")
cluster.subscribe(lambda _: None)
cluster.start_election(lambda term: leads.set(), ttl=30)
assert leads.wait(20)

def lock():
    assert cluster.release_lock(cluster.acquire_lock("key", 30))

def broadcast():
    received = threading.Event()
    cluster.subscribe(lambda _: received.set())
    cluster.broadcast(b"child")
    assert received.wait(20)

def is_no_leader():
    assert cluster.trust_left_s() == 0

for operation in (lock, broadcast, is_no_leader, cluster.close):
    in_child(operation)
assert [one.node for one in cluster.nodes()] == ["parent"]
assert cluster.trust_left_s() > 0
cluster.close()
"""


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("hooks", [False, True], ids=["unreported", "reported"])
def test_a_forked_child_connects_anew_and_leaves_its_parents_roles_alone(url, hooks):
    run_forking(FORKING, url, hooks=hooks)


LISTENING = """
import callboard

cluster, leads = callboard.cluster_from_url(url, "parent"), threading.Event()
cluster.register("parent")
cluster.subscribe(lambda _: None)
cluster.start_election(lambda term: leads.set(), ttl=30)
assert leads.wait(20)
for number in range(12):  # a native library's crash depends on where the parent's threads were at the fork
    if (pid := os.fork()) == 0:
        signal.alarm(20)
        received = threading.Event()
        cluster.subscribe(lambda _: received.set())
        cluster.broadcast(b"child")
        received.wait()
        assert cluster.release_lock(cluster.acquire_lock("key", 30))
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0, f"child {number}"
cluster.close()
"""


@pytest.mark.slow
@pytest.mark.linux
def test_every_child_of_a_listening_parent_can_use_the_cluster(url):
    run_forking(LISTENING, url, hooks=True)
