"""`callboard node`: starts with an app alone, joins, stops gracefully, is hurried by a second signal."""

from __future__ import annotations

import json
import os
import signal
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from clikit import NodeProcess, Place, queue_of
from kit import eventually, family

from callboard.backends.executors.options import KINDS
from callboard.client import Client
from callboard.core.error_record import decode_error
from callboard.core.records import JobState

DUMPS = """
import signal
from callboard.__main__ import main

signal.signal(signal.SIGUSR1, lambda *_: open("dump", "w").close())
main()
"""
CROWDED = """
import sys
import threading
from callboard.__main__ import main

start, left = threading.Thread.start, int(sys.argv.pop(1))

def start_or_refuse(thread):
    global left
    left -= 1
    if left < 0:
        raise RuntimeError("can't start new thread")
    start(thread)

threading.Thread.start = start_or_refuse
main()
"""


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@pytest.mark.ci
def test_with_nothing_but_an_app_it_works_on_a_file_and_a_push_needs_only_the_node(place):
    with place.node() as node:
        assert node.wait_event("node.starting")["store"] == "sqlite:///callboard.db"
        job_id = place.ok("push", "send_email", "--arg", "to=a@b", "--arg-json", "n=3", "--queue", "default").strip()
        status = place.until("the job is done", lambda s: queue_of(s, "default")["completed"] == 1)
        assert (place.folder / "sent.txt").read_text() == "a@b 3\n"
        assert status["leader"] == status["nodes"][0]["node"]
        assert status["epoch"] == 1
        assert len(job_id) == 32
        assert node.stop() == 0
    assert place.status()["nodes"] == []
    assert (place.folder / "callboard.db").stat().st_mode & 0o077 == 0


@pytest.mark.slow
def test_a_second_node_joins_and_takes_over_when_the_first_is_killed(place):
    with place.node("--node-id", "n1", "--queue", "emails:2") as first:
        first.wait_event("dispatcher.term_begun")
        with place.node("--node-id", "n2", "--queue", "emails:2") as second:
            both = place.until("both are there", lambda s: [n["reachable"] for n in s["nodes"]] == [True, True])
            assert both["leader"] == "n1"
            assert queue_of(both, "emails")["slots"] == 4
            os.killpg(first.process.pid, signal.SIGKILL)
            first.wait()
            second.wait_event("dispatcher.term_begun")
            place.push("send_email", "--arg", "to=later")
            eventually((place.folder / "sent.txt").exists, 20.0, "the job ran")
            after = place.until("n1 is gone", lambda s: [n["node"] for n in s["nodes"]] == ["n2"])
            assert after["leader"] == "n2"
            assert after["epoch"] > 1


@pytest.fixture
def _hangups_not_ignored():
    """Under nohup the tests' own process ignores SIGHUP, and a node that it starts would too."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.mark.ci
@pytest.mark.usefixtures("_hangups_not_ignored")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_signal_begins_a_graceful_stop_that_waits_for_what_runs(place, number):
    with place.node() as node:
        place.push("wait_for", "--arg", "path=go")
        eventually((place.folder / "go.started").exists, 20.0, "the job runs")
        node.signal(number)
        node.wait_event("supervisor.stopping", reason=number.name)
        (place.folder / "go").touch()
        assert node.wait() == 0
        node.wait_event("node.stopped", code=0)
    assert queue_of(place.status(), "default")["completed"] == 1


@pytest.mark.parametrize("executor", KINDS)
def test_a_signal_to_all_processes_costs_a_job_no_attempt(place, executor):
    """As systemd stops a service that says nothing of it. This job outlasts its grace period."""
    with place.node("--executor", executor, "--stop-grace", "0.2") as node:
        job = place.push("wait_for", "--arg", "path=never", "--max-attempts", "1")
        eventually((place.folder / "never.started").exists, 20.0, "the job runs")
        for pid in family(node.process.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        assert node.wait() == 0
    row = place.client.store.job(job)
    assert (row.state, row.attempts, row.losses) == (JobState.READY, 0, 0)


@pytest.mark.ci
@pytest.mark.parametrize("executor", KINDS)
def test_a_second_signal_kills_what_runs_and_the_job_goes_back_uncharged(place, executor):
    with place.node("--executor", executor) as node:
        job = place.push("wait_for", "--arg", "path=never")
        eventually((place.folder / "never.started").exists, 20.0, "the job runs")
        node.signal(signal.SIGINT)
        node.wait_event("supervisor.stopping")
        node.signal(signal.SIGINT)
        node.wait_event("supervisor.stop_hurried")
        assert node.wait() == 0
    row = place.client.store.job(job)
    assert (row.state, row.attempts, row.losses, row.doubts) == (JobState.READY, 0, 0, 0)


@pytest.mark.slow
@pytest.mark.usefixtures("_hangups_not_ignored")
def test_a_signal_that_comes_twice_at_once_is_one(place):
    """As `timeout` and a terminal that closes send it."""
    with place.node() as node:
        place.push("wait_for", "--arg", "path=go")
        eventually((place.folder / "go.started").exists, 20.0, "the job runs")
        node.signal(signal.SIGTERM)
        node.signal(signal.SIGHUP)
        node.wait_event("node.signal", signal="SIGTERM")
        node.wait_event("node.signal", signal="SIGHUP")
        (place.folder / "go").touch()
        assert node.wait() == 0
        assert not [event for event in node.events if event["event"] == "supervisor.stop_hurried"]
    assert queue_of(place.status(), "default")["completed"] == 1


@pytest.mark.slow
def test_a_signal_that_somebody_else_handles_stops_nothing(place):
    """As an agent does that a company's sitecustomize loads, to write a dump."""
    (place.folder / "program.py").write_text(DUMPS)
    with place.node("--queue", "emails:1", program=("program.py",)) as node:
        node.signal(signal.SIGUSR1)
        eventually((place.folder / "dump").exists, 20.0, "it is handled")
        place.push("send_email", "--arg", "to=a@b")
        eventually(lambda: queue_of(place.status(), "emails")["completed"] == 1, 20.0, "the node goes on")
        assert node.stop() == 0
        assert [event["signal"] for event in node.events if event["event"] == "node.signal"] == ["SIGTERM"]


