"""Debounced jobs and `@every` in the testing kit, what both refuse, and the async twins of the queue's reads."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import pytest

import callboard
from callboard import InvalidArgument, InvalidSchedule, Unique, Workflow
from callboard.core.records import QueueLimits
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.scheduling.cron_description import in_words
from callboard.testing import FakeClock, drain, inline, memory_queue, pushed

LAST = Unique("often", debounce=timedelta(seconds=30))


@callboard.job(name="often.echo")
def echo(text: str = "") -> str:
    return text


def test_a_test_s_clock_and_its_drain_bring_a_debounced_job():
    clock = FakeClock()
    queue = memory_queue(clock)
    (job_id,) = {queue.push(echo.bind(text), unique=LAST) for text in "abc"}
    clock.advance(29)
    assert not drain(queue).runs
    clock.advance(1)
    assert len(drain(queue).runs) == 1
    assert queue.result(job_id, timeout=0) == "c"
    job_id = queue.push(echo.bind("d"), unique=LAST)
    drain(queue, delayed=True)
    assert queue.result(job_id, timeout=0) == "d"


def test_inline_it_runs_at_once():
    with inline() as queue:
        assert queue.result(queue.push(echo.bind("a"), unique=LAST), timeout=0) == "a"


def test_a_drain_does_not_wait_for_room_that_never_comes():
    queue = memory_queue()
    queue.store.set_limits("default", QueueLimits(1, None))
    queue.store.set_paused("default", paused=True)
    queue.push(echo.bind())
    job_id = queue.push(echo.bind(), unique=LAST)
    assert not drain(queue, delayed=True).runs
    assert queue.job(job_id).state == "delayed"


@pytest.mark.parametrize(
    ("push", "says"),
    [
        (lambda queue: queue.push(echo.bind(), unique=LAST, id="mine"), "with id="),
        (lambda queue: queue.push(echo.bind(), unique=LAST, delay=5), "with a delay"),
        (lambda queue: queue.push(echo.bind(), unique=LAST, connection=object()), "in a transaction"),
        (lambda queue: queue.push_many([echo.bind()], unique=LAST), "in push_many"),
        (lambda queue: queue.push(Workflow().add("a", echo.bind()), unique=LAST), "workflow can't be debounced"),
        (lambda queue: callboard.Scheduler(queue).add(echo.bind(), "@daily", unique=LAST), "cron entry"),
        (lambda _: Unique("k", debounce=0), "more than 0"),
        (lambda _: Unique("k", period=5, debounce=5), "without until= and period="),
        (lambda _: Unique("k", "started", debounce=5), "without until= and period="),
    ],
)
def test_unavailable_debounce_is_reported(push, says):
    queue = memory_queue()
    with pytest.raises(InvalidArgument, match=says):
        push(queue)
    assert not drain(queue, delayed=True).runs


def test_a_job_with_a_cron_line_is_not_debounced():
    with pytest.raises(callboard.InvalidJob, match="debounced"):
        callboard.job(name="often.both", cron="@daily", unique=LAST)(lambda: None)


@pytest.mark.parametrize(
    ("line", "period_s", "words"),
    [
        ("@every 1s", 1, "Every second"),
        ("@every 30s", 30, "Every 30 seconds"),
        (" @EVERY  90m", 5_400, "Every 90 minutes"),
        ("@every 1h", 3_600, "Every hour"),
    ],
)
def test_every_fires_at_whole_multiples_in_whatever_zone(line, period_s, words):
    read, at_ms = parse(line, "Asia/Kolkata"), 1_000 * period_s * 1_000
    assert (next_after(read, at_ms - 1), next_after(read, at_ms)) == (at_ms, at_ms + period_s * 1_000)
    assert parse(read.line, read.timezone) == read
    assert in_words(read.line) == words


@pytest.mark.parametrize("line", ["@every", "@every 0s", "@every 30", "@every 1.5m", "@every 1d", "@every 9000h"])
def test_invalid_every_option_is_reported(line):
    with pytest.raises(InvalidSchedule, match="whole number with s, m or h"):
        parse(line, "UTC")


def test_an_entry_fires_every_thirty_seconds():
    clock = FakeClock()
    queue = memory_queue(clock)
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(echo.bind(), "@every 30s", name="often")
    clock.advance(61)
    assert [job.id for job in pushed(queue)] == ["cron:often:20240101T000030Z", "cron:often:20240101T000100Z"]


def test_reads_have_async_twins():
    queue = memory_queue()
    job_id, flow_id = queue.push(echo.bind("a"), tags=["mine"]), queue.push(Workflow().add("one", echo.bind("b")))
    drain(queue)

    async def read() -> None:
        assert await queue.ajob(job_id) == queue.job(job_id)
        assert await queue.ajobs(tag="mine", limit=5) == queue.jobs(tag="mine", limit=5) != queue.jobs()
        assert (await queue.asteps(flow_id))["one"].result() == "b"
        with pytest.raises(callboard.NotFound):
            await queue.ajob("nobody")

    asyncio.run(read())
