"""The ids, unique keys and cron entries of a job follow it to its new name."""

from __future__ import annotations

from dataclasses import replace

import pytest

import callboard
from callboard import Unique
from callboard.core.definitions.ownership import App
from callboard.core.errors import Conflict
from callboard.core.registry import Registry
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.current_options import with_current_options
from callboard.core.scheduling.replace import live_holders
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule, set_schedule_paused
from callboard.queue import Queue
from callboard.runtime.declarations import store_declarations


def work(customer: str = "all") -> str:
    return customer


def defined(name: str, **settings):
    """Return a job as one release defines it."""
    return Registry().add_function(work, name, settings.pop("version", None), settings, cron=settings.pop("cron", None))


def call(definition, customer: str = "acme"):
    return definition.bind((customer,), {})


def start(rig, definition) -> None:
    store_declarations(rig.store, App("app:shop", [definition.spec()]), lambda *_, **__: None)


OLD = defined("run_sync", unique="{customer}")
NEW = defined("sync", unique="{customer}", aliases=["first_sync", "run_sync"])
OTHER = defined("report", unique="{customer}")


@pytest.fixture
def queue(rig):
    return Queue(rig.store, "memory://aliases")


@pytest.mark.parametrize("key", ["acme", Unique("acme", shared=True)], ids=["own", "as 1.5.0 stored it"])
def test_a_key_that_is_held_under_an_alias_makes_a_duplicate(queue, key):
    holder = queue.push(call(OLD), unique=key)
    other = queue.push(call(OTHER, "bolt"), unique=Unique("bolt", shared=True))
    assert queue.push(call(NEW)) == holder
    bolt, acme, core = queue.push_many([call(NEW, name) for name in ("bolt", "acme", "core")])
    assert (acme, len({bolt, core, holder, other})) == (holder, 4)
    queue.cancel(holder)
    assert (fresh := queue.push(call(NEW))) != holder
    assert queue.push(call(defined("sync", unique="{customer}"))) == fresh  # after the alias is removed


def test_an_id_under_an_alias_is_a_repeat_and_not_a_conflict(queue):
    queue.push(call(OLD), id="one")
    assert queue.push(call(NEW), id="one") == "one"
    with pytest.raises(Conflict):
        queue.push(call(OTHER), id="one")


def test_a_push_replaces_or_debounces_the_job_under_an_alias(queue):
    replacing, debounced = Unique("r", replace=True), Unique("d", debounce=60)
    old = queue.push(call(OLD), unique=replacing)
    assert live_holders(queue.store, queue.prepare(call(NEW), {"unique": replacing})) == [old]  # a token must own it
    queue.push(call(NEW), unique=replacing)
    assert queue.job(old).state == "cancelled"
    assert queue.push(call(OLD), unique=debounced) == queue.push(call(NEW), unique=debounced)


def test_a_workflow_without_a_name_keeps_its_key(queue):
    old, new = defined("run_sync"), defined("sync", aliases=["run_sync"])
    assert queue.push(callboard.chain(call(old)), unique="k") == queue.push(callboard.chain(call(new)), unique="k")


def test_a_workflow_without_a_name_keeps_its_id(queue):
    old, new = defined("run_sync"), defined("sync", aliases=["run_sync"])
    assert queue.push(callboard.chain(call(old)), id="one") == queue.push(callboard.chain(call(new)), id="one")


@pytest.mark.parametrize("follows_code", [True, False])
def test_a_stored_entry_shares_the_renamed_jobs_key(rig, queue, *, follows_code: bool):
    start(rig, OLD)
    queue.schedules.put("sync:acme", call(OLD), "@daily")
    start(rig, NEW)
    (stored,) = read_schedules(rig.store, ["sync:acme"])
    (row,) = with_current_options(rig.store, [stored if follows_code else stored._replace(own_options=None)])
    holder = queue.push(call(NEW))
    assert (row.job.name, rig.store.push([replace(row.job, id="tick")]).ids) == ("run_sync", (holder,))


def test_a_declared_entry_keeps_its_pause(rig):
    start(rig, defined("run_sync", cron="@daily"))
    set_schedule_paused(rig.store, "run_sync@daily", paused=True)
    start(rig, defined("sync", cron="@daily", aliases=["run_sync"]))
    assert [(row.name, row.paused) for row in read_schedules(rig.store)] == [("sync@daily", True)]


def test_a_tick_that_is_due_at_the_rename_fires(rig, queue):
    start(rig, defined("run_sync", cron="@daily"))
    (row,) = read_schedules(rig.store)
    remove_schedule(rig.store, row.name)
    put_schedule(rig.store, row._replace(last_tick_ms=row.last_tick_ms - 86_400_000))
    start(rig, defined("sync", cron="@daily", aliases=["run_sync"]))
    assert [job.name for job in queue.jobs()] == ["run_sync"]


def schedule(queue, job, store_all, cron: str = "@daily") -> None:
    scheduler = callboard.Scheduler(queue)
    scheduler.add(job, cron)
    store_all(scheduler)


@pytest.mark.parametrize("store_all", [callboard.Scheduler.start, lambda one: one.sync("shop")], ids=["start", "sync"])
@pytest.mark.parametrize("paused", [False, True])
def test_a_schedulers_entry_is_replaced_and_keeps_its_pause(rig, queue, store_all, *, paused: bool):
    schedule(queue, call(OLD), store_all)
    set_schedule_paused(rig.store, "run_sync@daily", paused=paused)
    schedule(queue, call(NEW), store_all)
    assert [(row.name, row.paused) for row in read_schedules(rig.store)] == [("sync@daily", paused)]


def test_start_leaves_an_alias_entry_of_another_call_or_time_and_warns(rig, queue, caplog):
    schedule(queue, call(OLD, "bolt"), callboard.Scheduler.start)
    schedule(queue, call(OLD), callboard.Scheduler.start, "@hourly")
    caplog.clear()
    schedule(queue, call(NEW), callboard.Scheduler.start)
    assert [row.name for row in read_schedules(rig.store)] == ["run_sync@daily", "run_sync@hourly", "sync@daily"]
    assert "schedule run_sync@hourly fires job run_sync too" in caplog.text
