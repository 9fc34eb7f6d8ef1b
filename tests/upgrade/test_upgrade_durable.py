"""Durable jobs that a release has left in mid-flight wake up on today's code, and end rightly without warnings."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import old_version
import pytest
from clikit import NodeProcess
from old_version import BEFORE_1_0, SINCE_1_0, V1_0, V1_1, V1_2, V1_3, V1_4, V1_5
from side_cluster import NEW, OLD, PROGRAMS, Cluster
from upgradekit import WAIT_S, becomes, reports, run_command

import callboard

pytestmark = pytest.mark.slow

RESULTS = {
    "sleeping": None,
    "completing": None,
    "streaming": None,
    "parent": ["early", "go"],
    "waiting": ["early", "timed out", "yes", "waiting before on old", "go"],
    "gathering": ["gathering before on old", "go"],
    "catching": [402, "DeclinedError", "catching invoice on old", "go"],
    "looping": [7, 8, 9],
    "deposit-1": 1,
    "deposit-20": 21,
    "deposit-300": 321,
}
RESULTS_OF_1_1 = {"taking": ["tea", ["milk", "rice"], "go", "salt"]}
EFFECTS = {
    "sleeping": ["before on old", "after on new"],
    "waiting": ["before on old"],
    "gathering": ["before on old"],
    "completing": ["before on old"],
    "failing": ["before on old", "undo 3 on new", "undo 2 on new", "undo 1 on new"],
    "cancelled": ["before on old", "undo 2 on new", "undo 1 on new"],
    "unsettled": ["before on old", "undo 2 on new", "undo 1 on new"],
    "family": ["undo child go on new", "undo parent on new"],
    "looping": ["7 on old", "8 on old", "9 on new"],
    "deposit": ["1 on old", "20 on old", "300 on new"],
    "catching": ["card on old", "debit on old", "debit on old", "invoice on old"],
}
ANSWERED = ("waiting", "gathering", "completing", "failing", "streaming", "catching", "looping", "deposit-20")


@contextmanager
def running_node(env):
    flags = ("--app", "durable_app", "--queue", "default=1,timers=1:2", "--lease-ttl", "600", "--session-ttl", "600")
    with closing(NodeProcess(Path.cwd(), flags, env, ("-m", "callboard"))) as node:
        node.wait_event("dispatcher.term_begun", WAIT_S)
        yield node
        assert node.stop() == 0


def effects():
    found = {}
    for subject, _, effect in (line.partition(" ") for line in reports()):
        found.setdefault(subject, []).append(effect)
    return found


def leave_in_mid_flight(env, answered):
    def run(code):
        subprocess.run([sys.executable, "-c", code], env=env, check=True, timeout=WAIT_S)

    def awake():
        queue = callboard.connect()
        children = [job.id for job in queue.jobs(name="child") if job.arguments["awaited"] == "go"]
        return len(children), [
            job_id
            for job_id in (*answered, *children, "cancelled", "unsettled")
            if "the event go" not in str(run_command(f"why {job_id}"))
        ]

    run("import durable_app; durable_app.push_all()")
    with running_node(env):
        becomes(awake, (2, []))
    run("import callboard; callboard.connect().cancel('unsettled')")  # no old leader sees this end


def visible_pieces(queue, job_id):
    pieces = []
    for piece in queue.stream(job_id, timeout=WAIT_S):
        pieces = [one for one in pieces if one.step != piece.step] if piece.rollback else [*pieces, piece]
    return [piece.value for piece in pieces]


def install_app(old_source, url):
    for program in ("side_app.py", "durable_app.py"):
        shutil.copy(old_version.HERE / program, ".")
    return os.environ | {"OLD_SOURCE": f"{old_source}{os.sep}", "DATABASE_URL": url}


@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("commit", "kind", "was_strict", "strict"),
    [
        *((V1_0, kind, "", "") for kind in ("sqlite", "sealed", "postgresql", "mariadb", "redis")),
        *((V1_1, kind, "strict", "strict") for kind in ("sealed", "postgresql", "redis")),
        *((V1_5, kind, "", "") for kind in ("sqlite", "postgresql", "mariadb")),
        *((V1_5, kind, "strict", "strict") for kind in ("sealed", "redis")),
        (V1_4, "sqlite", "", "strict"),
        (V1_4, "postgresql", "", ""),
        (V1_4, "redis", "strict", "strict"),
        (V1_3, "sqlite", "strict", "strict"),
        (V1_3, "postgresql", "", "strict"),
        (V1_3, "redis", "", ""),
        (V1_2, "sqlite", "", ""),
        (V1_2, "postgresql", "strict", "strict"),
        (V1_2, "redis", "", "strict"),
        (V1_0, "sqlite", "", "strict"),
        (V1_1, "sqlite", "", ""),
        (V1_1, "mariadb", "", "strict"),
    ],
)
def test_jobs_stored_by_a_release_end_rightly_without_warnings(commit, kind, was_strict, strict, source_of, empty_url):
    old_source = source_of(commit)
    env = install_app(old_source, empty_url)
    of_sql = {} if kind == "redis" else {"booking": ["first on old", "second on new"]}
    more = of_sql | (RESULTS_OF_1_1 if commit != V1_0 else {})
    leave_in_mid_flight(
        env | {"PYTHONPATH": str(old_source), "PYTHONDONTWRITEBYTECODE": "", "STRICT": was_strict}, (*ANSWERED, *more)
    )

    expected = dict(EFFECTS)
    if was_strict:  # a strict parent also undoes its completed child
        expected["family"] = ["undo child go on new", "undo child early on new", "undo parent on new"]
    queue, results = callboard.connect(), RESULTS | more
    with running_node(env | {"STRICT": strict}) as node:
        run_command("resume timers")
        for job_id in (*ANSWERED, *more, "parent"):
            assert queue.send(job_id, "go", "go")
        for job_id in ("cancelled", "family"):
            queue.cancel(job_id)
        assert {job_id: queue.result(job_id, WAIT_S) for job_id in results} == results
        becomes(effects, expected)  # first: between a child's compensation and its parent's, no job is live
        becomes(lambda: [job.id for job in queue.jobs() if job.state not in {"completed", "cancelled"}], ["failing"])

    assert effects() == expected
    assert (queue.job("failing").error, queue.state("account")) == ("refused", {"balance": 321})
    if commit != V1_0:
        assert [queue.query("taking", name, timeout=0) for name in ("first", "status")] == ["tea", "done"]
    assert visible_pieces(queue, "streaming") == ["first on old", "between", "second on new"]
    # A bill changes its arguments, and a check's client differs. Releases record both since 1.2.0.
    changed = [] if commit in {V1_0, V1_1} else ["bill 0", "check 0", "bill 1", "check 1"]
    assert [event["subject"] for event in node.events if event["event"] == "job.warning"] == changed
    assert [
        event
        for event in node.events
        if "unreadable" in event["event"] or (event["level"] in {"error", "critical"} and event.get("job") != "failing")
    ] == []


@pytest.mark.timeout(400)
@pytest.mark.parametrize("kind", ["sqlite", "redis"])
@pytest.mark.parametrize("commit", SINCE_1_0)
def test_jobs_stored_by_a_release_are_copied_to_each_kind_of_store(commit, source_of, empty_url, check_copies):
    old_source = source_of(commit)
    env = install_app(old_source, empty_url)
    leave_in_mid_flight(env | {"PYTHONPATH": str(old_source), "PYTHONDONTWRITEBYTECODE": ""}, ANSWERED)
    check_copies()


SLEEPERS = ("timed", "parent", "gathered", "within-a-step")


@pytest.fixture
def asleep_before_1_0(source_of, empty_url):  # noqa: ARG001 - the environment names the store
    """A cluster whose nodes have all stopped, with a job asleep in each of the ways that the release had."""
    for program in PROGRAMS:
        shutil.copy(old_version.HERE / program, ".")
    with Cluster(source_of(BEFORE_1_0)) as cluster:
        cluster.start_producer(OLD)
        cluster.start_candidate(OLD, "old-leader")
        cluster.start_worker(OLD)
        for name in SLEEPERS:
            cluster.producers[OLD]("push", "long_sleeper", name, {}, {"queue": "shared"})
            becomes(lambda name=name: cluster.producers[OLD]("state", name), "delayed")
        cluster.stop(OLD)
        cluster.stop("old-leader")
        yield cluster
    assert cluster.complaints() == []


@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_jobs_that_fell_asleep_before_1_0_end_rightly(asleep_before_1_0):
    cluster = asleep_before_1_0
    cluster.start_producer(NEW)
    cluster.start_candidate(NEW, "new-leader")
    cluster.start_worker(NEW)
    for name in SLEEPERS:
        for event in ("too", "go", "end"):
            assert cluster.producers[NEW]("send", name, event)
    results = [[f"{name}/before on old", f"{name}/after on new"] for name in SLEEPERS]
    assert cluster.producers[NEW]("results", SLEEPERS, WAIT_S) == results
    assert sorted(reports()) == sorted(["child on new", *(line for lines in results for line in lines)])


@pytest.mark.parametrize("kind", ["postgresql"])
@pytest.mark.usefixtures("asleep_before_1_0")
def test_jobs_that_fell_asleep_before_1_0_are_copied_to_each_kind_of_store(check_copies):
    check_copies()
