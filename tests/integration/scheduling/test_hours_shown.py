"""Opening hours as commands set them, and as commands, the board, monitoring and the testing kit tell of them."""

from __future__ import annotations

import asyncio
import html
from datetime import UTC, datetime

import pytest
from clikit import Place, queue_of
from kit import hours_from
from storesteps import claim, node_of
from webkit import Board, body, without_nodes

import callboard
from callboard import testing
from callboard.core.kv.values import Change, Put
from callboard.core.monitoring.health import Thresholds
from callboard.core.records import NewJob
from callboard.core.scheduling.opening_hours import HOURS, parse, set_hours
from callboard.runtime.metrics import of_cluster


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    made.client.store.push([NewJob("j", "work", "night", body()), NewJob("later", "work", "night", body(), delay_s=99)])
    return made


def spoil(store):
    store.apply_changes([Change([Put(HOURS, "night", b"\xc1")])])


@pytest.mark.slow
def test_limit_sets_shows_and_lifts_hours_apart_from_other_limits(place):
    def shown(*flags):
        found = place.run("limit", "night", *flags, "--json").json
        return found["max_depth"], found["hours"] and (found["hours"]["open"], found["hours"]["zone"])

    night = "22:00-06:00", "Europe/Berlin"
    assert shown("--max-depth", "5") == (5, None)
    assert shown("--open", "22-6", "--zone", "europe/berlin") == (5, night)
    assert shown("--max-depth", "7") == shown() == (7, night)
    assert shown("--open", "always") == (7, None)
    done = place.run("limit", "night", "--open", "9-12", "--open", "14-17")
    assert "(hours: 09:00-12:00,14:00-17:00)" in done.out
    assert "these hours are in UTC" in done.err
    assert shown("--off", "--open", "1-2") == (None, ("01:00-02:00", "UTC"))
    assert shown("--off") == (None, None)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("night --zone UTC", "goes with --open"),
        ("--open 1-2", "name it"),
        ("night --open 9-9", "--open always"),
        ("night --max-depth 3 --open 1-2 --zone Berlin", "Europe/Berlin"),
    ],
)
def test_invalid_hours_are_reported_and_not_written(place, flags, message):
    done = place.run("limit", *flags.split())
    assert (done.code, message in " ".join(done.err.split())) == (2, True), done.err
    assert (place.client.hours("night"), place.client.store.counts(["night"])[0].max_depth) == (None, None)


def test_why_status_and_result_wait_show_the_opening_time(place):
    hours = hours_from(2, 3)
    place.client.limit_hours("night", hours)
    closed = f"closed until {hours[:5]} UTC"
    why = place.run("why", "j", "--json").json
    assert (why["code"], closed in why["sentence"]) == ("closed", True)
    assert closed in place.ok("why", "later")
    assert closed in place.ok("status")
    status = place.status()
    assert (status["health"], status["unserved"], queue_of(status, "night")["hours"]["closed"]) == ("healthy", {}, True)
    with pytest.raises(callboard.ResultTimeout, match=closed):
        place.client.queue.result("j", timeout=0)
    with pytest.raises(callboard.ResultTimeout, match=closed):
        asyncio.run(place.client.queue.aresult("j", timeout=0))
    place.ok("pause", "night")
    assert place.run("why", "j", "--json").json["code"] == "paused"
    assert closed in place.run("resume", "night").err


@pytest.mark.ci
def test_unreadable_hours_are_reported_and_can_be_replaced(place):
    spoil(place.client.store)
    for command in (("why", "j"), ("status",), ("limit", "night")):
        assert "callboard limit night --open" in " ".join(place.ok(*command).split())
    place.ok("purge", "night")
    assert place.status()["health"] == "warning"
    place.ok("limit", "night", "--off")
    assert place.status()["health"] == "healthy"


@pytest.fixture
def board(monkeypatch):
    """Of a store in which two jobs wait for a queue that a leading node serves."""
    for url in without_nodes(monkeypatch):
        made = Board(url)
        store = made.client.store
        store.push([NewJob(name, "work", "night", body()) for name in "ab"])
        store.begin_term(claim(owner="boot-of-n1"))
        node_of(store, "n1", queue="night")
        monkeypatch.setattr(callboard.Client, "_is_leaderless", lambda _self: False)
        yield made


def test_the_board_says_that_a_queue_is_closed_and_calls_nobody(board):
    hours = hours_from(2, 3)
    board.client.limit_hours("night", hours)
    assert "<h1>All queues keep up.</h1>" in board.page()
    assert f">closed until {hours[:5]} UTC<" in board.page()
    page = board.page("queue", name="night")
    assert f"night is closed until {hours[:5]} UTC; 2 jobs wait." in page
    assert f"Open {hours} UTC: it opens in" in page


@pytest.mark.ci
def test_the_board_calls_for_a_person_where_hours_can_not_be_read(board):
    spoil(board.client.store)
    for page in (board.page(), board.page("queue", name="night")):
        assert "opening hours can't be read" in html.unescape(page)


@callboard.job(name="hours_report")
def report():
    pass


def test_monitoring_is_quiet_until_a_queue_has_had_time_to_catch_up():
    clock = testing.FakeClock(datetime(2026, 1, 10, 12, tzinfo=UTC))
    queue = testing.memory_queue(clock=clock)
    queue.push(report.bind())
    set_hours(queue.store, "default", parse("22-6"))
    checker = callboard.HealthChecker(queue, on_alert=lambda *_: None, thresholds=Thresholds(pending=0))

    def seen(after_s):
        clock.advance(after_s)
        gauges = {one.name: one.samples[0].value for one in of_cluster(queue.store) if one.samples}
        return gauges["callboard_queue_closed"], gauges["callboard_queue_wait_seconds"], len(checker.check_now())

    assert [seen(9 * 3600), seen(3660), seen(900)] == [(1, 0, 0), (0, 60, 0), (0, 960, 1)]


def test_a_tests_drain_keeps_the_hours_and_can_move_the_clock_to_them():
    clock = testing.FakeClock(datetime(2026, 1, 10, 12, tzinfo=UTC))
    queue = testing.memory_queue(clock=clock)
    queue.push(report.bind())
    set_hours(queue.store, "default", parse("22-6"))
    assert not testing.drain(queue).runs
    assert len(testing.drain(queue, delayed=True).runs) == 1
    assert clock.now() == datetime(2026, 1, 10, 22, tzinfo=UTC)
