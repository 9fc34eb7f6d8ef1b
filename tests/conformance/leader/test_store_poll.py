"""The poll: an idle leader's one read in place of several operations."""

from __future__ import annotations

import math

import pytest
from storekit import Rig, ids

from callboard.core.errors import StaleEpoch
from callboard.core.records import LeaderPoll, NewJob, ScheduleRow
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule, set_schedule_paused, sync_schedules


def poll(rig: Rig) -> LeaderPoll:
    """One poll by the leader."""
    return rig.store.poll(rig.epoch)


def test_nothing_is_to_be_done(rig: Rig):
    session = rig.node()
    seen = poll(rig)
    assert seen[1:4] == (False, math.inf, False)
    assert seen.sessions == rig.store.sessions()
    assert [view.session for view in seen.sessions] == [session]


def test_poll_reports_ready_jobs_including_isolated_ones(rig: Rig):
    rig.push("a")
    assert poll(rig).ready
    rig.store.set_paused("q", paused=True)
    assert not poll(rig).ready
    rig.store.set_paused("q", paused=False)
    rig.lose("a", 2)
    assert poll(rig).ready


def test_poll_reports_the_next_due_time_or_expiry(rig: Rig):
    rig.push("late", delay_s=60.0)
    assert poll(rig).due_s == 60.0
    rig.push("other", queue="other", delay_s=30.0)
    assert poll(rig).due_s == 30.0
    rig.push("gone", expires_s=10.0, delay_s=50.0)
    assert poll(rig).due_s == 10.0
    rig.clock.advance(20.0)
    assert poll(rig).due_s == 0.0


def test_poll_never_reports_an_unroutable_job_as_due(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.mark_unroutable(session, rig.run_one(session))
    assert poll(rig)[1:4] == (False, math.inf, True)
    rig.push("b", delay_s=5.0)
    assert poll(rig)[1:4] == (False, 5.0, True)


def test_poll_reports_changed_cron_entries(rig: Rig):
    def entry(cron: str, tick_ms: int) -> ScheduleRow:
        return ScheduleRow("e", cron, "UTC", "skip", 60.0, NewJob("e", "app.work", "q", b"\x80"), tick_ms, 1)

    seen = [poll(rig).entries]
    for operation in (
        lambda: put_schedule(rig.store, entry("* * * * *", 1_000)),
        lambda: put_schedule(rig.store, entry("*/5 * * * *", 2_000)),
        lambda: set_schedule_paused(rig.store, "e", paused=True),
        lambda: set_schedule_paused(rig.store, "e", paused=False),
        lambda: sync_schedules(rig.store, "shop", [entry("*/5 * * * *", 2_000)._replace(window_s=1.0)]),
        lambda: remove_schedule(rig.store, "e"),
    ):
        assert poll(rig).entries == seen[-1]
        operation()
        seen.append(poll(rig).entries)
    assert len(set(seen)) == len(seen)


def test_deposed_leader_cannot_poll(rig: Rig):
    with pytest.raises(StaleEpoch):
        rig.store.poll(rig.depose())


def test_heartbeat_reports_the_nodes_jobs(rig: Rig):
    rig.push("a", "b", "c")
    session = rig.node()
    assert ids(rig.run(session)) == ["a"]
    rig.assign(session, 2)
    reply = rig.store.beat(session, ())
    assert (reply.waiting, reply.running) == (2, 1)
