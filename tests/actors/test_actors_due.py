"""A job that is due soon notifies the leader, which polls at its due time.

How exact that is shows in virtual time: see test_sim_days.py.
"""

from __future__ import annotations

import threading
import time

import pytest

from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.messages import PushJobs
from callboard.core.records import NewJob, Promoted

DELAY_S = 0.3
TIMES = 3
ROUNDING_S = 0.005


class Starts:
    """When each run began; the first run of each job may fail."""

    def __init__(self, bench, *, fails_first=False):
        self.times, self.changed, self.fails_first = {}, threading.Condition(), fails_first
        self.clock = bench.clock
        bench.handler = self

    def __call__(self, job):
        with self.changed:
            runs = self.times.setdefault(job.id, [])
            runs.append(self.clock.boot_s())
            self.changed.notify_all()
            first = len(runs) == 1
        if first and self.fails_first:
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, retry_after_s=DELAY_S))

    def of(self, job_id, number=0):
        with self.changed:
            assert self.changed.wait_for(lambda: len(self.times.get(job_id, ())) > number, 10.0), job_id
            return self.times[job_id][number]


@pytest.fixture
def idle(bench):
    """A leader that has found nothing to do, and whose next poll comes after any test's deadline."""
    node = bench.node(lease_ttl_s=600.0, session_ttl_s=600.0, config={"due_poll_s": 60.0, "check_sessions_s": 60.0})
    bench.push(1, prefix="warm")
    bench.wait_completed(1)
    return node


def test_a_job_with_a_short_delay_that_a_node_was_asked_to_push_needs_no_poll(bench, idle):
    starts = Starts(bench)
    for number in range(TIMES):
        pushed_s = bench.clock.boot_s()
        idle.tell("dispatcher", PushJobs((NewJob(f"due{number}", "work", "default", b"", delay_s=DELAY_S),)))
        assert starts.of(f"due{number}") > pushed_s + DELAY_S - ROUNDING_S


@pytest.mark.usefixtures("idle")
def test_a_short_backoff_needs_no_poll(bench):
    starts = Starts(bench, fails_first=True)
    for number in range(TIMES):
        bench.push(1, prefix=f"again{number}-", max_attempts=2)
        assert starts.of(f"again{number}-0", 1) > starts.of(f"again{number}-0") + DELAY_S - ROUNDING_S


@pytest.mark.usefixtures("idle")
def test_one_notification_is_enough_for_several_delayed_jobs(bench):
    starts = Starts(bench)
    delays = [0.05 * number for number in range(1, 11)]
    pushed_s = bench.clock.boot_s()
    bench.store.push([NewJob(f"d{delay}", "work", "default", b"", delay_s=delay) for delay in delays])
    bench.store.notify(DUE_TOPIC)
    assert min(starts.of(f"d{delay}") - pushed_s - delay for delay in delays) > -ROUNDING_S


def prolong_rounds(bench, monkeypatch, seconds):
    """Imitate a slow store. The sleep is the fault itself: a due time must pass within the round."""
    survey = bench.store.survey
    monkeypatch.setattr(bench.store, "survey", lambda *args, **more: time.sleep(seconds) or survey(*args, **more))


@pytest.mark.usefixtures("idle")
def test_a_job_that_becomes_due_during_a_round_needs_no_poll(bench, monkeypatch):
    starts = Starts(bench)
    prolong_rounds(bench, monkeypatch, DELAY_S)
    for number in range(TIMES):
        pushed_s = bench.clock.boot_s()
        bench.push(1, prefix=f"during{number}-", delay_s=DELAY_S)
        bench.store.notify(DUE_TOPIC)
        assert starts.of(f"during{number}-0") > pushed_s + DELAY_S - ROUNDING_S


@pytest.mark.usefixtures("idle")
def test_a_due_job_that_stays_locked_is_left_to_the_poll(bench, monkeypatch):
    checks = threading.Semaphore(0)
    prolong_rounds(bench, monkeypatch, ROUNDING_S)
    monkeypatch.setattr(bench.store, "promote_due", lambda *_: checks.release() or Promoted(0, 0.0, 0))
    bench.store.notify(DUE_TOPIC)
    assert checks.acquire(timeout=10.0)
    assert not all(checks.acquire(timeout=DELAY_S) for _ in range(10))


def test_poll_finds_a_due_job_without_a_notification(bench):
    bench.node(lease_ttl_s=6.0, session_ttl_s=6.0).events.wait("dispatcher.term_begun")
    starts = Starts(bench)
    bench.push(1, prefix="silent", delay_s=DELAY_S)
    starts.of("silent0")


@pytest.mark.usefixtures("idle")
def test_notification_flood_causes_few_polls(bench, monkeypatch):
    polls = []
    promote_due = bench.store.promote_due
    monkeypatch.setattr(bench.store, "promote_due", lambda *args: polls.append(1) or promote_due(*args))
    began_s = bench.clock.boot_s()
    while len(polls) < 30:
        assert bench.clock.boot_s() < began_s + 10, "the notifications cause no polls"
        bench.store.notify(DUE_TOPIC)
        time.sleep(0.0005)
    assert len(polls) <= 2 + 140 * (bench.clock.boot_s() - began_s)
