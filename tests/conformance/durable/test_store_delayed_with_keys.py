"""A job that waits for a time is shown as delayed, also with a tenant or key, on each store."""

from __future__ import annotations

import pytest
from durable_rig import DAY_S
from shownkit import Shown, shown_on

import callboard
from callboard.core.monitoring.state_names import jobs_in_state
from callboard.core.monitoring.state_pages import page_in_state
from callboard.core.records import JobState

DELAYED = ["plain", "tenant", "serial", "retries", "sleeps"]
WAITING = ["behind"]


@callboard.job(name="delayed.fails", max_attempts=2, retry_after=DAY_S)
def fails():
    raise ConnectionError


@callboard.job(name="delayed.sleeps")
def sleeps():
    callboard.current_job().sleep("embargo", DAY_S)


@pytest.fixture
def days(rig, monkeypatch) -> Shown:
    days = shown_on(rig, monkeypatch)
    push = days.queue.push
    push(sleeps.bind(), id="plain", delay=DAY_S)
    push(sleeps.bind(), id="tenant", delay=DAY_S, tenant="acme")
    push(sleeps.bind(), id="serial", delay=DAY_S, serial="account:1")
    push(fails.bind(), id="retries", serial="account:2")
    push(sleeps.bind(), id="sleeps", tenant="acme")
    push(sleeps.bind(), id="behind", serial="account:2")
    days.queue.named("other").push(sleeps.bind(), id="elsewhere", delay=DAY_S, tenant="acme")
    days.work()
    return days


def test_a_job_has_the_state_under_which_it_is_listed_and_counted(days: Shown):
    (counts,) = (one for one in days.board.client.status().queues if one.queue == "q")
    for state, ids in ("delayed", DELAYED), ("waiting", WAITING):
        assert {days.queue.job(one).state for one in ids} == {state}
        assert [job.id for job in days.queue.jobs(state=state, queue="q")] == ids[::-1]
        assert jobs_in_state(counts, state) == len(ids)
    assert [job.id for job in days.queue.jobs(state="delayed", tenant="acme")] == ["elsewhere", "sleeps", "tenant"]


def test_a_delayed_job_has_its_due_time(days: Shown):
    for job in map(days.queue.job, DELAYED):
        assert job.due_at is not None, job.id
        assert (job.due_at - job.pushed_at).total_seconds() >= DAY_S / 2
    assert days.queue.job("behind").due_at is None


def test_why_has_the_error_of_a_job_that_waits_for_its_retry(days: Shown):
    assert days.why("retries").sentence.startswith("attempt 1 failed with ConnectionError")


@pytest.mark.parametrize("limit", [1, 2, 100])
def test_pages_have_each_job_once(days: Shown, limit: int):
    for state, ids in (JobState.DELAYED, DELAYED), (JobState.WAITING, WAITING):
        page = page_in_state(days.rig.store, state, "q", limit)
        found = [*page.jobs]
        while page.next is not None:
            page = page_in_state(days.rig.store, state, "q", limit, page.next)
            assert len(page.jobs) <= limit
            found += page.jobs
        assert sorted(job.id for job in found) == sorted(ids)


@pytest.mark.parametrize(("state", "ids"), [("delayed", DELAYED), ("waiting", WAITING)])
def test_a_bulk_command_takes_the_jobs_that_are_listed(days: Shown, state: str, ids: list[str]):
    report = days.queue.cancel_all(state=state, queue="q", dry_run=True)
    assert sorted(report.done) == sorted(ids)
