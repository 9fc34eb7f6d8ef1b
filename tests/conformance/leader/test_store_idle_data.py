"""Data that only stands there costs nothing, and what happens to it is still noticed."""

from __future__ import annotations

import sqlite3
from collections import Counter
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard import chain, current_job
from callboard.actors.admin import commands
from callboard.actors.leader import workflows
from callboard.actors.leader.pruner import TagSweep
from callboard.core.durable.sagas import PARKED_MS, put_saga
from callboard.core.durable.state import all_states
from callboard.core.kv.kinds import PLAN, SAGA
from callboard.core.kv.values import Change, InList
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.messages import PurgeQueue
from callboard.core.monitoring import waits
from callboard.core.records import JobState, KeyLimit
from callboard.core.tags import TAGGED
from callboard.core.workflows.stored_plans import CHECKS_MAX, read_feed
from callboard.reads.status import status_of, with_backlogs, with_summary

if TYPE_CHECKING:
    from storekit import Rig


@callboard.job(name="standing.work")
def work():
    pass


@callboard.job(name="standing.entity")
def entity():
    current_job().state["n"] = 1


@callboard.job(name="standing.broken")
def broken():
    raise callboard.PermanentError("no")


@callboard.job(name="standing.wait")
def wait():
    current_job().receive("go")


@callboard.job(name="standing.reader", serial="inbox:{n}")
def reader(n):
    current_job().take_many(f"batch {n}", 2)


@callboard.job(name="standing.parent")
def parent():
    current_job().run("child", wait.bind())


@callboard.job(name="standing.saga")
def saga():
    current_job().compensate("undo", work.bind())
    current_job().sleep("month", 30 * DAY_S)


class Cluster(Days):
    """Its leader paces the routine checks, as a node's does."""

    def __init__(self, rig: Rig) -> None:
        super().__init__(rig)
        self.checks = workflows.RoutineChecks(rig.clock.boot_s)

    def advance(self, limit: int = 500, again=()):
        return workflows.advance(self.rig.store, self.rig.epoch, limit, again, self.admission_control, self.checks)

    def lead(self) -> None:
        self.rig.store.promote_due(self.rig.epoch, 1_000)
        done = self.advance()
        while done.goes_on:
            done = self.advance(again=done.again)

    def idle_minute(self) -> None:
        for _ in range(6):
            self.work(10)

    def purge(self, queue: str) -> None:
        commands._purge(self.rig.store, PurgeQueue(queue), None, None)

    def backlog(self) -> list[int]:
        checker = callboard.HealthChecker(self.queue, on_alert=print, thresholds=callboard.Thresholds(pending=1))
        return [alert.count for _, alert in checker.check_now() if alert.kind == "backlog"]


def add_units(cluster: Cluster, numbers: range) -> None:
    for n in numbers:
        cluster.queue.push(entity.bind(), serial=f"account:{n}.", limit=f"user:{n}")
        cluster.queue.push(wait.bind(), serial=f"chat:{n}", id=f"chat-{n}")
        cluster.queue.post(reader.bind(n), n)
        for one in (saga.bind(), parent.bind(), chain(work.bind()), chain(broken.bind(), work.bind())):
            cluster.queue.push(one)
    while cluster.rig.counts().ready:
        cluster.rig.assign(cluster.session, 100)
        cluster.rig.store.finish(cluster.session, [cluster.execute(job) for job in cluster.rig.take(cluster.session)])
        cluster.lead()


def take_over(cluster: Cluster, number: int) -> None:
    cluster.queue.push(work.bind(), serial=f"new:{number}", limit=f"user:new{number}")
    cluster.admission_control.begin()
    assert cluster.work(DAY_S) == 1


@pytest.mark.slow
@pytest.mark.parametrize("rig", ["sqlite"], indirect=True)
def test_ten_times_the_data_costs_at_most_half_as_many_statements_and_rows_more(rig: Rig, monkeypatch):
    counts, connect = Counter(), sqlite3.connect

    def counting(*args, **options):
        connection = connect(*args, **options)
        connection.set_trace_callback(lambda _: counts.update(["statements"]))
        connection.row_factory = lambda _, row: counts.update(["rows"]) or row
        return connection

    monkeypatch.setattr(sqlite3, "connect", counting)
    monkeypatch.setattr(waits, "TIMED_MAX", 20)  # so that both sizes are beyond the sample of a health check
    cluster, costs = Cluster(rig.fresh()), {}
    set_key_limit(cluster.rig.store, "user:*", KeyLimit(None, 10, 30.0 * DAY_S))
    for units in (range(25), range(25, 250)):
        add_units(cluster, units)
        cluster.work(DAY_S)
        for name, action in {
            "takeover": partial(take_over, cluster, units[0]),
            "idle minute": cluster.idle_minute,
            "cancel": lambda n=units[0]: (cluster.queue.cancel(f"chat-{n}"), cluster.work()),
            "new limit": lambda: (set_key_limit(cluster.rig.store, "api", KeyLimit(2)), cluster.work()),
            "health": cluster.backlog,
            "purge": partial(cluster.purge, "other"),
            "state list": lambda: list(all_states(cluster.rig.store, "account:7.")),
        }.items():
            counts.clear()
            action()
            for what in ("statements", "rows"):
                costs.setdefault(f"{name}: {what}", []).append(counts[what])
    assert {name: (few, many) for name, (few, many) in costs.items() if not 0 < many <= 1.5 * few} == {}


