"""On a terminal: a node's banner, colours, a question before much is forgotten, `status --watch`."""

from __future__ import annotations

import os
import pty
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest
from clijobs import fail_jobs, running_jobs
from clikit import Place
from kit import eventually

from callboard.core.records import (
    JobState,
)


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@contextmanager
def on_a_terminal(place, *args, **env):
    """A command whose three streams are a terminal; what it shows can be read, and it can be typed to."""
    ours, theirs = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "callboard", *args],
        cwd=place.folder,
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env=place.env | {"TERM": "xterm"} | env,
        start_new_session=True,
    )
    os.close(theirs)
    try:
        yield Terminal(process, ours)
    finally:
        process.kill()
        process.wait(10)
        os.close(ours)


class Terminal:
    """Our end."""

    def __init__(self, process, descriptor):
        self.process, self._descriptor, self.text = process, descriptor, ""
        os.set_blocking(descriptor, False)

    def _read(self):
        with suppress(OSError):  # nothing yet, or the other end is closed
            self.text += os.read(self._descriptor, 65536).decode(errors="replace")
        return self.text

    def wait_for(self, text, times=1):
        """Until it shows so."""
        eventually(lambda: self._read().count(text) >= times, 20.0, f"{text!r} is shown")

    def type(self, text):
        """Type on it."""
        os.write(self._descriptor, text.encode())

    def end(self):
        """Its exit code, once it has ended and all is read."""
        eventually(lambda: self._read() is not None and self.process.poll() is not None, 20.0, "it ends")
        self._read()
        return self.process.returncode


@pytest.mark.slow
def test_flush_asks_first_and_no_means_no(place):
    fail_jobs(place, 3)
    with on_a_terminal(place, "failed", "flush") as terminal:
        terminal.wait_for("Forget 3 failed jobs? [y/N]")
        terminal.type("n\n")
        assert terminal.end() == 1
    assert place.client.status().jobs.failed_jobs == 3
    with on_a_terminal(place, "failed", "flush", "--queue", "default") as terminal:
        terminal.wait_for("Forget 3 failed jobs of default? [y/N]")
        terminal.type("y\n")
        assert terminal.end() == 0
        assert "3 jobs forgotten" in terminal.text
    assert place.client.status().jobs.failed_jobs == 0


@pytest.mark.slow
def test_flush_leaves_what_fails_while_it_asks(place):
    with running_jobs(place, 4) as (store, fail):
        fail(1, 2)
        with on_a_terminal(place, "failed", "flush") as terminal:
            terminal.wait_for("Forget 2 failed jobs? [y/N]")
            fail(0, 3)
            terminal.type("y\n")
            assert terminal.end() == 0
            assert "2 jobs forgotten" in terminal.text
        assert {row.id for row in store.jobs(JobState.FAILED, None, 10)} == {"f0", "f3"}


@pytest.mark.slow
def test_flush_of_many_shows_how_far_it_is_and_yes_asks_nothing(place):
    fail_jobs(place, 1200)
    with on_a_terminal(place, "failed", "flush", "--yes") as terminal:
        assert terminal.end() == 0
    assert "[y/N]" not in terminal.text
    assert "forgetting" in terminal.text
    assert "100%" in terminal.text
    assert "1,200 jobs forgotten" in terminal.text


@pytest.mark.slow
def test_purge_asks_first_and_no_means_no(place):
    for to in "ab":
        place.push("send_email", "--arg", f"to={to}")
    with on_a_terminal(place, "purge", "emails") as terminal:
        terminal.wait_for("Delete 2 jobs that wait in emails? [y/N]")
        terminal.type("n\n")
        assert terminal.end() == 1
    assert place.client.status().jobs.pending_jobs == 2
    with on_a_terminal(place, "purge", "emails") as terminal:
        terminal.wait_for("[y/N]")
        terminal.type("y\n")
        assert terminal.end() == 0
        assert "emails: 2 jobs forgotten" in terminal.text
    place.push("send_email", "--arg", "to=c")
    for args in (["--yes"], []):  # without a question, and with nothing to ask for
        with on_a_terminal(place, "purge", "emails", *args) as terminal:
            assert terminal.end() == 0
            assert "[y/N]" not in terminal.text


@pytest.mark.slow
def test_a_push_says_that_no_node_serves_its_queue(place):
    push = ("push", "send_email", "--arg", "to=x", "--app", "shop")
    with place.node("--queue", "email:1"):
        with on_a_terminal(place, *push) as terminal:
            assert terminal.end() == 0
            assert "no live node serves queue 'emails' (did you mean 'email'?); the job waits for one" in terminal.text
        assert "serves" not in place.run(*push).err, "a script is told nothing"
        with on_a_terminal(place, *push, "--queue", "email") as terminal:
            assert terminal.end() == 0
            assert "serves" not in terminal.text


