"""The number that an autoscaler reads while no node runs: at least 1 when anything is due, and else 0."""

from __future__ import annotations

import pytest
from durable_rig import Days

import callboard
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.monitoring import demand as module
from callboard.core.records import KeyLimit, NewJob, ScheduleRow
from callboard.core.scheduling.stored_cron import put_schedule

pytestmark = pytest.mark.slow("mariadb", "postgresql", "sqlite")


@callboard.job(name="demand.plain")
def plain():
    pass


@callboard.job(name="demand.waits")
def waits(*, fails=False):
    job = callboard.current_job()
    job.compensate("undo", plain.bind())
    if fails:
        raise callboard.PermanentError("no")
    job.sleep("nap", 7_200)
    job.receive("answer")


@pytest.fixture
def days(rig):
    return Days(rig)


def demand(days, queue="q", *, led=False):
    return module.demand(days.rig.store, [queue], lambda: led)


@pytest.mark.parametrize("delay", [0, 60])
@pytest.mark.parametrize("options", [{"serial": "a:7"}, {"limit": "api"}, {"tenant": "acme"}, {}], ids=str)
def test_a_job_counts_from_its_due_time_to_its_end_and_only_for_its_queue(days, options, delay):
    days.queue.push(plain.bind(), delay=delay, **options)
    assert demand(days) == (not delay)
    days.rig.clock.advance(61)
    assert (demand(days), demand(days, "other")) == (1, 0)
    days.rig.store.set_paused("q", paused=True)
    assert demand(days) == 0
    days.rig.store.set_paused("q", paused=False)
    assert (days.work(), demand(days)) == (1, 0)


@pytest.mark.parametrize("options", [{"serial": "a:7"}, {}], ids=str)
def test_a_sleeper_and_its_follower_count_only_when_it_wakes(days, options):
    job_id = days.queue.push(waits.bind(), **options)
    days.queue.push(plain.bind(), **options)
    days.work()
    days.rig.clock.advance(7_000)
    assert demand(days) == 0
    days.rig.clock.advance(201)
    assert (demand(days), days.work(), demand(days)) == (1, 1, 0)
    days.queue.send(job_id, "answer", 1)
    assert demand(days) == 1


@pytest.mark.parametrize("fails", [True, False])
def test_compensations_of_a_failed_or_cancelled_job_count(days, fails):
    job_id = days.queue.push(waits.bind(fails=fails))
    days.finish(days.execute(days.take()))
    if not fails:
        days.work(5)
        days.queue.cancel(job_id)
    days.rig.clock.advance(2)
    assert (demand(days), days.work(), days.work(20), demand(days)) == (1, 1, 0, 0)


def test_a_workflow_s_next_step_counts_for_any_queue_until_a_node_leads(days):
    days.queue.push(callboard.Workflow().add("a", plain.bind()).add("b", plain.bind(), after=["a"]))
    days.lead()
    days.finish(days.execute(days.take()))
    assert (demand(days), demand(days, "other"), demand(days, "other", led=True)) == (1, 1, 0)
    assert (days.work(), demand(days)) == (1, 0)


def test_a_cron_tick_counts(days):
    store = days.rig.store
    put_schedule(
        store, ScheduleRow("c", "@every 1h", "UTC", "once", 9e4, NewJob("", "j", "q", b""), store.store_now_ms())
    )
    assert demand(days) == 0
    days.rig.clock.advance(3_600)
    assert (demand(days), demand(days, "other")) == (1, 0)


def test_a_debounced_job_counts(days):
    module.debounce.push(days.rig.store, "key", days.queue.prepare(plain.bind(), {}), 60.0)
    assert demand(days) == 0
    days.rig.clock.advance(61)
    assert (demand(days), demand(days, "other")) == (1, 0)


def test_many_held_jobs_neither_count_nor_hide_another(days, monkeypatch):
    monkeypatch.setattr(module, "_PAGE", 2)
    monkeypatch.setattr(module, "_PAGES_MAX", 3)
    set_key_limit(days.rig.store, "api", KeyLimit(0))
    days.queue.push_many([plain.bind()] * 10, limit="api")
    days.queue.push_many([plain.bind()] * 10, limit="later", delay=60)
    assert demand(days) == 0
    days.queue.push(plain.bind(), tenant="acme")
    assert demand(days) == 1


def test_a_job_with_a_key_counts_while_a_leader_has_no_node_for_its_queue(days):
    days.queue.push(plain.bind(), limit="api", queue="unserved")
    days.work(30)
    assert demand(days, "unserved", led=True) == 1
