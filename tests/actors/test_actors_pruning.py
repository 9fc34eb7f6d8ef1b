"""A leader keeps the store within its bounds, however much has ended."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from kit import eventually

from callboard import testing
from callboard.actors.leader.pruner import Pruner
from callboard.backends.store.memory import MemoryStore
from callboard.core.config import NodeConfig
from callboard.core.errors import StoreUnavailable
from callboard.core.leader import batch_size
from callboard.core.records import Epoch, JobState
from callboard.core.storage.retention import Retention

KEPT = 400
LARGEST = 60


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch):
    monkeypatch.setattr(batch_size, "FIRST", KEPT // 8)


def finished(bench):
    """Finished jobs that the store still has."""
    return len(bench.store.jobs(JobState.COMPLETED, None, 1_000))


def end_many(bench):
    """Twice as many jobs as are kept end under a leader that does not prune them any more."""
    bench.store = MemoryStore(max_jobs=10_000, clock=bench.clock, retention=Retention(finished_max=KEPT))
    bench.push(2 * KEPT)
    first = bench.node("n1")
    bench.wait_completed(2 * KEPT)
    first.stop(5.0)
    assert first.wait(20.0) == 0
    assert finished(bench) == 2 * KEPT


def check_a_leader_prunes_until_nothing_is_over(bench):
    end_many(bench)
    second = bench.node("n2")
    eventually(lambda: finished(bench) == KEPT, 10.0, f"pruned to {KEPT}; there are {finished(bench)}")
    second.events.wait("dispatcher.pruned")
    assert sum(line["jobs"] for line in second.events.named("dispatcher.pruned")) == KEPT


@pytest.mark.ci
def test_a_leader_prunes_until_nothing_is_over(bench):
    check_a_leader_prunes_until_nothing_is_over(bench)


def test_pruning_outruns_the_jobs_although_rounds_delay_each_batch(monkeypatch):
    store, jobs_per_s, pruned = testing.memory_queue().store, 5_700, []

    def prune(_epoch, limit, scan):
        store.clock.advance(limit * 80e-6)
        scan.finished.span_s, scan.more = limit / jobs_per_s, True
        pruned.append(limit)
        return limit

    monkeypatch.setattr(store, "prune", prune)
    pruner = Pruner(
        SimpleNamespace(store=store, clock=store.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: None)
    )
    until_s = store.clock.boot_s() + 30
    while store.clock.boot_s() < until_s:
        store.clock.advance(pruner.prune(Epoch(1, "boot")) + 0.2)
    assert sum(pruned) > 1.25 * jobs_per_s * 30


@pytest.mark.ci
def test_a_leader_whose_store_fails_at_large_batches_goes_on_with_smaller_ones(bench, monkeypatch):
    def impatient(epoch, limit, scan):
        if limit > LARGEST:
            raise StoreUnavailable("it took too long")
        return prune(epoch, limit, scan)

    end_many(bench)
    prune = bench.store.prune
    monkeypatch.setattr(bench.store, "prune", impatient)
    monkeypatch.setattr(batch_size, "LEAST", LARGEST // 2)
    bench.node("n2")
    eventually(lambda: finished(bench) == KEPT, 10.0, f"pruned to {KEPT}")
