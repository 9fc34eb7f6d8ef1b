"""The data of completed jobs is bounded by bytes, on each store on SQL; on Redis: test_redis_memory.py."""

from __future__ import annotations

import random
from contextlib import closing

import batchkit
import pytest
from servers import shared
from storesteps import claim, finish_all, node_of, plan

from callboard.backends.clock import SystemClock
from callboard.backends.store.sql import prune
from callboard.config.stores import migrate_store, open_store
from callboard.core.records import NewJob, NewJobs
from callboard.core.storage.prune_scan import PruneScan
from callboard.core.storage.retention import RetentionRule, RetentionSettings

SIZE = 20_000


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "mysql"])
def url(request, tmp_path):
    if request.param == "sqlite":
        yield f"sqlite:///{tmp_path}/jobs.db"
        return
    with shared.database(request.param, migrate_store) as address:
        yield address


class Jobs:
    """Jobs on a store, one after the other."""

    def __init__(self, store):
        self.store = store
        self.epoch = store.begin_term(claim())
        self.session = node_of(store, capacity=10_000)

    def push(self, *names, size=SIZE):
        self.store.push([NewJob(name, "app.work", "q", b"x" * size) for name in names])

    def run(self, *names, size=SIZE):
        self.push(*names, size=size)
        self.store.assign(self.epoch, plan(self.session, len(names)))
        taken = self.store.take(self.session, ("q",))
        assert finish_all(self.store, self.session, taken).applied == len(names)

    def carrying(self, *names):
        return [name for name in names if self.store.job(name).body]


def test_the_oldest_lose_their_arguments_until_the_rest_is_within_the_bound(url):
    with closing(open_store(url, SystemClock(), spare_max_bytes=3 * SIZE)) as store:
        jobs = Jobs(store)
        for name in "abcde":
            jobs.run(name)
        jobs.push("waits")
        assert store.prune(jobs.epoch, 100) == 2
        assert jobs.carrying(*"abcde", "waits") == ["c", "d", "e", "waits"]
        assert store.counts()[0].completed == 5, "they are there"
        assert store.prune(jobs.epoch, 100) == 0
        jobs.run("f")
        assert store.prune(jobs.epoch, 100) == 1
        assert jobs.carrying(*"abcdef") == ["d", "e", "f"]


def test_many_that_ended_together_lose_them_in_slices(url):
    names = [f"job-{number}" for number in range(60)]
    with closing(open_store(url, SystemClock(), spare_max_bytes=10 * SIZE)) as store:
        jobs = Jobs(store)
        jobs.run(*names)
        assert [store.prune(jobs.epoch, 20) for _ in range(4)] == [20, 20, 10, 0]
        assert len(jobs.carrying(*names)) == 10


def test_later_ranges_of_a_batch_keep_their_arguments(url):
    batch = batchkit.pack(1, 8, bodies=[b"x" * 2_000] * 8)
    with closing(open_store(url, SystemClock(), spare_max_bytes=3 * 2_000)) as store:
        jobs = Jobs(store)
        store.push(NewJobs([batch]))
        for _ in range(4):
            store.assign(jobs.epoch, plan(jobs.session, 2))
            store.finish(jobs.session, batchkit.runs(store.take(jobs.session, ("q",))))
        assert store.prune(jobs.epoch, 100) == 6
        assert jobs.carrying(*batchkit.names(batch)) == batchkit.names(batch)[6:]


def test_the_next_leader_passes_by_those_that_have_none(url):
    names = [f"job-{number}" for number in range(60)]
    with closing(open_store(url, SystemClock(), spare_max_bytes=30 * SIZE)) as store:
        jobs = Jobs(store)
        jobs.run(*names)
        assert store.prune(jobs.epoch, 100) == 30
    with closing(open_store(url, SystemClock(), spare_max_bytes=10 * SIZE)) as store:
        epoch = store.begin_term(claim(2, "boot-2"))
        assert [store.prune(epoch, 20) for _ in range(4)] == [20, 20, 10, 0], "30 had none, 20 lose theirs"
        assert [name for name in names if store.job(name).body] == names[50:]


@pytest.mark.slow
def test_a_few_large_ones_among_many_small_ones_are_met(url, monkeypatch):
    """It goes by a sample: about so much is left."""
    monkeypatch.setattr(prune, "random", random.Random(1))  # now and then a sample is off by more
    with closing(open_store(url, SystemClock(), spare_max_bytes=1_000_000)) as store:
        jobs = Jobs(store)
        for batch in range(20):
            jobs.run(*(f"small-{batch}-{number}" for number in range(95)), size=10)
            jobs.run(*(f"large-{batch}-{number}" for number in range(5)), size=40_000)
        while store.prune(jobs.epoch, 1_000):
            pass
        left = jobs.carrying(*(f"large-{batch}-{number}" for batch in range(20) for number in range(5)))
        assert 10 <= len(left) <= 50
        assert left[-1] == "large-19-4"


def test_jobs_that_the_same_call_prunes_cost_others_no_arguments(url, monkeypatch):
    monkeypatch.setattr(prune, "FEWEST", 1)
    scan = PruneScan()
    scan.settings = RetentionSettings({"": RetentionRule(completed_max=3, completed_min_age_s=0)})
    with closing(open_store(url, SystemClock(), spare_max_bytes=3 * SIZE)) as store:
        jobs = Jobs(store)
        for name in "abcde":
            jobs.run(name)
        store.prune(jobs.epoch, 100, scan)
        assert (store.job("b"), jobs.carrying(*"cde")) == (None, list("cde"))