@pytest.mark.slow
@pytest.mark.parametrize("columns", [80, 110, 200])
def test_tables_fit_the_terminal_and_use_its_width(place, columns):
    text = "the card was declined by the bank, which gave no reason and asked to try again in an hour or two"
    with place.node("--queue", "default:1", "--node-id", "node-of-the-shop") as node:
        place.push("boom", "--arg", f"text={text}")
        node.wait_event("job.failed")
        place.push("wait_for", "--arg", "path=go")
        eventually((place.folder / "go.started").exists, 20.0, "the job runs")
        for queue in ("default", "emails"):
            place.push("send_email", "--arg", "to=x", "--queue", queue)
        shown = {args: place.ok(*args, COLUMNS=str(columns)) for args in (("status",), ("failed", "list"), ("doctor",))}
        (place.folder / "go").touch()
    widest = {args: max(map(len, out.splitlines())) for args, out in shown.items()}
    assert max(widest.values()) <= columns, shown
    assert (f"ValueError: {text}" in shown["failed", "list"]) == (columns == 200)
    assert widest["doctor",] > min(columns, 150) - 15


def test_status_cuts_no_advice_on_a_narrow_terminal(place):
    place.push("send_email", "--arg", "to=x")
    place.ok("limit", "emails", "--max-depth", "1000", "--open", "01:00-23:00", "--zone", "America/Argentina/Salta")
    place.ok("pause", "emails")
    text = place.ok("status", COLUMNS="50")
    assert max(map(len, text.splitlines())) <= 50
    assert re.search(r"at most 1,000 wait, \w+ until \S+ America/Argentina/Salta, paused$", " ".join(text.split()))


def start_of_node(place, *args, until="elector.elected", **env):
    """Return the events that a node shows on a terminal before Ctrl-C, and all that it shows."""
    with on_a_terminal(place, "node", "--app", "shop", "--node-id", "n1", *args, NO_COLOR="1", **env) as terminal:
        terminal.wait_for("node.ready")
        terminal.wait_for(until)
        terminal.process.send_signal(signal.SIGTERM)
        assert terminal.end() == 0
    text = terminal.text.replace("\r\n", "\n")
    events = re.findall(r"^\S+ \[[a-z ]+\] (\S+)", text.partition("node.signal")[0], re.MULTILINE)
    return events, text


@pytest.mark.slow
def test_a_node_starts_with_a_banner_and_its_warnings(place):
    (place.folder / "many.py").write_text(
        "import callboard\n"
        "for number in range(500):\n"
        "    callboard.job(name=f'a{number:03}', cron=None if number else '0 3 * * *')(lambda: None)\n"
    )
    place.push("wait_for", "--arg", "path=go")
    place.ok("pause", "default")
    place.ok("scale", "default", "1")
    events, text = start_of_node(place, "--app", "many", "--web", COLUMNS="50", CALLBOARD_WEB_ADDRESS="127.0.0.1:0")
    assert [events.count(event) for event in ("node.starting", "node.app_unserved", "node.ready")] == [1, 1, 1]
    assert not {"node.schedules", "node.web", "supervisor.started", "cluster.connected"} & set(events)
    banner = [line for line in text.splitlines() if line.startswith("  ")]
    assert max(map(len, banner)) <= 50
    assert re.fullmatch(
        r"callboard \S+ store sqlite:///callboard.db queues default \(paused\): 1 slot, process executor "
        r"jobs 5\d\d: a000, a001, a002, a003, a004 and \d+ more cron 1 entry; next: a000 in .+, at \S+ 03:00 UTC "
        r"dashboard http://127.0.0.1:\d+/",
        " ".join(" ".join(banner).split()),
    )
    assert "\x1b" not in text


@pytest.mark.slow
def test_at_the_level_debug_a_terminal_has_all_events_and_no_banner(place):
    events, text = start_of_node(place, "--log-level", "debug", until="dispatcher.term_begun")
    assert {"supervisor.started", "node.ready", "dispatcher.term_begun"} <= set(events)
    assert "not served" not in text


@pytest.mark.slow
def test_colours_are_for_terminals_and_can_be_turned_off(place):
    place.push("send_email", "--arg", "to=x")
    place.ok("purge", "emails")
    with on_a_terminal(place, "status") as terminal:
        assert terminal.end() == 0
        assert "\x1b[32mhealthy\x1b[0m" in terminal.text
    with on_a_terminal(place, "status", NO_COLOR="1") as terminal:
        assert terminal.end() == 0
        assert "\x1b[32m" not in terminal.text
        assert "healthy" in terminal.text
    assert "\x1b" not in place.ok("status")
    with on_a_terminal(place, "stauts", NO_COLOR="1") as terminal:
        assert terminal.end() == 2
        assert "\x1b" not in terminal.text


def test_watch_shows_it_again_until_ctrl_c(place):
    place.push("send_email", "--arg", "to=x")
    with on_a_terminal(place, "status", "--watch", "0.2") as terminal:
        terminal.wait_for("no node serves", times=3)
        terminal.process.send_signal(signal.SIGINT)
        assert terminal.end() == 0


@pytest.mark.slow
def test_closed_pipe_is_no_error(place):
    fail_jobs(place, 900)
    command = subprocess.Popen(
        [sys.executable, "-m", "callboard", "failed", "list", "--limit", "900"],
        cwd=place.folder,
        env=place.env,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        pipesize=4096,
    )  # it has more to say than a pipe holds
    command.stdout.readline()
    command.stdout.close()
    assert command.wait(30) == 0
    assert command.stderr.read() == ""
    command.stderr.close()
