"""A node gives up the jobs that it has prefetched when a purge, a pause or the stop of their key recalls them."""

from __future__ import annotations

import threading

import pytest
from kit import eventually

from callboard.actors.admin.commands import execute
from callboard.core.execution.prefetch import Supply
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.messages import PurgeQueue, SetPaused, StopKey
from callboard.core.records import JobState, KeyLimit
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

IDS = ["j0", "j1", "j2"]


@pytest.fixture
def go(bench, monkeypatch):
    """One job runs until this is set, and two wait on its node."""
    monkeypatch.setattr(Supply, "stuck", lambda *_: False)  # else they go back by themselves within seconds
    may_end = threading.Event()
    bench.handler = lambda _job: may_end.wait(60.0)
    set_key_limit(bench.store, "k", KeyLimit(10))
    bench.push(3, gate=pack_key_spec(KeySpec("default", ("k",))))
    node = bench.node(slots=1, per_slot=3, lease_ttl_s=30.0, session_ttl_s=30.0)
    eventually(
        lambda: (
            (pool := node.parts.host.executors.get("default"))
            and len(pool.backlog) == 2
            and bench.store.job("j0").started_ms
        ),
        20.0,
        "one runs, and two wait",
    )
    yield may_end
    may_end.set()


def test_a_purge_reaches_them(bench, go):
    execute(bench.store, PurgeQueue("default"))
    eventually(lambda: list(bench.store.job_states(IDS)) == ["j0"], 20.0, "the two are gone")
    go.set()
    bench.wait_completed(1)
    assert [job.id for job in bench.runs] == ["j0"]


def test_a_pause_reaches_them(bench, go):
    assert not execute(bench.store, SetPaused("default", paused=True), sleep=threading.Event().wait).text
    assert [*bench.store.job_states(IDS).values()].count(JobState.READY) == 2
    go.set()
    bench.wait_completed(1)
    assert [job.id for job in bench.runs] == ["j0"]
    execute(bench.store, SetPaused("default", paused=False))
    bench.wait_completed(3)


def test_a_stop_reaches_them(bench, go):
    execute(bench.store, StopKey("k"))
    eventually(lambda: [*bench.store.job_states(IDS).values()].count(JobState.WAITING) == 2, 20.0, "the two wait")
    go.set()
    bench.wait_completed(1)
    assert [job.id for job in bench.runs] == ["j0"]
    execute(bench.store, StopKey("k", stopped=False))
    bench.wait_completed(3)
