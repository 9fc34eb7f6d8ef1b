"""On a test's clock, a rate is refilled exactly one period after its starts."""

from __future__ import annotations

from datetime import timedelta

import pytest
from durablekit import as_job

import callboard
from callboard import testing
from callboard.core.registry import registry


@pytest.fixture(autouse=True)
def _own_app(monkeypatch):
    """Every later test's queue would get the limits that these jobs declare."""
    monkeypatch.setattr(registry, "_jobs", {})


def backlog(clock: testing.FakeClock, per: float) -> callboard.Queue:
    queue = testing.memory_queue(clock, cron=False)
    job = as_job(lambda: None, limit=callboard.Limit(f"refill every {per}", rate=5, per=per))
    queue.push_many([job.bind() for _ in range(17)])
    return queue


@pytest.mark.parametrize("offset_s", [0, 0.125, 1234.5])
@pytest.mark.parametrize("per", [0.25, 1, 7, 60, 86_400])
def test_a_rate_is_refilled_after_its_period_and_no_sooner(per, offset_s):
    clock = testing.FakeClock()
    clock.advance(offset_s)
    queue = backlog(clock, per)
    for due in (5, 5, 5, 2):
        assert len(testing.drain(queue).completed) == due
        clock.advance(per - 2**-8)
        assert testing.drain(queue).runs == []
        clock.advance(2**-8)


def test_a_drain_that_ends_at_max_jobs_has_counted_its_last_start():
    queue = backlog(clock := testing.FakeClock(), 60)
    testing.drain(queue, max_jobs=5)
    clock.advance(60)
    assert len(testing.drain(queue).completed) == 5


def test_a_drain_of_delayed_jobs_moves_the_clock_by_whole_periods():
    queue = backlog(clock := testing.FakeClock(), 60)
    start = clock.now()
    assert len(testing.drain(queue, delayed=True).completed) == 17
    assert clock.now() - start == timedelta(minutes=3)
