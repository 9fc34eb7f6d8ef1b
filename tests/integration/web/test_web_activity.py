"""The overview's charts and latest runs, and the menus that filter jobs."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from browser import PHONE, WIDE, browsers
from webkit import EVIL, Board, served

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE
from callboard.core.monitoring.minutes import History
from callboard.core.monitoring.throughput import BARS_MAX, BARS_MIN, JobEnd, series_of_jobs, series_of_minutes
from callboard.web.application import Site
from callboard.web.filters import search_for


@callboard.job(name="activity.ingest")
def ingest(pages):
    job = callboard.current_job()
    job.step(EVIL, int)
    job.step("Split text", lambda: {"count": pages, "password": "hunter2"})
    if pages < 0:
        raise callboard.PermanentError("no such file")


@pytest.fixture
def queue():
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        yield queue


def run(queue, *pages):
    ids = [queue.push(ingest.bind(one)) for one in pages]
    testing.drain(queue)
    return ids


@pytest.mark.parametrize(("span_s", "step_s"), [(0, 1), (46, 1), (47, 2), (3_600, 120), (30 * 86_400, 86_400)])
def test_axis_fits_the_jobs(span_s, step_s):
    series = series_of_jobs([JobEnd(999, has_failed=True, wait_s=2),
                             JobEnd(999 + span_s * 1000, has_failed=False, wait_s=1)])
    assert (series.step_ms, BARS_MIN <= len(series.bars) <= BARS_MAX) == (step_s * 1000, True)
    assert (series.bars[-1].completed, [bar.wait_s for bar in series.bars if bar.failed]) == (1, [2])


def test_axis_of_minutes_begins_with_the_first_job_and_sums_the_queues():
    history = History((), 100, 159)
    assert series_of_minutes(history) is None
    history.queue("a").completed[40] = history.queue("b").completed[40] = 3
    series = series_of_minutes(history)
    assert (series.first_ms, len(series.bars), series.bars[0].completed) == (140 * 60_000, 20, 6)


@pytest.mark.parametrize(("text", "key", "value", "search"), [
    ("state:failed word", "state", "ready", "word state:ready"), ("state:failed", "state", "", "queue:*"),
    ("step:a result:1 since:1h", "step", "b c", 'since:1h step:"b c"'), ("queue:*", "step", 'say "a" b', None)])
def test_choice_replaces_its_term(text, key, value, search):
    assert search_for(text, key, value) == search


def test_menus_show_no_secret_and_repaired_jobs_are_marked(queue):
    done, failed = run(queue, 7, -1)
    queue.fork(done, "Split text")
    queue.rerun(failed, "Split text")
    page = Board(DEFAULT_STORE).page("jobs", q="queue:*")
    assert [page.count(f'"repaired">{word}<') for word in ("forked", "fork", "rerun")] == [1, 1, 1]
    page = Board(DEFAULT_STORE).page("jobs", q='step:"Split text"')
    assert (">count=7<" in page, "hunter2" in page, "<script>alert" in page) == (True, False, False)


def check_widths(window, name):
    for size in (PHONE, WIDE):
        window.size(*size)
        assert window.run("return document.documentElement.scrollWidth") <= size[0]
        if folder := os.environ.get("CALLBOARD_LOOK"):
            window.picture(Path(folder, f"{name}-{size[0]}.png"))


@pytest.mark.slow
def test_chart_follows_the_first_jobs_and_menus_find_a_steps_runs(queue, tmp_path_factory):
    site = Site(callboard.Client(), lambda _: ("ada", "operate"))
    with served(site.application(())) as url, browsers(tmp_path_factory.mktemp("browser")) as make:
        (window := make()).open(url)
        window.until("#activity", "Push your first job")
        check_widths(window, "empty")
        run(queue, 3, 3, 0, -1)
        window.until("#throughput", "3 completed")
        window.until("#latest", "failed: PermanentError")
        x, y = window.run("const box = document.querySelector('#throughput .bad').getBoundingClientRect();"
                          "return [box.x + box.width / 2, box.y + 1]")
        window.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)
        window.until("#throughput g:hover text", "completed, 1 failed")

        window.click("#throughput a", "completed")
        for menu, choice, found in (("Step", "Split text", "3 jobs"), ("Result", "count=0", "1 job")):
            window.click(".menus summary", menu)
            check_widths(window, menu)
            window.click(".menus [open] a", choice)
            window.until(".menus", f"{menu}: {choice}")
            window.until("h1", found)
        window.click(".list .what a")
        window.click(".waterfall summary", "Split text")
        window.click(".waterfall [open] a", "This step in other runs")
        window.until("h1", "4 jobs match")
        assert window.complaints() == []