@pytest.mark.slow
@pytest.mark.parametrize("executor", KINDS)
def test_a_job_that_outlasts_the_grace_of_every_stop_goes_back_uncharged_each_time(place, executor):
    job = place.push("wait_for", "--arg", "path=go")
    for _ in range(4):  # three losses would end it
        (place.folder / "go.started").unlink(missing_ok=True)
        with place.node("--stop-grace", "0.1", "--executor", executor) as node:
            eventually((place.folder / "go.started").exists, 20.0, "the job runs")
            assert node.stop() == 0
            assert node.wait_event("job.interrupted", job=job)["error_kind"] == "Interrupted"
    row = place.client.store.job(job)
    assert (row.state, row.attempts, row.losses, row.doubts) == (JobState.READY, 0, 0, 0)
    assert [decode_error(run.error).kind for run in row.history] == ["Interrupted"] * 4
    (place.folder / "go").touch()
    with place.node():
        eventually(lambda: place.client.store.job(job).state is JobState.COMPLETED, 20.0, "it ends")


@pytest.mark.slow
def test_a_node_that_is_killed_within_its_grace_costs_its_jobs_nothing(place):
    """As by `docker stop`, which waits for ten seconds, and a supervisor that has lost its patience."""
    with place.node("--stop-grace", "60") as node:
        job = place.push("wait_for", "--arg", "path=never")
        eventually(lambda: place.client.store.job(job).started_ms is not None, 20.0, "the store knows that it runs")
        node.signal(signal.SIGTERM)
        eventually(lambda: not any(one.slots for one in place.client.status().nodes), 20.0, "the store knows")
        node.signal(signal.SIGKILL)
        assert node.wait() == -signal.SIGKILL
        node.process.returncode = 0
    with place.node("--queue", "emails:1"):
        eventually(lambda: place.client.store.job(job).state is JobState.READY, 20.0, "it was given back")
    row = place.client.store.job(job)
    assert (row.attempts, row.losses, row.doubts) == (0, 0, 0)


@pytest.mark.ci
@pytest.mark.parametrize("executor", KINDS)
def test_an_at_most_once_job_that_a_stop_cuts_off_fails_and_its_error_says_why(place, executor):
    with place.node("--stop-grace", "0.1", "--executor", executor) as node:
        job = place.push("wait_for", "--arg", "path=never", "--at-most-once")
        eventually((place.folder / "never.started").exists, 20.0, "the job runs")
        assert node.stop() == 0
        assert "the node stopped" in node.wait_event("job.failed", job=job)["error"]
    row = place.client.store.job(job)
    assert row.state is JobState.FAILED
    assert decode_error(row.error).message.endswith("it is at_most_once: it never starts twice")


@pytest.mark.ci
def test_a_signal_while_the_app_is_imported_stops_the_start(place):
    (place.folder / "slow.py").write_text("import time, pathlib\npathlib.Path('importing').touch()\ntime.sleep(60)\n")
    node = NodeProcess(place.folder, ("--app", "slow"), place.env)
    try:
        eventually((place.folder / "importing").exists, 20.0, "the import runs")
        node.signal(signal.SIGTERM)
        assert node.wait(20) == 0
    finally:
        node.close()


@pytest.mark.slow
@pytest.mark.parametrize("threads", [0, 3, 4, 5, 9, 14, 16, 19])
def test_where_the_system_gives_no_more_threads_one_line_says_so(place, threads):
    """As with a low `ulimit -u`, or the limit of a container."""
    (place.folder / "crowded.py").write_text(CROWDED)
    node = NodeProcess(place.folder, ("--app", "shop"), place.env, ("crowded.py", str(threads)))
    try:
        assert node.wait() == 1
    finally:
        node.close()
    assert [line.count("(see `ulimit -u`, and the limit of the container") for line in node.other] == [1]


