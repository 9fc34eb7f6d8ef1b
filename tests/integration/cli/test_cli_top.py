"""`callboard top`: what it draws, and what its keys do."""

from __future__ import annotations

import threading
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest
from clikit import Place
from kit import eventually
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.output import DummyOutput

from callboard.cli.events import _text as event_text
from callboard.cli.top_live import Place as Screen
from callboard.cli.top_live import Top, _at, screen
from callboard.core.monitoring.minutes import Tally, leaders_report, record_minute
from callboard.core.records import OutcomeKind
from callboard.web.snapshot import Kept, read_snapshot


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def drawn(client, columns=80, rows=24, chosen="default", message=""):
    """The lines of the screen."""
    text = screen(read_snapshot(client, Kept()), Screen(columns, rows, chosen), message)
    return "".join(part for _, part in text).split("\n")


@pytest.mark.slow
def test_screen_fits_the_terminal_and_shows_state_and_forecast(place):
    with place.node("--node-id", "n1") as node:
        node.wait_event("dispatcher.term_begun")
        client = place.client
        for number in range(3):
            place.push("boom", "--arg", f"text={number}", "--queue", "held")
        client.pause("held")
        into_ms = client.store.store_now_ms() % 60_000
        for ago in range(5, 0, -1):
            tally = Tally()
            tally.begin(0.0)
            tally.add("default", OutcomeKind.COMPLETED, 10 * ago)
            record_minute(client.store, "n1:default", into_ms + ago * 60_000, tally.report("n1", "default", 2, 60.0))
            record_minute(client.store, "", into_ms + ago * 60_000, leaders_report(client.store.counts(), {}, 0))
        lines = drawn(client)
        assert (len(lines), max(map(len, lines))) == (24, 80)
        assert lines[0] == "held is blocked."
        assert lines[1].startswith("n1 is the only node; 0 of 2 slots are busy")
        assert lines[2] == "held is paused: 3 jobs wait"
        (default,) = [line for line in lines if line.startswith("default")]
        assert "30" in default
        assert "█▇▅▄▂" in default
        (held,) = [line for line in lines if line.startswith("held ")][2:]
        assert held.split()[1] == "3"
        assert "paused" in held
        assert max(map(len, drawn(client, columns=40))) == 40
        assert len(drawn(client, rows=8)) <= 9


@pytest.mark.slow
def test_keys_choose_pause_scale_and_retry(place):
    with (
        place.node("--node-id", "n1", "--queue", "default:2", "--queue", "emails:1") as node,
        create_pipe_input() as keys,
    ):
        node.wait_event("dispatcher.term_begun")
        client = place.client
        place.push("boom", "--queue", "emails")
        eventually(lambda: client.store.counts(["emails"])[0].failed == 1, 20.0, "it failed")
        top = Top(client, 0.2, input=keys, output=DummyOutput())
        shown = threading.Thread(target=top.run)
        shown.start()

        def queue(name):
            return next(one for one in client.status().queues if one.queue == name)

        keys.send_text("p")
        eventually(lambda: queue("default").paused, 20.0, "it is paused")
        keys.send_text("+")
        eventually(lambda: queue("default").slots == 3, 20.0, "it has a slot more")
        keys.send_text("\x1b[B")  # down
        keys.send_text("rn")
        keys.send_text("r")
        keys.send_text("y")
        eventually(lambda: "jobs of emails run again" in top._message, 20.0, "it was retried")
        keys.send_text("q")
        shown.join(20.0)
        assert not shown.is_alive()
        assert sum(event.get("command") == "RetryAllFailed" for event in client.events(event="order.")) == 1


def test_without_a_terminal_it_says_what_to_use(place):
    done = place.run("top")
    assert done.code == 2
    assert "callboard status --json" in done.err


@pytest.mark.slow
def test_status_counts_under_a_state_the_jobs_that_its_filter_lists(place):
    for options in ((), ("--in", "600"), ("--in", "600"), *[("--tenant", "acme")] * 3):
        place.push("send_email", "--arg", "to=x", *options)
    lines = place.ok("status").splitlines()
    at = next(number for number, line in enumerate(lines) if line.startswith("QUEUE"))
    counts = dict(zip(lines[at].lower().split(), lines[at + 1].split(), strict=False))
    for state, jobs in {"ready": 1, "delayed": 2, "waiting": 3}.items():
        assert int(counts[state]) == place.ok("jobs", "--state", state).count("send_email") == jobs
    head, row = [line for line in drawn(place.client, 160) if "  " in line][:2]
    assert head.split() == ["QUEUE", "BACKLOG", "LONGEST", "RUNNING", "DONE/MIN", "TREND", "NEXT"]
    assert row.split()[:2] == ["emails", "4"]
    assert place.run("status", "--json").json["queues"][0]["delayed"] == 5, "JSON keeps its sum"


def test_a_time_on_another_day_has_its_date():
    now = datetime.now().astimezone()
    snapshot, later = SimpleNamespace(now_ms=now.timestamp() * 1000), (now + timedelta(days=2)).astimezone()
    assert _at(snapshot, 0) == f"{now:%H:%M}"
    assert _at(snapshot, 2 * 24 * 60) == f"{later.day} {later:%b, %H:%M}"
    assert event_text({"time": "2020-01-02T03:04:05.678+00:00"}) == "2020-01-02 03:04:05.678"
