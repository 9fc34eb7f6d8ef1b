"""callboard.testing: a job finds the queue that it came from, as on a node, however the test handed that on."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

import callboard
from callboard import testing


@callboard.job(name="push_mail")
def mail(to: str) -> None:
    """Does nothing."""


@callboard.job(name="push_ways", max_attempts=1)
def sign_up(way: str) -> list[object]:
    _WAYS[way]()
    job = callboard.current_job()
    return [job.step("greet", str, "ada"), job.attempt]


@callboard.job(name="push_async", max_attempts=1)
async def sign_up_later() -> str:
    await mail.apush("a")
    return await callboard.current_job().astep("greet", _greet)


async def _greet() -> str:
    return "hello"


def _in_a_pool() -> None:
    with ThreadPoolExecutor(1) as pool:
        pool.submit(mail.push, "a").result()
        assert pool.submit(callboard.current_job).result() == callboard.current_job()


_WAYS = {
    "function": lambda: mail.push("a"),
    "driver": lambda: callboard.driver().push(mail.bind("a")),
    "address": lambda: callboard.connect("sqlite:///production.db").push(mail.bind("a")),
    "thread": _in_a_pool,
}


@pytest.fixture(autouse=True, params=["environment", "configured"])
def _production(request, tmp_path, monkeypatch):
    """A real store is the default one, and stays empty."""
    monkeypatch.chdir(tmp_path)
    if request.param == "environment":
        monkeypatch.setenv("CALLBOARD_STORE", "sqlite:///production.db")
    else:
        monkeypatch.setattr("callboard.connections.state.process.configured", None)
        callboard.configure("sqlite:///production.db")
    yield
    real = callboard.connect("sqlite:///production.db")
    assert real.jobs() == []
    real.close()


@pytest.mark.ci
@pytest.mark.parametrize("way", _WAYS)
def test_nested_push_runs_in_the_same_drain(way: str):
    queue = testing.memory_queue()
    job_id = queue.push(sign_up.bind(way))
    report = testing.drain(queue).assert_no_failures()
    assert [run.name for run in report.runs] == ["push_ways", "push_mail"]
    assert queue.result(job_id, timeout=0) == ["ada", 1]


async def _drained(queue: callboard.Queue) -> testing.Report:
    return await testing.adrain(queue)


def test_nested_push_of_an_async_job_runs_in_the_same_drain():
    import asyncio  # noqa: PLC0415 - for this one alone

    queue = testing.memory_queue()
    queue.push(sign_up_later.bind())
    assert len(asyncio.run(_drained(queue)).assert_no_failures().runs) == 2


def test_each_of_two_queues_keeps_its_own():
    one, other = testing.memory_queue(), testing.memory_queue()
    with testing.as_default(other):
        one.push(sign_up.bind("function"))
        assert len(testing.drain(one).assert_no_failures().runs) == 2
        assert testing.pushed(other) == []
        mail.push("b")
    assert len(testing.pushed(other)) == 1


def test_jobs_that_run_at_once_stay_there_too():
    with testing.inline() as queue:
        for way in _WAYS:
            sign_up.push(way)
        assert len(queue.report.runs) == 2 * len(_WAYS)


@callboard.job(name="push_and_wait", max_attempts=1)
def waits_for_another() -> None:
    queue = callboard.driver()
    queue.result(queue.push(mail.bind("a")))


@pytest.mark.ci
def test_job_that_would_wait_forever_for_another_gets_an_error():
    queue = testing.memory_queue()
    queue.push(waits_for_another.bind())
    (run,) = testing.drain(queue).failed
    assert isinstance(run.exception, callboard.ResultTimeout)
    assert "one job at a time" in str(run.exception)
