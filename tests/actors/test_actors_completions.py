"""The leader leaves completions in the change feed while no job waits, if the store tells them apart."""

from __future__ import annotations

import threading

import pytest
from kit import eventually

from callboard.actors.dispatcher import Dispatcher
from callboard.actors.leader import workflows
from callboard.actors.leader.workflows import Flows
from callboard.core.limits.stored_admission import read_holders
from callboard.core.records import JobState
from callboard.core.storage.change_feed import COMPLETIONS_TOPIC
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

GATES = {"limit": KeySpec("default", ("k",)), "serial": KeySpec("default", may_wait=True, serial="k")}


class Watch:
    """A node that only notifications inform. Its job `first0` runs until it is told to end."""

    def __init__(self, bench, monkeypatch, gate):
        self.bench, self.gate, self.may_end = bench, pack_key_spec(gate), threading.Event()
        self.deferrals_s = []
        self.table = bench.store._table
        notify, defer_s = self.table.notify, Flows.defer_completions_s

        def notify_as_postgresql(topic):
            last = next(reversed(self.table.feed.values()), None) if topic == "flows" else None
            notify(COMPLETIONS_TOPIC if last is not None and last.state is JobState.COMPLETED else topic)

        def record_deferral(flows):
            self.deferrals_s.append(delay_s := defer_s(flows))
            return delay_s

        monkeypatch.setattr(self.table, "notify", notify_as_postgresql)
        monkeypatch.setattr(Flows, "defer_completions_s", record_deferral)
        monkeypatch.setattr(Dispatcher, "_handle_poll", lambda *_: None)
        monkeypatch.setattr(workflows, "POLL_S", 600.0)
        bench.handler = lambda job: job.id != "first0" or self.may_end.wait(60.0)
        node = bench.node(lease_ttl_s=30.0, session_ttl_s=30.0)
        admission = node._parts.directory.ref("dispatcher")._actor_weakref()._rounds._flows.admission
        # A leader that loads its state amid a push counts that job twice, until it has read the list again.
        eventually(lambda: not admission.needs_completions(), 20.0, "the leader has loaded its state")
        self.push("first")

    def push(self, prefix):
        self.bench.push(1, prefix, gate=self.gate)
        eventually(lambda: not self.table.feed, 20.0, "the leader has processed the push")


@pytest.fixture(params=GATES)
def watch(bench, monkeypatch, request):
    made = Watch(bench, monkeypatch, GATES[request.param])
    yield made
    made.may_end.set()


def test_a_completion_is_left_to_the_next_push(bench, watch, monkeypatch):
    monkeypatch.setattr(workflows, "DEFER_MS", 600_000)
    watch.may_end.set()
    eventually(lambda: watch.deferrals_s, 20.0, "the leader is notified")
    assert watch.deferrals_s[0] > 500.0
    bench.push(1, "second", gate=watch.gate)
    bench.wait_completed(2)


def test_a_job_that_waits_starts_at_its_predecessors_completion(bench, watch, monkeypatch):
    watch.push("second")
    monkeypatch.setattr(workflows, "DEFER_MS", 600_000)
    watch.may_end.set()
    bench.wait_completed(2)
    assert watch.deferrals_s[0] == 0.0


def test_the_last_completion_frees_its_key_a_moment_later(bench, watch):
    assert read_holders(bench.store, ["first0"])
    watch.may_end.set()
    eventually(lambda: not read_holders(bench.store, ["first0"]), 20.0, "the key is free")
    assert watch.deferrals_s[0] > 0.0
