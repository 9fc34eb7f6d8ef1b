"""The Scheduler in a term of its node."""

from __future__ import annotations

import pytest

from callboard.actors import scheduler
from callboard.actors.dispatcher import Dispatcher
from callboard.core.kv.values import Change
from callboard.core.records import NewJob, QueueLimits, ScheduleRow
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_requests import request_put
from callboard.core.scheduling.cron_ticks import rebuild_index
from callboard.core.scheduling.stored_cron import put_schedule

MINUTE_MS = 60_000


@pytest.fixture
def overdue(bench):
    """A schedule whose last minute was missed."""
    now_ms = bench.store.store_now_ms()
    last_ms = now_ms - now_ms % MINUTE_MS - 2 * MINUTE_MS
    put_schedule(
        bench.store,
        ScheduleRow("tick", "* * * * *", "UTC", "once", 3_600.0, NewJob("j", "work", "default", b""), last_ms),
    )


@pytest.mark.usefixtures("overdue")
def test_tick_reports_its_epoch_when_the_scheduler_begins_the_term_first(bench, monkeypatch):
    monkeypatch.setattr(Dispatcher, "lead", lambda *_: None)
    node = bench.node(lease_ttl_s=30.0)
    fired = node.events.wait("scheduler.fired")[0]
    assert fired["epoch"] == bench.store.fence().epoch == 1


@pytest.mark.usefixtures("overdue")
def test_a_tick_into_a_full_queue_waits_for_room_and_holds_up_nothing_else(bench):
    now_ms = bench.store.store_now_ms()
    put_schedule(
        bench.store,
        ScheduleRow(
            "full", "* * * * *", "UTC", "once", 3_600.0, NewJob("j", "work", "narrow", b""), now_ms - 3 * MINUTE_MS
        ),
    )
    bench.store.set_limits("narrow", QueueLimits(max_depth=0))
    node = bench.node(lease_ttl_s=30.0, poll_s=0.05)
    event = node.events.wait("scheduler.queue_full")[0]
    assert (event["schedule"], event["queue"]) == ("full", "narrow")
    assert node.events.wait("scheduler.fired")[0]["schedule"] == "tick", "the other entry fires"
    bench.store.set_limits("narrow", QueueLimits())
    assert node.events.wait("scheduler.fired", 2)[1]["schedule"] == "full"
    assert not node.events.named("supervisor.actor_died")
    assert len(node.events.named("scheduler.queue_full")) == 1


def entry(bench, name, cron="* * * * *", ago_ms=MINUTE_MS, queue="default", **options):
    job = NewJob(name, "work", queue, b"", **options)
    return ScheduleRow(name, cron, "UTC", "once", 3_600.0, job, bench.store.store_now_ms() - ago_ms)


def test_a_tick_that_a_unique_key_drops_is_logged_as_skipped(bench):
    bench.push(1, queue="unserved", unique="key")
    put_schedule(bench.store, entry(bench, "tick", unique="key"))
    node = bench.node(lease_ttl_s=30.0)
    skipped = node.events.wait("scheduler.skipped")[0]
    assert (skipped["schedule"], skipped["reason"]) == ("tick", "another job holds the unique key 'key'")
    assert not node.events.named("scheduler.fired")


def test_an_entry_whose_last_tick_is_days_ahead_goes_on(bench):
    put_schedule(bench.store, entry(bench, "tick", "@every 1s", ago_ms=-5 * 86_400_000))
    node = bench.node(lease_ttl_s=30.0)
    assert node.events.wait("scheduler.fired")[0]["tick_ms"] <= bench.store.store_now_ms()
    assert [event["schedule"] for event in node.events.named("scheduler.clock_set_back")] == ["tick"]


def test_entries_that_can_t_fire_hold_up_none_on_later_pages(bench, monkeypatch):
    monkeypatch.setattr(scheduler, "PAGE", 2)
    bench.store.set_limits("narrow", QueueLimits(max_depth=0))
    for number in range(3):
        put_schedule(bench.store, entry(bench, f"full{number}", ago_ms=9 * MINUTE_MS, queue="narrow"))
        put_schedule(bench.store, entry(bench, f"invalid{number}", "no expression"))
        put_schedule(bench.store, entry(bench, f"tick{number}"))
    node = bench.node(lease_ttl_s=30.0)
    assert {event["schedule"] for event in node.events.wait("scheduler.fired", 3)} == {"tick0", "tick1", "tick2"}


def test_the_leader_applies_requests_before_it_fires(bench):
    put_schedule(bench.store, entry(bench, "removed"))
    new, now_ms = entry(bench, "new"), bench.store.store_now_ms()
    requests = [request_put("1", "removed", "remove", now_ms), request_put("2", "new", "put", new.last_tick_ms, new)]
    bench.store.apply_changes([Change(requests)])
    node = bench.node(lease_ttl_s=30.0)
    assert {event["schedule"] for event in node.events.wait("scheduler.fired")} == {"new"}
    assert [row.name for row in read_schedules(bench.store)] == ["new"]


def test_a_tick_reads_no_entry_that_is_not_due(bench, monkeypatch):
    for number in range(20):
        put_schedule(bench.store, entry(bench, f"leap{number}", "0 0 29 2 *", ago_ms=0))
    put_schedule(bench.store, entry(bench, "tick"))
    list(rebuild_index(bench.store))
    read, seen = type(bench.store).read_entries, set()

    def watched(store, asks, *args, **options):
        found = read(store, asks, *args, **options)
        seen.update(one.id for ask, some in zip(asks, found.entries, strict=True) if ask.kind == "cron" for one in some)
        return found

    monkeypatch.setattr(type(bench.store), "read_entries", watched)
    bench.node(lease_ttl_s=30.0).events.wait("scheduler.fired")
    assert seen == {"tick"}
