"""Beside a live node of the release before the last, no node starts. One that joins later gets no jobs."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import old_version
import pinned
import pytest
from side_cluster import DEADLINE_S, NEW, OLD, PROGRAMS, Cluster
from upgradekit import reports

import callboard
from callboard.core.scheduling.cron_reads import read_schedules

pytestmark = pytest.mark.slow

ON_EACH_STORE = pytest.mark.parametrize("kind", ["sqlite", "postgresql", "mariadb", "redis"])
REMEDY = "Stop them, or upgrade them to 1.5.0 first"
APP = """
from pathlib import Path

import callboard

Path("imported").touch()

@callboard.job(cron="@daily")
def report():
    pass
"""
TASKS = """
from celery import Celery

app = Celery("tasks", broker="callboard://", backend="callboard://")

@app.task
def report():
    pass
"""
STARTS = {
    "node": ("-m", "callboard", "node", "--app", "nightly"),
    "leader": ("-m", "callboard", "node", "--app", "nightly", "--role", "leader"),
    "Worker": ("-c", "import callboard as c; c.Worker(c.connect(), c.WorkerConfig(app=['nightly'])).start()"),
    "celery-worker": ("-m", "celery", "-A", "tasks", "worker", "--concurrency", "1"),
    "node-celery": ("-m", "callboard", "node", "--celery", "tasks"),
}


@pytest.fixture
def cluster(source_of, empty_url):  # noqa: ARG001 - the environment names the store
    for program in PROGRAMS:
        shutil.copy(old_version.HERE / program, ".")
    Path("nightly.py").write_text(APP)
    Path("tasks.py").write_text(TASKS)
    with Cluster(source_of(old_version.V1_4)) as made:
        yield made


def run(*arguments):
    done = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False, timeout=DEADLINE_S)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def names_of(node):
    return [event["event"] for event in node.events]


@pytest.mark.parametrize(
    ("kind", "start"),
    [*(("postgresql", start) for start in STARTS), *((kind, "node") for kind in ("sqlite", "mariadb", "redis"))],
)
def test_nothing_starts_beside_a_live_outdated_node(cluster, start, monkeypatch):
    cluster.start_candidate(OLD, "old-leader")
    cluster.start_worker(OLD)
    store = callboard.connect().store
    if "celery" in start:
        monkeypatch.setenv("PYTHONPATH", str(pinned.packages("broker")), prepend=os.pathsep)

    code, said = run(*STARTS[start])

    assert code != 0
    for part in ("old (1.4.0, on ", "old-leader (1.4.0, on ", REMEDY):
        assert part in said
    assert not Path("imported").exists()
    assert list(read_schedules(store)) == []
    assert "session_opened" not in said
    assert sorted(view.info.node for view in store.sessions()) == [OLD, "old-leader"]
    assert cluster.complaints() == []


@ON_EACH_STORE
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
def test_a_node_starts_at_once_after_an_outdated_one_has_ended(cluster, number):
    cluster.start_worker(OLD)
    cluster.nodes[OLD].signal(number)
    cluster.nodes[OLD].wait(DEADLINE_S)
    cluster.start_worker(NEW)
    assert "node.watching_outdated" not in names_of(cluster.nodes[NEW])


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_a_silent_outdated_node_refuses_nothing(cluster):
    """A suspended process is like a dead one on another machine: nothing but its silence shows that."""
    cluster.start_worker(OLD)
    cluster.nodes[OLD].signal(signal.SIGSTOP)
    cluster.start_worker(NEW)
    assert cluster.nodes[NEW].wait_event("node.watching_outdated")["watch_s"] == 10


@ON_EACH_STORE
def test_an_outdated_node_that_joins_later_gets_no_jobs_and_is_reported(cluster):
    cluster.start_producer(NEW)
    cluster.start_candidate(NEW, "leader")
    cluster.start_worker(NEW)
    cluster.start_worker(OLD, "--session-ttl", "10")
    producer = cluster.producers[NEW]

    reported = cluster.nodes["leader"].wait_event("dispatcher.node_outdated", DEADLINE_S)
    assert (reported["level"], reported["of_node"]) == ("error", OLD)
    assert REMEDY in reported["error"]
    code, said = run("-m", "callboard", "doctor")
    assert code == 1
    assert REMEDY in said

    producer("push", "echo", "own", {}, {"queue": OLD})
    names = [f"shared-{number}" for number in range(40)]
    for name in names[:20]:
        producer("push", "echo", name, {}, {"queue": "shared"})
    producer("push_many", names[20:], "shared")
    producer("results", names, DEADLINE_S)
    assert sorted(reports()) == sorted(f"{name} on new" for name in names)
    assert producer("state", "own") == "ready"
    assert cluster.complaints() == [reported]