@pytest.mark.slow
def test_a_second_node_of_the_same_name_gives_up_with_the_reason(place):
    with place.node("--node-id", "n1"):
        args = ("--app", "shop", "--node-id", "n1", "--lease-ttl", "0.5", "--session-ttl", "0.5")
        node = NodeProcess(place.folder, args, place.env)
        try:
            node.wait_event("heartbeat.name_taken")
            assert node.wait() == 1
            assert "n1" in node.wait_event("node.stopped", code=1)["reason"]
        finally:
            node.close()
        assert place.status()["nodes"][0]["reachable"]


@pytest.mark.slow
def test_signals_that_the_parent_ignored_stay_ignored(place):
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # inherited, as under nohup
    try:
        with place.node(program=("-m", "callboard")) as node:
            node.signal(signal.SIGHUP)
            place.push("send_email", "--arg", "to=x", "--queue", "default")
            place.until("it goes on working", lambda s: queue_of(s, "default")["completed"] == 1)
            assert not [e for e in node.events if e["event"] == "node.signal"]
    finally:
        signal.signal(signal.SIGHUP, before)


@pytest.mark.ci
def test_events_go_to_a_file_of_the_format_asked_for(place):
    log = place.folder / "node.log"
    log.write_text("what was there stays\n")
    node = NodeProcess(place.folder, ("--app", "shop", "--log-file", "node.log"), place.env)
    try:
        eventually(lambda: '"event": "node.ready"' in log.read_text(), 20.0, "it is ready")
        assert node.stop() == 0
        assert (node.events, node.other) == ([], [])
    finally:
        node.close()
    first, *lines = log.read_text().splitlines()
    assert first == "what was there stays"
    assert json.loads(lines[-1])["event"] == "node.stopped"


@pytest.mark.ci
def test_a_log_file_can_be_copied_and_truncated_while_the_node_writes(place):
    """As logrotate does with copytruncate: docs/production/deployment.md says so."""
    log = place.folder / "node.log"
    node = NodeProcess(place.folder, ("--app", "shop", "--log-file", "node.log"), place.env)
    try:
        eventually(lambda: log.exists() and '"event": "node.ready"' in log.read_text(), 20.0, "it is ready")
        assert log.stat().st_mode & 0o777 == 0o600, "jobs may print what others must not read"
        os.truncate(log, 0)
        assert node.stop() == 0
    finally:
        node.close()
    events = [json.loads(line)["event"] for line in log.read_text().splitlines()]  # no gap of zeros before the first
    assert "node.ready" not in events
    assert events[-1] == "node.stopped"


@pytest.mark.ci
def test_flags_override_the_settings_file(place):
    (place.folder / "callboard.toml").write_text(
        'app = "shop"\nstore = "sqlite:///from-file.db"\nqueues = ["emails:2", "default=2,low:6"]\nnode_id = "filed"\n'
        "lease_ttl = 1\nsession_ttl = 1\n"
    )
    del place.env["CALLBOARD_QUEUES"]  # it would be stronger than the file
    node = NodeProcess(place.folder, ("--node-id", "flagged"), place.env)
    try:
        started = node.wait_event("node.starting")
        assert (started["store"], started["node"]) == ("sqlite:///from-file.db", "flagged")
        assert started["pools"] == {"emails": 2, "default": 6}
        node.wait_event("heartbeat.session_opened")
        (seen,) = Client(f"sqlite:///{place.folder}/from-file.db").status().nodes
        assert [pool.queues for pool in seen.pools] == [{"default": 2, "low": 1}, {"emails": 1}]
        assert node.stop() == 0
    finally:
        node.close()


@pytest.mark.slow
def test_defaults_apply_to_jobs_without_settings(place):
    (place.folder / "plain.py").write_text("import callboard, time\n@callboard.job\ndef slow(): time.sleep(60)\n")
    with place.node("--timeout", "0.5", "--max-attempts", "1", app="plain"):
        place.ok("push", "slow")
        status = place.until("it failed", lambda s: queue_of(s, "default")["failed"] == 1)
        assert status["jobs"]["failed_jobs"] == 1
        (row,) = place.run("failed", "list", "--json").json
        assert (row["error_kind"], row["attempts"]) == ("Timeout", 1)


@pytest.mark.ci
def test_the_main_thread_sleeps_while_the_node_works(place):
    with place.node() as node:
        stat = Path(f"/proc/{node.process.pid}/task/{node.process.pid}/stat")

        def ticks() -> int:
            fields = stat.read_text().rpartition(")")[2].split()
            return int(fields[11]) + int(fields[12])

        before = ticks()
        done = threading.Event()
        assert not done.wait(1.0)
        assert ticks() - before <= 2


@pytest.mark.slow
def test_a_node_whose_app_defines_no_job_says_so(place):
    """As where the jobs are in myapp.jobs, and --app names myapp."""
    (place.folder / "bare.py").touch()
    with place.node(app="bare") as node:
        assert node.wait_event("node.no_jobs")["app"] == ["bare"]
    with place.node("--role", "leader", app="bare") as node:  # ready, and so past the place where it would have
        assert not [line for line in node.events if line["event"] == "node.no_jobs"]
