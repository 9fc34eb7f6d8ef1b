"""The Scheduler in a term of its node."""

from __future__ import annotations

import pytest

from callboard.actors.dispatcher import Dispatcher
from callboard.core.records import NewJob, QueueLimits, ScheduleRow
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
