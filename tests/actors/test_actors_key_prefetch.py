"""A job that waits on its node for a key starts when one that holds it completes there, or goes back in time."""

from __future__ import annotations

import threading

import pytest
from kit import eventually

from callboard.actors.pool import permit_reports
from callboard.actors.pool.run_reporter import RunReporter
from callboard.core.errors import StoreUnavailable
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.limits import handover, key_capacity, prefetch, start_permits
from callboard.core.limits.stored_admission import read_holders, report_throttle, set_key_limit
from callboard.core.records import JobState, KeyLimit, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.storage.permits import USED

JOBS = 10
IDS = [f"j{number}" for number in range(JOBS)]


class Key:
    """For two jobs, each of which runs until it is told to end. `j2` and `j3` run, and two wait on their node."""

    def __init__(self, bench, rate):
        self.bench, self.began, self.may_end = bench, [], {one: threading.Event() for one in IDS}
        self.fails_once = set()
        bench.handler = self.run
        set_key_limit(bench.store, "k", KeyLimit(2, rate, 3_600))
        self.node = bench.node(slots=4, lease_ttl_s=30.0, session_ttl_s=30.0)
        eventually(bench.store.sessions, 20.0, "the leader can see the node's version")
        self.end("j0", "j1")
        bench.push(JOBS, gate=pack_key_spec(KeySpec("default", ("k",), may_wait=True)))
        self.worker = worker = self.node._parts.directory.ref("worker:default")._actor_weakref()
        eventually(lambda: worker._pool.starts.prefetched == 2 and len(self.began) == 4, 20.0, "two run, and two wait")

    def run(self, job):
        self.began.append(job.id)
        assert self.may_end[job.id].wait(60.0)
        if job.id in self.fails_once and job.attempt == 1:
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, retry_after_s=0.05))

    def end(self, *job_ids):
        for one in job_ids:
            self.may_end[one].set()


# This rate allows each job one start. So if a prefetched job wastes its permit, the last one never runs.
ALSO_UNDER_A_RATE = pytest.mark.parametrize("rate", [None, JOBS])


@pytest.fixture
def rate():
    return None


@pytest.fixture
def key(bench, monkeypatch, rate):
    monkeypatch.setattr(prefetch, "BRIEF_MS", 60_000)  # however slow the machine is
    monkeypatch.setattr(handover, "PATIENCE_S", 60.0)
    made = Key(bench, rate)
    yield made
    made.end(*IDS)


@pytest.mark.parametrize("retried", [[], ["j2"]])
def test_prefetched_job_starts_without_the_store_and_no_outcome_precedes_its_handover(bench, key, monkeypatch, retried):
    key.fails_once.update(retried)
    tries, apply_changes = [], bench.store.apply_changes

    def away(changes, *more, **named):
        if any(change.run for change in changes):
            tries.append(changes)
            raise StoreUnavailable("no answer")
        return apply_changes(changes, *more, **named)

    with monkeypatch.context() as patch:
        patch.setattr(bench.store, "apply_changes", away)
        key.end("j2")
        eventually(lambda: len(tries) > 1 and "j4" in key.began, 20.0, "it starts, and that is sent again")
        assert (bench.store.job("j2").state, len(key.began)) == (JobState.RUNNING, 5)
    key.end(*IDS)
    bench.wait_completed(JOBS)
    assert sorted(key.began) == sorted(IDS + retried)


def test_a_pool_that_keeps_failing_returns_the_key_to_the_leader(key, monkeypatch):
    handovers = []
    monkeypatch.setattr(permit_reports, "hand_over", lambda _store, more: handovers.extend(more))
    monkeypatch.setattr(RunReporter, "keeps_failing", True)
    key.worker._capacity.keeps_failing = True
    key.fails_once.add("j2")
    key.end("j2")
    eventually(lambda: key.bench.store.job("j2").attempts and len(key.began) > 4, 20.0, "the next run starts")
    assert handovers == []


