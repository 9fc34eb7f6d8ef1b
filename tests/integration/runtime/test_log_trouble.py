"""A node whose log can't be written goes on working: its reader went away or stands still, or the disk is full."""

from __future__ import annotations

import io
import json
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import commandhost
import pytest
from clikit import QUICK, STOP_S, Place, queue_of
from kit import eventually, state_of
from streamkit import full_disk, full_pipe, left_pipe

from callboard.backends.clock import SystemClock
from callboard.runtime.log_writer import WAITING_MAX
from callboard.runtime.logs import EventLog


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


UNWRITABLE = pytest.mark.parametrize("unwritable", [left_pipe, full_pipe, full_disk])


@contextmanager
def node_with_log(place, stream, *args):
    """A node whose standard error this is."""
    args = ("node", "--app", "shop", "--log-format", "json", *QUICK, *args)
    node = commandhost.start("callboard", args, place.folder, place.env, err=stream)
    try:
        yield node
    finally:
        node.kill()
        node.wait(STOP_S)
        node.stdin.close()
        node.stdout.close()


def works_and_stops(place, node):
    place.push("send_email", "--arg", "to=x", "--queue", "default")
    place.until("the job is done", lambda s: queue_of(s, "default")["completed"] == 1)
    node.send_signal(signal.SIGTERM)
    assert node.wait(STOP_S) == 0
    assert place.status()["nodes"] == []


@pytest.mark.ci
@UNWRITABLE
def test_a_node_works_and_stops_though_its_log_cant_be_written(place, unwritable):
    with unwritable() as stream, node_with_log(place, stream) as node:
        place.until("it leads", lambda s: s["leader"] is not None)
        works_and_stops(place, node)


@pytest.mark.ci
def test_a_node_works_on_when_the_reader_of_its_log_has_gone(place):
    reader, writer = os.pipe()
    with os.fdopen(reader) as lines, os.fdopen(writer, "w") as stream, node_with_log(place, stream) as node:
        next(line for line in lines if "dispatcher.term_begun" in line)  # as `head` does
        lines.close()
        works_and_stops(place, node)


@pytest.mark.slow
@UNWRITABLE
def test_a_node_that_gives_up_says_so_by_its_exit_code_though_nobody_reads_why(place, unwritable):
    with place.node("--node-id", "n1"), unwritable() as stream, node_with_log(place, stream, "--node-id", "n1") as node:
        assert node.wait(STOP_S) == 1


PROGRAM = """
import callboard, shop
config = callboard.WorkerConfig(log_level="info", lease_ttl=1, session_ttl=1)
with callboard.Worker(callboard.connect("sqlite:///callboard.db"), config):
    print("works", flush=True)
    input()
"""


@pytest.mark.slow
def test_a_programs_node_ends_with_it_though_the_reader_of_its_log_has_gone_too(place):
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM],
        cwd=place.folder,
        env=place.env,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as program:
        next(line for line in program.stdout if line == "works\n")
        pid = place.until("its node is there", lambda s: s["nodes"])["nodes"][0]["pid"]
        program.stderr.close()
        program.kill()
    eventually(lambda: state_of(pid) in {"", "Z"}, STOP_S, "its node has ended")


def test_a_log_that_can_be_written_again_says_how_much_it_lost():
    reader, writer = os.pipe()
    os.set_blocking(writer, False)  # a full pipe fails, as a full disk does
    with os.fdopen(reader) as rest, os.fdopen(writer, "w") as stream:
        log = EventLog("n1", SystemClock(), style="json", stream=stream)
        log.emit("worker:a", "job.output", line="x" * 100_000)  # a part of it has room
        log.emit("worker:a", "job.output", line="y" * 5_000)
        eventually(lambda: log._writer._lost == 2, 10.0, "both have failed")
        assert b"\n" not in os.read(reader, 1 << 20)
        log.emit("node", "node.ready", jobs=1)
        log.close()
        stream.close()
        torn, lost, ready = rest.read().splitlines()
    assert torn == ""
    assert json.loads(lost).items() >= {"event": "node.log_lost", "level": "warning", "events": 2}.items()
    assert json.loads(ready)["event"] == "node.ready"


@pytest.mark.ci
def test_log_buffer_for_a_stalled_reader_is_bounded_and_flushed_at_exit(monkeypatch):
    monkeypatch.setattr("callboard.runtime.log_writer.END_S", 60.0)  # a busy machine needs seconds for so many events
    count = WAITING_MAX + 100
    reader, writer = os.pipe()
    with os.fdopen(reader) as lines, os.fdopen(writer, "w") as stream, ThreadPoolExecutor(1) as thread:
        log = EventLog("n1", SystemClock(), style="json", stream=stream)
        log.emit("worker:a", "job.output", line="x" * 100_000)  # fills the pipe
        for number in range(count):
            log.emit("worker:a", "job.output", line=number)
        reading = thread.submit(lines.read)
        log.close()
        stream.close()
        assert not log.hangs
        events = [json.loads(line) for line in reading.result().splitlines()]
    lost = sum(event["events"] for event in events if event["event"] == "node.log_lost")
    kept = [event["line"] for event in events if event["event"] == "job.output"][1:]
    assert lost in {100, 101}  # one more, if the first had not been taken yet
    assert kept == list(range(count - lost))


def test_events_reach_a_stream_of_a_program_that_has_no_descriptor():
    class Passing:
        """As Celery's, which passes lines on to a logger."""

        def __init__(self):
            self.lines = []
            self.write = self.lines.append

        def flush(self):
            """Nothing is kept back."""

        def isatty(self):
            return False

    stream = Passing()
    log = EventLog("n1", SystemClock(), style="json", stream=stream)
    log.emit("node", "node.ready", jobs=1)
    log.close()
    assert [json.loads(line)["event"] for line in stream.lines] == ["node.ready"]


def test_an_event_waits_where_the_system_gives_no_thread_to_write_it(monkeypatch):
    def refused(_thread):
        raise RuntimeError("can't start new thread")

    stream = io.StringIO()
    log = EventLog("n1", SystemClock(), style="json", stream=stream)
    with monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", refused)
        log.emit("worker:a", "child.refused", reason="too many processes")
    log.close()
    assert [json.loads(line)["event"] for line in stream.getvalue().splitlines()] == ["child.refused"]
