"""The overview's charts and latest runs, and the menus that filter jobs."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pasts
import pytest
from browser import PHONE, WIDE, browsers
from numberskit import read
from webkit import EVIL, Board, served

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE
from callboard.core.codec import decode, encode
from callboard.core.monitoring.throughput import BARS_MIN, minute_runs, series_of
from callboard.web.activity import CHOICES_MAX, SLOWEST_MAX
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


def report(queue, jobs, ago=0, **more):
    """Store a pool's report of the current minute, or of an earlier one."""
    entry = pasts.pools_minute(queue.store.store_now_ms() // 60_000 - ago, jobs, **more)
    pasts.write(queue.store, [entry])
    return entry


def chart(page, name):
    return read(page, f'section class="sheet pad" id="{name}"')


def test_series_sums_the_queues():
    jobs = [("a", "x", 3, 1.0), ("b", "x", 3, 1.0)]
    minutes = {140: minute_runs([pasts.pools_minute(140, jobs), pasts.leaders_minute(140)])}
    assert series_of({}, 159, 20) is None
    series = series_of(minutes, 159, 20)
    assert (series.first, len(series.bars), series.bars[0].completed) == (140, 20, 6)


@pytest.mark.parametrize(("ago", "minutes"), [(0, BARS_MIN), (29, 30), (60, 60)])
def test_all_charts_of_a_page_begin_with_the_first_statistics(queue, ago, minutes):
    queue.push(ingest.bind(1))
    report(queue, [("default", "send", 1, 0.1)], ago=ago)
    board = Board(DEFAULT_STORE)
    for path in ("", "queue", "nodes"):
        page = board.page(path)
        spans = {int(last) - int(first) for first, last in re.findall(r'data-first="(\d+)" data-last="(\d+)"', page)}
        assert (spans, set(re.findall(r'viewBox="0 0 (\d+) 100"', page)) - {str(minutes)}) == (
            {minutes * 60_000},
            set(),
        )
    assert f'data-past="{min(60, max(BARS_MIN, ago))}"' in board.page("job-types") or not ago


@pytest.mark.ci
def test_charts_show_measured_times_of_the_current_minute_by_queue_and_name(queue):
    report(queue, [("emails", EVIL, 20, 0.1)], waits_s=[1.0] * 18 + [8.0, 40.0])
    report(queue, [("reports", "sum", 1, 30.0), ("emails", "sum", 1, 30.0)], node="app-2", waits_s=[0.0])
    board = Board(DEFAULT_STORE)
    page = board.page()
    assert re.search(r"\d\d:\d\d: median 1.0 s, p95 7.9 s, longest: 40 s", chart(page, "waiting"))
    assert re.search(r"\d\d:\d\d: median 0.1 s, p95 32 s", chart(page, "durations"))
    assert "emails 21 1.0 s 7.9 s 40 s 0.1 s 0.1 s reports 1 ≤ 5 ms ≤ 5 ms ≤ 5 ms 32 s 32 s" in read(page)
    assert ("<script>alert" in page, "are missing" in page) == (False, False)
    for choice, completed in (
        ({"queue": "emails"}, 21),
        ({"name": "sum"}, 2),
        ({"queue": "emails", "name": "sum"}, 1),
        ({"queue": "unknown"}, 0),
    ):
        assert f"minute {completed} completed" in chart(board.page(**choice), "throughput")
    assert "95th percentile ≤ 5 ms" in chart(board.page(name="sum"), "waiting")


def test_chart_follows_a_minute_that_is_reported_again(queue):
    board = Board(DEFAULT_STORE)
    for completed in (1, 5):
        report(queue, [("emails", "send", completed, 0.1)], ago=1)
        board.site._reads.renew()
        assert f"minute {completed} completed" in chart(board.page(), "throughput")


def test_chart_counts_a_report_without_waits(queue):
    entry = report(queue, [("emails", "send", 4, 1.0)], node="old-1")
    *head, rows = decode(entry.data)
    pasts.write(
        queue.store,
        [entry._replace(data=encode([*head, [row[:6] for row in rows]])), entry._replace(part="damaged", data=b"\x01")],
    )
    report(queue, [("emails", "send", 1, 1.0)], waits_s=[2.0])
    page = Board(DEFAULT_STORE).page()
    assert "minute 5 completed" in chart(page, "throughput")


@pytest.mark.ci
def test_page_is_bounded_with_thousands_of_names(queue):
    for node in range(20):
        report(queue, [("q", f"job-{node}-{number}", 1, 0.1) for number in range(150)], node=f"n{node}", waits_s=[1.0])
    board = Board(DEFAULT_STORE)
    assert "3,000 completed" in board.page()
    assert board.page().count(">job-") <= CHOICES_MAX + SLOWEST_MAX
    assert "may lack some runs" in board.page(name="job-7-7")


@pytest.mark.parametrize(
    ("text", "key", "value", "search"),
    [
        ("state:failed word", "state", "ready", "word state:ready"),
        ("state:failed", "state", "", "queue:*"),
        ("step:a result:1 since:1h", "step", "b c", 'since:1h step:"b c"'),
        ("queue:*", "step", 'say "a" b', None),
    ],
)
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
        report(queue, [("default", "activity.ingest", 3, 0.2, 1, "PermanentError")], waits_s=[0.1, 0.1, 0.1, 2.0])
        window.until("#throughput", "3 completed")
        window.until("#latest", "failed: PermanentError")
        x, y = window.run(
            "const box = document.querySelector('#throughput .bad').getBoundingClientRect();"
            "return [box.x + box.width / 2, box.y + 1]"
        )
        window.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)
        window.until("#throughput g:hover text", "completed, 1 failed")
        window.click(".menus summary", "Queue")
        check_widths(window, "charts")
        window.click(".menus [open] a", "default")
        window.until(".menus", "Queue: default")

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