@pytest.mark.parametrize("rate", [JOBS])
def test_a_start_after_a_handover_is_reported_while_the_job_runs(bench, key):
    key.end("j2")
    eventually(lambda: read_holders(bench.store, ["j4"])[0].position == USED, 20.0, "the leader has counted its start")
    assert "j4" in key.began


@ALSO_UNDER_A_RATE
def test_after_a_cancel_the_leader_gives_the_key(bench, key):
    bench.store.cancel("j2")
    eventually(lambda: "j4" in key.began, 20.0, "the oldest successor starts")
    assert "j5" not in key.began


def test_one_that_is_cancelled_ends_at_once_and_never_starts(bench, key):
    bench.store.cancel("j4")
    eventually(lambda: bench.store.job("j4").state is JobState.CANCELLED, 20.0, "it is cancelled while the others run")
    key.end(*IDS)
    bench.wait_completed(JOBS - 1)
    assert "j4" not in key.began


@ALSO_UNDER_A_RATE
def test_one_that_has_waited_too_long_goes_back_uncharged(bench, key, monkeypatch):
    monkeypatch.setattr(handover, "PATIENCE_S", 0.0)
    eventually(lambda: {bench.store.job(one).state for one in IDS[4:]} == {JobState.WAITING}, 20.0, "all are in line")
    key.end(*IDS)
    bench.wait_completed(JOBS)
    assert (sorted(key.began), bench.store.job("j4").attempts) == (IDS, 1)


@ALSO_UNDER_A_RATE
def test_stopping_node_releases_prefetched_jobs(bench, key):
    key.node.stop(30.0)
    eventually(lambda: {bench.store.job(one).state for one in IDS[4:6]} == {JobState.READY}, 20.0, "they are back")
    key.end(*IDS)
    assert key.node.wait(20.0) is not None
    assert len(key.began) == 4
    bench.node("n2")
    bench.wait_completed(JOBS)
    assert sorted(key.began) == IDS


def test_a_job_that_awaits_its_rate_on_a_node_goes_back_when_its_key_is_throttled(bench, monkeypatch):
    monkeypatch.setattr(key_capacity.KeyCapacity, "_lookahead_ms", lambda *_: 7_200_000)
    monkeypatch.setattr(start_permits, "PATIENCE_S", 7_200.0)
    monkeypatch.setattr("callboard.actors.leader.queue_cache.SLOTS_S", 0.0)
    set_key_limit(bench.store, "k", KeyLimit(None, 1, 3_600))
    worker = bench.node(lease_ttl_s=30.0, session_ttl_s=30.0)._parts.directory.ref("worker:default")._actor_weakref()
    bench.push(2, gate=pack_key_spec(KeySpec("default", ("k",), may_wait=True)))
    starts = worker._pool.starts
    eventually(lambda: starts.prefetched == 1 and not starts._may_be_revoked, 20.0, "the second waits on the node")
    report_throttle(bench.store, "j1", 30.0)
    eventually(lambda: bench.store.job("j1").state is JobState.WAITING, 20.0, "it is back in its wait list")


def test_prefetched_jobs_keep_no_slot_from_a_new_or_a_rerouted_job(bench, key, monkeypatch):
    monkeypatch.setattr(key.worker._pool.executor, "capacity", lambda _ahead_s: 3)
    eventually(lambda: bench.store.sessions()[0].pools[0].report.capacity == 3, 20.0, "one more job fits")
    runs = []

    def unknown_at_first(job):
        runs.append(job.id)
        if len(runs) == 1:
            raise RuntimeError(RunEnd(job.token, EndKind.UNKNOWN_JOB))

    bench.handler = unknown_at_first
    bench.store.push([NewJob("plain", "work", "default", b"")])
    eventually(lambda: runs == ["plain"] * 2, 20.0, "it is assigned, and then rerouted")


def test_a_handover_is_counted_apart_from_the_ends_that_free_a_slot(key):
    key.end("j2")
    eventually(lambda: key.worker._capacity.supply.handovers == 1, 20.0, "the handover is counted")
