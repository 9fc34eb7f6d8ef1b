"""The store calls of a leader and a second node on PostgreSQL, for jobs that a push can't dispatch."""

from __future__ import annotations

import queue
from contextlib import ExitStack, closing

import pytest
from kit import eventually
from postgresqlkit import WAIT_S, opened, prepare
from servers import shared

from callboard.actors.leader.rounds import Rounds
from callboard.backends.store.sql import leader_wait
from callboard.backends.store.sql.node import NodePart
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec


class Cluster:
    """The second node has the slots for the queue. Jobs run until they are told to end."""

    def __init__(self, bench, monkeypatch, cleanup, slots):
        self.bench, self.calls = bench, []
        self.started, self.may_end = queue.Queue(), queue.Queue()
        bench.handler = lambda job: (self.started.put(job.id), self.may_end.get(timeout=WAIT_S))[1]
        url, memory = cleanup.enter_context(shared.database("postgresql", prepare)), bench.store
        cleanup.callback(setattr, bench, "store", memory)
        patient = {"lease_ttl_s": 60.0, "session_ttl_s": 60.0, "per_slot": 1}
        for name, served in (("leader", "other"), ("n2", "default")):
            bench.store = cleanup.enter_context(closing(opened(url)))
            bench.node(name, slots, served, **patient)
            bench.nodes[0].events.wait("dispatcher.term_begun")
        cleanup.callback(bench.close)
        cleanup.callback(lambda: [self.may_end.put(None) for _ in range(20)])
        self.rounds = bench.nodes[0]._parts.directory.ref("dispatcher")._actor_weakref()._rounds
        eventually(lambda: "default" in self.rounds.state.rules and self.rounds.state.idle, WAIT_S, "the leader waits")
        self.record(monkeypatch, leader_wait, "_wait")
        self.record(monkeypatch, Rounds, "_survey")
        take = NodePart.take

        def fetch(*args):
            jobs = take(*args)
            self.calls += ["fetch"] if jobs and args[-1] is None else []
            return jobs

        monkeypatch.setattr(NodePart, "take", fetch)

    def record(self, monkeypatch, owner, name):
        method = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *args, **more: self.calls.append(name) or method(*args, **more))

    def calls_until_start(self, cause):
        """Return the calls that one job needs. A poll may add some, so this is the least of several jobs."""
        found = []
        for number in range(5):
            self.calls.clear()
            cause(number)
            self.started.get(timeout=WAIT_S)
            eventually(lambda: self.rounds.state.waits, WAIT_S, "the leader waits again")
            found.append(list(self.calls))
        return min(found, key=len)


@pytest.fixture
def cluster(bench, monkeypatch):
    with ExitStack() as cleanup:
        yield lambda slots: Cluster(bench, monkeypatch, cleanup, slots)


def test_a_backlogs_job_takes_one_write_of_the_leader_and_no_fetch(bench, cluster):
    made = cluster(1)
    bench.push(9)
    made.started.get(timeout=WAIT_S)
    assert made.calls_until_start(lambda _number: made.may_end.put(None)) == ["_survey"]


def test_a_tenants_job_needs_no_survey_while_most_slots_are_free(bench, cluster, monkeypatch):
    monkeypatch.setattr("callboard.actors.leader.queue_cache.SLOTS_S", 0.0)  # it may have read them before n2 came
    made = cluster(20)
    gate = pack_key_spec(KeySpec("default", tenant=Tenant("t")))
    bench.push(1, "first", gate=gate)
    made.started.get(timeout=WAIT_S)
    assert made.calls_until_start(lambda number: bench.push(1, f"j{number}-", gate=gate)) == []
