"""The history by minutes: pools record their work, and the leader the backlog."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pasts
import pytest
from kit import eventually

from callboard.actors.admin import minute_stats
from callboard.actors.admin.minute_stats import REPORT_EVERY_S, PoolMinutes, to_next_minute_s
from callboard.backends.store.encrypted import sealed
from callboard.backends.store.memory import MemoryStore
from callboard.core.errors import StoreUnavailable
from callboard.core.execution.meter import Meter
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.kv.values import Change, Sweep
from callboard.core.messages import MinuteDue
from callboard.core.monitoring.minutes import History, read_minutes, record_minute
from callboard.core.monitoring.rollups import HOUR, by_minute, joined
from callboard.core.monitoring.stored_periods import read_folded
from callboard.core.records import ErrorRecord, OutcomeKind
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.reads.periods import read_period


def history(bench):
    minute = bench.store.store_now_ms() // 60_000
    return History(read_minutes(bench.store, minute - 5, minute + 1), minute - 5, minute + 1)


def test_a_minute_that_is_over_can_be_read(bench, monkeypatch):
    go, busy_seen, see = threading.Event(), threading.Event(), PoolMinutes.see

    def seeing(minutes, busy, now_s):
        see(minutes, busy, now_s)
        if busy:
            busy_seen.set()

    monkeypatch.setattr(PoolMinutes, "see", seeing)
    bench.handler = lambda _job: go.wait(10)
    node = bench.node(slots=2, names=("work", "other"))
    bench.push(3)
    bench.push(2, "waits", queue="unserved")
    node.events.wait("dispatcher.term_begun")
    node.tell("dispatcher", MinuteDue())
    seen = eventually(lambda: history(bench).queues.get("unserved"), 10.0, "the leader's entry")
    assert 2 in seen.waiting
    assert busy_seen.wait(10), "else the jobs could end before their pool has counted a busy slot"
    go.set()
    bench.wait_completed(3)
    node.events.wait("job.completed", 3)
    node.tell("worker:default", MinuteDue())
    eventually(lambda: sum(history(bench).queue("default").completed) == 3, 10.0, "the pool's entry")
    assert max(history(bench).nodes["n1"]) > 0


def test_stopping_node_records_its_minute(bench):
    node = bench.node()
    bench.push(5)
    bench.wait_completed(5)
    node.events.wait("job.completed", 5)
    node.stop(5.0)
    assert node.wait(10) == 0
    assert sum(history(bench).queue("default").completed) == 5


def test_a_store_that_can_not_keep_a_minute_costs_only_that(bench, monkeypatch):
    def away(*_about):
        raise StoreUnavailable("away")

    monkeypatch.setattr(minute_stats, "record_minute", away)
    node = bench.node()
    bench.push(1)
    bench.wait_completed(1)
    node.events.wait("job.completed")
    node.tell("worker:default", MinuteDue())
    node.events.wait("worker.minute_lost")
    bench.push(1, "next")
    bench.wait_completed(2)


class Clock:
    """Both clocks stand still until a test moves them."""

    def __init__(self, wall_s):
        self.wall = wall_s

    def wall_s(self):
        return self.wall

    def boot_s(self):
        return self.wall - 1_000_000.0


MINUTE = 28_000_000
"""Since 1970."""


@pytest.mark.parametrize("early_s", [0.0, 0.4])
def test_pool_started_within_a_minute_reports_that_minute(early_s):
    clock = Clock(60.0 * MINUTE + 37)
    store = MemoryStore(clock=clock)
    parts = SimpleNamespace(clock=clock, store=store, info=SimpleNamespace(boot_id="b", node="n1"))
    pool = PoolMinutes(parts, "worker:p", "p", {})
    for minute in range(3):
        pool.add("q", OutcomeKind.COMPLETED, minute + 1)
        assert 0 < to_next_minute_s(clock) <= 60.5
        clock.wall = 60.0 * (MINUTE + minute + 1) - early_s
        pool.end(1, None)
    assert History(read_minutes(store, MINUTE, MINUTE + 3), MINUTE, MINUTE + 3).queue("q").completed == [1, 2, 3, 0]
    store.close()


def test_pool_reports_the_current_minute_when_it_changes_but_not_for_each_job(monkeypatch):
    clock = Clock(60.0 * MINUTE)
    store, meter, writes = MemoryStore(clock=clock), Meter(), []
    parts = SimpleNamespace(clock=clock, store=store, info=SimpleNamespace(boot_id="b", node="n1"))
    pool = PoolMinutes(parts, "worker:p", "p", {}, meter)
    monkeypatch.setattr(minute_stats, "record_minute", lambda *about: writes.append(record_minute(*about)))
    for second in range(50):
        clock.wall += 1
        if second < 3 * REPORT_EVERY_S:
            pool.waited("q", "work", 2.0)
        pool.poll(1, None)
    (entry,) = read_minutes(store, MINUTE - 1, MINUTE + 1)
    runs = by_minute([entry])[0][MINUTE].jobs["q", "work"]
    assert (len(writes), sum(runs.waits.values()), meter.waited["q"].total_s) == (4, 15, 30.0)
    store.close()


def test_running_job_shows_its_wait_in_the_current_minute(bench):
    go = threading.Event()
    bench.handler = lambda _job: go.wait(10)
    bench.push(1)
    bench.node()

    def waits():
        return joined(by_minute(read_minutes(bench.store, 0, 1 << 40))[0].values()).by_name().get("work")

    runs = eventually(waits, 10.0, "the pool's entry")
    go.set()
    assert (sum(runs.waits.values()), runs.completed) == (1, 0)


def test_pool_records_times_and_error_kinds_by_job_type(bench):
    def handle(job):
        if job.name == "other":
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, ErrorRecord("Refused", "no"), duration_s=2.0))

    bench.handler = handle
    node = bench.node(names=("work", "other"))
    bench.push_batch(30)
    bench.push(2, "single")
    bench.push(3, "bad", name="other", max_attempts=1)
    node.events.wait("job.completed", 32)
    node.events.wait("job.failed", 3)
    node.stop(5.0)
    assert node.wait(10) == 0
    minute = bench.store.store_now_ms() // 60_000
    found = joined(by_minute(read_minutes(bench.store, minute - 5, minute + 1))[0].values())
    work, other = found.jobs["default", "work"], found.jobs["default", "other"]
    assert (work.completed, work.timed, work.errors) == (32, 32, {})
    assert (other.failed, other.failures, other.p95_s) == (3, {"Refused": 3}, pytest.approx(2.0, rel=0.1))


def test_the_leader_folds_the_minutes_that_are_over(bench):
    minute = bench.store.store_now_ms() // 60_000 - 10
    pasts.write(bench.store, [pasts.pools_minute(minute, [("q", "work", 7, 1.0)])])
    node = bench.node()
    node.events.wait("dispatcher.term_begun")
    node.tell("dispatcher", MinuteDue())
    eventually(lambda: read_folded(bench.store).until > minute, 10.0, "the fold")
    bench.store.apply_changes([Change([Sweep("minute")])])
    assert read_period(bench.store, HOUR).total.by_name()["work"].completed == 7


def test_minute_omits_error_kinds_with_a_payload_key():
    clock = Clock(60.0 * MINUTE)
    store = MemoryStore(clock=clock)
    parts = SimpleNamespace(
        clock=clock, store=sealed(store, PayloadKeys(["k" * 32])), info=SimpleNamespace(boot_id="b", node="n1")
    )
    pool = PoolMinutes(parts, "worker:p", "p", {})
    pool.count("q", "charge", OutcomeKind.FAILED, 1, "CardStolen")
    pool.end(1, None)
    (entry,) = read_minutes(store, MINUTE, MINUTE)
    assert (b"CardStolen" in entry.data, by_minute([entry])[0][MINUTE].by_name()["charge"].failed) == (False, 1)
    store.close()
