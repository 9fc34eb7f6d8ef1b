"""A follower starts on its node when the store has its predecessor's completion, and otherwise goes back."""

from __future__ import annotations

import threading

import pytest
from kit import eventually

from callboard.actors.leader.admission import AdmissionControl
from callboard.actors.leader.workflows import Flows
from callboard.core.errors import StoreUnavailable
from callboard.core.limits import handover, serial
from callboard.core.records import JobState
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

IDS = [f"j{number}" for number in range(10)]


class Key:
    """Two nodes. `j3` runs on one until it is told to end, and the next three wait there."""

    def __init__(self, bench):
        self.began, self.may_end = [], threading.Event()
        self.then = lambda _job: None
        bench.handler = self.run
        nodes = [bench.node(name, lease_ttl_s=30.0, session_ttl_s=30.0) for name in ("n1", "n2")]
        bench.push(len(IDS), gate=pack_key_spec(KeySpec("default", may_wait=True, serial="k")))
        workers = [node._parts.directory.ref("worker:default")._actor_weakref() for node in nodes]
        eventually(
            lambda: "j3" in self.began and any(one._pool.starts.prefetched == 3 for one in workers),
            20.0,
            "one runs, and three wait",
        )

    def run(self, job):
        self.then(job)
        self.began.append(job.id)
        assert job.id != "j3" or self.may_end.wait(60.0)


@pytest.fixture
def key(bench, monkeypatch):
    monkeypatch.setattr(serial, "BATCH_MS", 600_000)  # however slow the machine is
    monkeypatch.setattr(handover, "PATIENCE_S", 60.0)
    monkeypatch.setattr("callboard.core.limits.admission.spare_capacity", lambda *_: {"default": 4})
    made = Key(bench)
    yield made
    made.may_end.set()


def test_a_batch_needs_no_leader(bench, key, monkeypatch):
    monkeypatch.setattr(Flows, "read", lambda self, *_, **__: setattr(self, "next_s", 1.0))
    key.may_end.set()
    bench.wait_completed(7)
    assert key.began[:7] == IDS[:7]


def test_the_completions_of_a_batch_share_one_write_of_the_leader(bench, key, monkeypatch):
    writes, read, defer_s, finish = [], set(), Flows._defer_s, AdmissionControl.finish

    def on_read(self, found):
        read.update(one.job_id for one in found.feed)
        return defer_s(self, found)

    def on_write(self, part, written):
        writes.append([one.job_id for one in part.feed])
        return finish(self, part, written)

    def run(job):
        eventually(lambda: f"~j{IDS.index(job.id) - 1}" in read, 20.0, "the leader has read the last completion")

    monkeypatch.setattr("callboard.actors.leader.workflows.DEFER_MS", 600_000)
    monkeypatch.setattr(Flows, "_defer_s", on_read)
    monkeypatch.setattr(AdmissionControl, "finish", on_write)
    for node in bench.nodes:  # as after a round that saw ready jobs: that backlog is over, and must not count
        node._parts.directory.ref("dispatcher")._actor_weakref()._rounds._flows.admission.has_backlog = True
    key.then = run
    key.may_end.set()
    bench.wait_completed(len(IDS))
    assert ["~j3", "~j4", "~j5", "~j6"] in writes


def test_no_follower_starts_before_the_store_has_the_end(bench, key, monkeypatch):
    tries = []

    def away(*_):
        tries.append(list(key.began))
        raise StoreUnavailable("no answer")

    with monkeypatch.context() as patch:
        patch.setattr(bench.store, "finish", away)
        key.may_end.set()
        eventually(lambda: len(tries) > 1, 20.0, "the end is sent again")
    bench.wait_completed(len(IDS))
    assert (tries[-1], key.began) == (IDS[:4], IDS)


def test_a_cancelled_follower_passes_no_turn_on(bench, key):
    bench.store.cancel("j4")
    eventually(lambda: {bench.store.job(one).state for one in IDS[5:]} == {JobState.WAITING}, 20.0, "the rest is back")
    assert key.began == IDS[:4]
    key.may_end.set()
    bench.wait_completed(len(IDS) - 1)
    assert key.began == IDS[:4] + IDS[5:]


def test_followers_of_a_slow_job_go_back_uncharged(bench, key, monkeypatch):
    monkeypatch.setattr(handover, "PATIENCE_S", 0.0)
    eventually(lambda: {bench.store.job(one).state for one in IDS[4:]} == {JobState.WAITING}, 20.0, "all are back")
    key.may_end.set()
    bench.wait_completed(len(IDS))
    assert (key.began, bench.store.job("j4").attempts) == (IDS, 1)
