"""Polls back off while answers are slow."""

from types import SimpleNamespace

import pytest

from callboard.backends.store.sql import poll_interval
from callboard.backends.store.sql.poll_interval import BACKOFF_MAX_S, POLL_IDLE_S, POLL_MIN_S, PollInterval
from callboard.testing import FakeClock


@pytest.mark.parametrize(("took_s", "pause_s"), [(0.0005, POLL_MIN_S), (0.02, 0.1), (9.0, 0.25)])
def test_the_pause_grows_with_the_time_of_the_last_poll(took_s: float, pause_s: float):
    assert PollInterval().next_s(lively=True, took_s=took_s) == pytest.approx(pause_s)


@pytest.mark.parametrize("idle_s", [-1.0, 600.0], ids=["idle", "quiet"])
def test_a_follower_without_new_jobs_backs_off_while_polls_queue(monkeypatch, idle_s):
    monkeypatch.setattr(poll_interval, "LIVELY_S", 0.0)
    monkeypatch.setattr(poll_interval, "IDLE_S", idle_s)

    def pause_after(*took_s, is_follower=True):
        interval = PollInterval()
        return [interval.next_s(lively=False, took_s=one, is_follower=is_follower) for one in took_s][-1]

    queued = [0.002] + [0.2] * 30
    assert pause_after(*queued) == pytest.approx(BACKOFF_MAX_S, rel=0.01)
    assert pause_after(*queued, is_follower=False) <= POLL_IDLE_S
    assert pause_after(*queued, 0.002, 0.002, 0.002) <= POLL_IDLE_S
    assert pause_after(0.002, 9.0) <= POLL_IDLE_S, "one slow poll is no queue"
    assert pause_after(*[0.2] * 30) <= POLL_IDLE_S, "nor is a distant server"


@pytest.mark.parametrize(
    ("topics", "slows"), [({"nodes", "leader"}, True), ({"nodes", "leader", "job-a"}, False), ({"cluster"}, False)]
)
def test_a_leader_polls_seldom_after_a_quiet_minute_unless_a_caller_waits(monkeypatch, topics, slows):
    clock = FakeClock()
    monkeypatch.setattr(poll_interval, "time", SimpleNamespace(monotonic=clock.boot_s))
    interval, is_node = PollInterval(), poll_interval.is_of_node(topics)
    clock.advance(59.0)
    assert interval.next_s(lively=False, is_node=is_node) < POLL_IDLE_S
    clock.advance(2.0)
    assert (interval.next_s(lively=False, is_node=is_node) == POLL_IDLE_S) is slows
    assert interval.next_s(lively=True, is_node=is_node) == POLL_MIN_S
