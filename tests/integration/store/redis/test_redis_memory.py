"""A Redis with a bound of memory: jobs that are over make room for new ones, and nothing else does."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
import rediskit
from rediskit import POOL, client, opened

from callboard.backends.store.redis import RedisStoreOptions
from callboard.core.errors import StoreUnavailable
from callboard.core.kv.values import Change, Put
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import (
    Assignment,
    Held,
    JobState,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    TermClaim,
)

if TYPE_CHECKING:
    from servers import RedisServer

    from callboard.backends.store.redis import RedisStore
    from callboard.core.records import Epoch

server = rediskit.server
BIG = bytes(100_000)
COUNT = 200


def push(store: RedisStore, *names: str) -> None:
    for name in names:
        store.push([NewJob(name, "app.work", "q", BIG)])


def finish(store: RedisStore, epoch: Epoch) -> None:
    """Run all that waits."""
    session = store.open_session(NodeInfo("n", "boot"), 5.0, POOL)
    while taken := store.assign(epoch, Plan((Assignment(session, "q", "q", 10),)), session).taken:
        store.finish(session, [Outcome(Held(one.ref, one.id, one.token), OutcomeKind.COMPLETED) for one in taken])


def bound(server: RedisServer, spare_bytes: int) -> None:
    """The server may use so much more than it does."""
    with client(server) as admin:
        admin.config_set("maxmemory", admin.info("memory")["used_memory"] + spare_bytes)


def kept(store: RedisStore) -> list[str]:
    """Completed jobs that still have their arguments."""
    return sorted(job.id for job in store.jobs(JobState.COMPLETED, None, 1_000) if job.body)


@pytest.mark.slow
def test_a_push_takes_the_room_of_jobs_that_are_over(server: RedisServer):
    with opened(server.url) as store:
        epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
        push(store, *[f"old{number:03}" for number in range(COUNT)])
        finish(store, epoch)
        bound(server, 1 << 20)
        push(store, *[f"new{number:03}" for number in range(COUNT // 4)])
        assert store.counts(["q"])[0].ready == COUNT // 4
        assert 0 < len(kept(store)) < COUNT, "the oldest went first, and no more than was needed"
        assert kept(store)[-1] == f"old{COUNT - 1:03}"
        record = store.job("old000")
        assert record is not None
        assert (record.state, record.name, record.body) == (JobState.COMPLETED, "app.work", b"")
        assert store.push([NewJob("old000", "app.work", "q", b"")]).new == 0
        assert all(job.body == BIG for job in store.jobs(JobState.READY, None, 1_000))


@pytest.mark.commit
def test_pruning_leaves_completed_jobs_their_arguments_on_a_server_without_a_bound(server: RedisServer):
    with opened(server.url) as store:
        epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
        push(store, "a", "b", "c")
        finish(store, epoch)
        store.prune(epoch, 100)
        assert kept(store) == ["a", "b", "c"]


@pytest.mark.ci
def test_waiting_jobs_are_not_evicted_for_room(server: RedisServer):
    with opened(server.url) as store:
        push(store, *[f"old{number}" for number in range(10)])
        bound(server, 1 << 20)
        with pytest.raises(StoreUnavailable, match="memory is full"):
            push(store, *[f"new{number}" for number in range(COUNT)])
        assert all(job.body == BIG for job in store.jobs(JobState.READY, None, 1_000))


@pytest.mark.slow
def test_pruning_keeps_a_part_of_the_memory_free(server: RedisServer):
    with opened(server.url) as store:
        epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
        push(store, *[f"old{number:03}" for number in range(COUNT)])
        finish(store, epoch)
        store.prune(epoch, 100)
        assert len(kept(store)) == COUNT, "a server without a bound is never full"
        bound(server, 1 << 20)
        store.prune(epoch, 100)
        assert 0 < len(kept(store)) < COUNT
        with client(server) as admin:
            memory = admin.info("memory")
        assert memory["used_memory"] < 0.8 * memory["maxmemory"]


@pytest.mark.slow
def test_completed_jobs_with_steps_give_way_to_a_push(server: RedisServer, caplog):
    names = [f"old{number:02}" for number in range(60)]
    with opened(server.url) as store:
        store.push([NewJob("pinned", "app.work", "q", b"", result_ttl_s=9_999)])
        for name in names:
            store.push([NewJob(name, "app.work", "q", b"")])
            store.apply_changes([Change([Put("step", name, BIG, name)], owner=name)])
        finish(store, store.begin_term(TermClaim("c", "redis", 1, "boot")))
        bound(server, 0)
        push(store, *[f"new{number}" for number in range(20)])
        assert [store.job(name) is not None for name in ("pinned", names[0], names[-1])] == [True, False, True]
        assert "pruned early" in caplog.text
        assert store.push([NewJob(names[0], "app.work", "q", b"")]).new == 0, "its id is still known"
        with pytest.raises(StoreUnavailable, match="memory is full"):
            push(store, *[f"more{number}" for number in range(COUNT)])
        assert [job.id for job in store.jobs(JobState.COMPLETED, None, 10)] == ["pinned"]


def test_a_full_server_keeps_a_job_for_its_result_ttl_and_no_longer(server: RedisServer):
    now_ms = [1_800_000_000_000]
    with opened(server.url, RedisStoreOptions(clock_ms=lambda: now_ms[0])) as store:
        store.push([NewJob("pinned", "app.work", "q", b"", result_ttl_s=60)])
        finish(store, store.begin_term(TermClaim("c", "redis", 1, "boot")))
        with client(server) as admin:
            admin.config_set("maxmemory", 1)
        for passed_ms, is_kept in ((59_000, True), (2_000, False)):
            now_ms[0] += passed_ms
            with pytest.raises(StoreUnavailable, match="memory is full"):
                push(store, "new")
            assert (store.job("pinned") is not None) is is_kept


def test_warm_cache_costs_no_arguments_and_no_warning(server: RedisServer):
    with opened(server.url) as store, client(server) as admin:
        epoch = store.begin_term(TermClaim("c", "redis", 1, "boot"))
        push(store, "done")
        finish(store, epoch)
        admin.config_set("maxmemory-policy", "volatile-lru")
        admin.setrange("page", len(BIG) * 100, "x")  # a SET leaves a large buffer, which the server frees at any time
        admin.expire("page", 3_600)
        bound(server, 1 << 20)
        store.prune(epoch, 100)
        assert (kept(store), list(read_health(store).warnings())) == (["done"], [])
        admin.persist("page")
        assert [one.kind for one in read_health(store).warnings()] == ["memory"]
