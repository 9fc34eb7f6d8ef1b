"""The leader's own node gets an admitted job with the write that admits it."""

from __future__ import annotations

import pytest
from kit import eventually

from callboard.actors.pool import start_permits
from callboard.core.errors import StoreUnavailable
from callboard.core.limits.stored_admission import read_holders, set_key_limit
from callboard.core.records import KeyLimit, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

IDS = ["a", "b", "c"]


@pytest.fixture
def began(bench):
    """The jobs that have started on a node which is known to serve its queue."""
    ids = []
    bench.handler = lambda job: ids.append(job.id)
    bench.node("n1", lease_ttl_s=30.0, session_ttl_s=30.0)
    bench.push(1)
    bench.wait_completed(1)
    ids.clear()
    return ids


def run_under_one_key(bench):
    name, gate = bench.store.job("j0").name, pack_key_spec(KeySpec("default", ("k",)))
    bench.store.push([NewJob(job_id, name, "default", b"", gate=gate) for job_id in IDS])
    bench.wait_completed(1 + len(IDS))
    eventually(lambda: not read_holders(bench.store, IDS), 20.0, "the last end is acknowledged")


@pytest.mark.parametrize("rate", [None, 100])
def test_a_permit_is_read_only_under_a_rate(bench, began, monkeypatch, rate):
    asked, take = [], start_permits.take_permits
    monkeypatch.setattr("callboard.actors.pool.intake.Intake.reconcile", lambda _self: None)  # it may find a job first
    monkeypatch.setattr(
        start_permits,
        "take_permits",
        lambda store, jobs, *more: asked.extend(job.id for job in jobs) or take(store, jobs, *more),
    )
    set_key_limit(bench.store, "k", KeyLimit(1, rate))
    run_under_one_key(bench)
    assert began == IDS
    assert ("c" in asked) is bool(rate)


@pytest.mark.slow
@pytest.mark.parametrize("is_applied", [False, True])
def test_jobs_run_once_and_in_order_after_an_unanswered_round(bench, began, monkeypatch, is_applied):
    assign, lost = bench.store.assign, []

    def lossy(epoch, plan, take_for=None):
        if lost or not plan.changes:
            return assign(epoch, plan, take_for)
        lost.append(is_applied and assign(epoch, plan, take_for))
        raise StoreUnavailable("no answer")

    monkeypatch.setattr(bench.store, "assign", lossy)
    run_under_one_key(bench)
    assert (began, len(lost)) == (IDS, 1)
