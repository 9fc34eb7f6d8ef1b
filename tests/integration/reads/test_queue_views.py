"""queue.job, queue.jobs, queue.results and `callboard jobs`."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import pytest
from clikit import Place

import callboard
from callboard import testing
from callboard.reads import jobs


@callboard.job(max_attempts=1, tags=["sums"])
def add_up(a: int, b: int = 0):
    callboard.current_job().progress(0.5, "half")
    return a + b


@callboard.job(max_attempts=1, queue="mail")
def finds_nothing():
    raise LookupError("no such order")


@pytest.fixture
def clock():
    return testing.FakeClock()


@pytest.fixture
def queue(clock):
    return testing.memory_queue(clock)


def test_a_job_shows_what_became_of_it(queue, clock):
    job_id = queue.push(add_up.bind(1, b=2), headers={"request": "8b1f"}, delay=60)
    waiting = queue.job(job_id)
    assert (waiting.state, waiting.arguments, waiting.headers, waiting.tags) == (
        "delayed",
        {"a": 1, "b": 2},
        {"request": "8b1f"},
        ("sums",),
    )
    assert waiting.due_at - waiting.pushed_at == timedelta(seconds=60)
    assert (waiting.result, waiting.started_at, waiting.finished_at, waiting.error) == (None, None, None, "")
    clock.advance(60)
    testing.drain(queue)
    done = queue.job(job_id)
    assert (done.state, done.result, done.attempts) == ("completed", 3, 1)
    assert done.finished_at is not None
    failed = queue.push(finds_nothing.bind())
    testing.drain(queue)
    seen = queue.job(failed)
    assert (seen.state, seen.error_kind, seen.error) == ("failed", "LookupError", "no such order")
    assert "no such order" in seen.traceback
    with pytest.raises(callboard.NotFound):
        queue.job("nobody's")


def test_jobs_are_found_by_what_they_are(queue):
    sums = queue.push_many(add_up.bind(n) for n in range(5))
    lost = queue.push(finds_nothing.bind())
    testing.drain(queue, max_jobs=3)

    def found(**by):
        return [job.id for job in queue.jobs(**by)]

    assert found() == [lost, *reversed(sums)]
    assert sorted(found(state="ready") + found(state="completed") + found(state="failed")) == sorted([lost, *sums])
    assert found(queue="mail") == found(name="finds_nothing") == [lost]
    assert found(tag="sums", limit=2) == sums[:2:-1]
    assert found(tag="none") == []
    page = queue.jobs(name="add_up", limit=3)
    assert [job.id for job in page] + found(name="add_up", before=page.next) == list(reversed(sums))
    assert queue.jobs().next is None
    with pytest.raises(callboard.InvalidArgument, match="did you mean 'running'"):
        queue.jobs(state="runing")


def test_search_scans_a_bounded_number_of_jobs_and_returns_a_cursor(queue, monkeypatch):
    monkeypatch.setattr(jobs, "SCAN_MAX", 400)
    first = queue.push(finds_nothing.bind())
    queue.push_many(add_up.bind(n) for n in range(500))
    page = queue.jobs(name="finds_nothing")
    assert page == []
    assert page.next is not None
    assert [job.id for job in queue.jobs(name="finds_nothing", before=page.next)] == [first]


@pytest.mark.ci
def test_results_of_many_come_in_order(queue):
    ids = queue.push_many(add_up.bind(n) for n in range(250))
    testing.drain(queue)
    assert queue.results(ids, timeout=5) == list(range(250))
    assert asyncio.run(queue.aresults(reversed(ids), timeout=5)) == list(range(249, -1, -1))
    lost = queue.push(finds_nothing.bind())
    testing.drain(queue)
    with pytest.raises(callboard.JobFailed):
        queue.results([ids[0], lost])
    first, failed, unknown = queue.results([ids[1], lost, "nobody's"], return_exceptions=True)
    assert (first, type(failed), type(unknown)) == (1, callboard.JobFailed, callboard.NotFound)
    with pytest.raises(callboard.ResultTimeout):
        queue.results([ids[0], queue.push(add_up.bind(1))], timeout=0.05, return_exceptions=True)


def test_wait_for_many_jobs_reads_only_the_last_until_it_ends(queue, monkeypatch):
    ids = queue.push_many(add_up.bind(n) for n in range(50))
    read, records = [], queue.store.records
    monkeypatch.setattr(queue.store, "records", lambda some: read.extend(some) or records(some))
    with pytest.raises(callboard.ResultTimeout, match=ids[-1]):
        queue.results(ids, timeout=0)
    assert read == ids[-1:]


def test_the_command_lists_jobs_and_says_how_to_go_on(tmp_path):
    place = Place(tmp_path)
    first, second = place.push("send_email", "--arg", "to=x"), place.push("boom")
    assert [job["id"] for job in place.run("jobs", "--json").json] == [second, first]
    assert "no such jobs" in place.run("jobs", "--state", "running").err
    shown = place.run("jobs", "--queue", "emails", "--state", "ready")
    assert first in shown.out
    assert second not in shown.out
    assert all(len(line) <= 100 for line in shown.out.splitlines())
    more = place.run("jobs", "--name", "boom", "--limit", "1")
    assert f"callboard jobs --name boom --before {second}" in more.err
    assert place.run("jobs", "--state", "lost").code == 2
