"""A node's banner: what it replaces, what it says, and the logs that it leaves alone."""

from __future__ import annotations

import io
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from callboard.cli.banner import Banner, describe_cron
from callboard.config.settings import NodeSettings
from callboard.core.errors import StoreUnavailable
from callboard.core.records import NewJob, ScheduleRow

NOW_MS = int(datetime(2027, 1, 4, 12, tzinfo=UTC).timestamp() * 1000)


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture(autouse=True)
def _plain(monkeypatch):
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "200")


def away():
    raise StoreUnavailable("no answer\x1b[2J")


def written(node, stream):
    node.log.close()
    return stream.getvalue()


def test_only_the_first_of_each_routine_event_is_withheld():
    stream = Terminal()
    node = Banner(web=False).make_node(NodeSettings(app=("shop",)), stream)
    node.log.emit("heartbeat", "heartbeat.session_opened", session=1)
    node.log.emit("heartbeat", "heartbeat.session_opened", session=2)
    node.log.emit("node", "node.schedules", entries=0, removed=["nightly"])
    text = written(node, stream)
    assert ("session=1" in text, "session=2" in text, "nightly" in text) == (False, True, True)
    assert len(node.log.since(-1)[1]) == 3, "`callboard events` has them all"


@pytest.mark.parametrize(
    ("trouble", "recovery"),
    [
        ("cluster.subscribe_failed", "cluster.listening"),
        ("heartbeat.name_taken", "heartbeat.session_opened"),
        ("heartbeat.store_away", "heartbeat.session_opened"),
        ("template.died", "template.started"),
    ],
)
def test_the_event_that_ends_a_trouble_is_shown(trouble, recovery):
    stream = Terminal()
    node = Banner(web=False).make_node(NodeSettings(app=("shop",)), stream)
    node.log.emit("actor", trouble)
    node.log.emit("actor", recovery)
    assert recovery in written(node, stream)


def test_a_followers_takeover_is_no_part_of_its_start():
    stream, banner = Terminal(), Banner(web=False)
    node = banner.make_node(NodeSettings(app=("shop",)), stream)
    node._parts = SimpleNamespace(store=SimpleNamespace(desired=away))
    banner.show(node)
    node.log.emit("dispatcher", "dispatcher.term_begun", term=2)
    assert "dispatcher.term_begun" in written(node, stream)


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        (io.StringIO, {}),
        (io.StringIO, {"log_style": "text"}),
        (Terminal, {"log_style": "json"}),
        (Terminal, {"log_level": "debug"}),
    ],
)
def test_other_logs_keep_their_events_and_get_no_banner(kind, settings):
    stream, banner = kind(), Banner(web=False)
    node = banner.make_node(NodeSettings(app=("shop",), **settings), stream)
    node.log.emit("cluster", "cluster.listening")
    banner.show(node)
    (line,) = written(node, stream).splitlines()
    assert "cluster.listening" in line


def test_it_shows_no_secret_and_outlasts_an_outage_of_the_store():
    stream, banner = Terminal(), Banner(web=True)
    settings = NodeSettings(app=("shop",), store="postgresql://u:hunter2@db/shop", cluster="redis://:hunter2@cache")
    node = banner.make_node(settings, stream)
    node._parts = SimpleNamespace(store=SimpleNamespace(desired=away))
    banner.show(node)
    assert written(node, stream).splitlines()[3:] == [
        "  store      postgresql://u:***@db/shop",
        "  cluster    redis://:***@cache",
        "  queues     can't be read: no answer\\x1b[2J",
        "  jobs       none",
        "  cron       can't be read",
        "  dashboard  not served: see the warning above",
    ]


def test_the_next_tick_is_the_earliest_of_the_entries_that_fire():
    def entry(job, cron, timezone="UTC", **more):
        return ScheduleRow(job, cron, timezone, "skip", 60.0, NewJob("", job, "default", b""), 0, **more)

    paused = entry("paused", "* * * * *", paused=True)
    entries = [entry("late", "0 3 * * *"), entry("early", "0 3 * * *", "Europe/Berlin"), paused, entry("bad", "x")]
    assert describe_cron(entries, NOW_MS) == (
        "4 entries, of which 2 won't fire (see `callboard schedule list`); "
        "next: early in 14 h, at 2027-01-05 03:00 Europe/Berlin"
    )
    assert "next" not in describe_cron([paused], NOW_MS)