@pytest.mark.ci
@pytest.mark.commit("memory", "sealed")
@pytest.mark.parametrize("how", ["purge", "cancel", "unannounced cancel", "cancel by 1.0.0"])
def test_sleeping_saga_is_undone_although_nothing_polls_it(rig: Rig, how: str):
    cluster = Cluster(rig)
    cluster.queue.push(saga.bind(), id="s")
    assert (cluster.work(), cluster.work(DAY_S)) == (1, 0)
    assert read_feed(rig.store, rig.epoch, 1).saga_ms > rig.store.store_now_ms() + 28_000 * DAY_S
    if how == "purge":
        cluster.purge("q")
    elif how == "cancel":
        cluster.queue.cancel("s")
    elif how == "unannounced cancel":
        rig.store.cancel("s")
        assert rig.store.read_entries([InList(SAGA, last=None)]).entries[0]
    else:
        rig.store.cancel("s")
        rig.store.apply_changes([Change([put_saga("s", PARKED_MS)])])
        rig.clock.advance(60)
        cluster.lead()
    cluster.work()
    assert rig.state("undo.s") is JobState.COMPLETED


@pytest.mark.ci
@pytest.mark.parametrize("rig", ["memory"], indirect=True)
def test_checks_go_on_at_once_while_they_find_plans_to_delete(rig: Rig):
    cluster = Cluster(rig)
    for _ in range(15 * CHECKS_MAX):
        cluster.queue.push(chain(work.bind()))
    cluster.work()
    rig.store.prune_finished()
    cluster.work(DAY_S)
    assert rig.store.read_entries([InList(PLAN)]).entries == ((),)


@pytest.mark.ci
@pytest.mark.parametrize("rig", ["memory"], indirect=True)
def test_partial_update_goes_before_overdue_checks_under_a_new_leader(rig: Rig):
    cluster = Cluster(rig)
    for _ in range(3 * CHECKS_MAX):
        cluster.queue.push(chain(wait.bind()))
    cluster.work()
    rig.clock.advance(DAY_S)
    cluster.queue.push(chain(work.bind(), [work.bind() for _ in range(9)]))
    cluster.finish(cluster.execute(cluster.take()))
    assert cluster.advance(limit=3).again
    assert cluster.work(2) == 9


@pytest.mark.parametrize("rig", ["memory"], indirect=True)
@pytest.mark.parametrize(("counted_max", "shown"), [(4, "2+"), (5, "4")])
def test_status_reads_few_sleepers_if_it_cannot_count_all(rig: Rig, monkeypatch, counted_max: int, shown: str):
    monkeypatch.setattr("callboard.reads.status.WAITING_MAX", counted_max)
    monkeypatch.setattr("callboard.reads.status.TIMED_MAX", 2)
    cluster, store = Cluster(rig), rig.store
    cluster.queue.push_many([wait.bind() for _ in range(4)])
    cluster.work()
    status = status_of("", store.fence(), (), store.counts(), (), {}, store.unroutable_jobs())
    assert str(with_summary(with_backlogs(status, store, store.counts(), None), store).sleeping) == shown


@pytest.mark.ci
@pytest.mark.commit("memory", "sealed")
@pytest.mark.parametrize("counted_max", [3, 10_000])
def test_backlog_leaves_out_sleepers_and_steps_however_many(rig: Rig, monkeypatch, counted_max: int):
    monkeypatch.setattr(waits, "WAITING_MAX", counted_max)
    cluster = Cluster(rig)
    cluster.queue.push_many([wait.bind() for _ in range(4)])
    cluster.queue.push(chain(wait.bind(), work.bind(), work.bind()))
    for key in "abcde":
        cluster.queue.push(wait.bind(), serial=key)
    cluster.work()
    assert cluster.backlog() == []
    for options in ({}, {"delay": 60}, {"serial": "a"}, {"limit": "k"}, {"limit": "k", "delay": 60}):
        cluster.queue.push(work.bind(), **options)
    assert cluster.backlog() == [5]


@pytest.mark.parametrize("rig", ["memory"], indirect=True)
def test_tag_sweep_stops_at_jobs_that_stay_and_goes_on_while_it_removes_some(rig: Rig):
    cluster, sweep = Cluster(rig), TagSweep(SimpleNamespace(store=rig.store, clock=rig.clock))

    def overdue_after_sweep() -> int:
        rig.clock.advance(DAY_S)
        while sweep.remove(rig.epoch, DAY_S) < 1:
            rig.clock.advance(1)
        return len(rig.store.read_entries([InList(TAGGED, last=None)]).entries[0])

    for _ in range(50):
        cluster.queue.push(work.bind(), tags=["customer"])
    assert overdue_after_sweep() == 30
    sweep.pacer.budget.pruned(1)
    assert (overdue_after_sweep(), overdue_after_sweep()) == (0, 30)
    cluster.purge("q")
    assert overdue_after_sweep() == 0
