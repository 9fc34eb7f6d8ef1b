"""`callboard copy` as an operator runs it."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from uuid import uuid4

import pytest
from clikit import Place
from kit import eventually
from migrationkit import as_it_is
from servers import shared

import callboard
from callboard.backends.clock import SystemClock
from callboard.config.stores import open_cluster
from callboard.core.cluster.fencing import next_number
from callboard.core.durable.inbox import READER
from callboard.core.scheduling.cron_reads import read_schedules

WAIT_S = 90.0
POOLS = "--queue", "default=1,timers=1:3", "--queue", "ordered:1"
ASLEEP = ("streamer", "parent", "failing", "cancelled", "cart", "replaced")
ORDERED = [f"ordered {number}" for number in range(30)]
BEFORE = ["killed before", "sleeper before", "child", "part 0", "part 1", "rated 0", "deposit", "plan silver"]
AFTER = [
    "killed after",
    "sleeper after",
    "retried",
    "undo failing",
    "undo cancelled",
    "sum",
    "debounced",
    "cron",
    "plan gold",
    "plan stop",
    "newest",
]
RESULTS = {
    "streamer": 700_000,
    "parent": "go",
    "deposit-1": 1,
    "deposit-20": 21,
    "deposit-300": 321,
    "flow~sum": ["part 0", "part 1"],
    "cart": ["tea", "milk", "cake"],
}


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def effects(place):
    return (place.folder / "effects.txt").read_text().splitlines()


def push(place, when):
    subprocess.run(
        [sys.executable, "-c", f"import copy_app; copy_app.push_{when}()"],
        cwd=place.folder,
        env=place.env,
        check=True,
        timeout=WAIT_S,
    )


def leave_in_mid_flight(place):
    def at_rest():
        states = {job.id: job.state for job in queue.jobs()}
        busy = {job_id for job_id, state in states.items() if state in {"ready", "assigned", "running"}}
        return (
            busy - {"sleeper"} == {"killed"}
            and states["sleeper"] != "running"
            and all(states[job_id] == "delayed" for job_id in ASLEEP)
            and sorted(states[one] for one in states if one.startswith(READER)) == ["completed", "delayed"]
        )

    shutil.copy(Path(__file__).with_name("copy_app.py"), place.folder)
    (place.folder / "effects.txt").touch()
    push(place, "before_node")
    with (
        closing(callboard.connect(place.env["CALLBOARD_STORE"])) as queue,
        place.node(*POOLS, "--session-ttl", "10", app="copy_app") as node,
    ):
        eventually(
            lambda: (
                sorted(effects(place)) == sorted(BEFORE)
                and (place.folder / "running").exists()
                and at_rest()
                and read_schedules(queue.store)
            ),
            WAIT_S,
            "all jobs are in mid-flight",
        )
        refused = place.run("copy", "sqlite:///early.db")
        assert ("still at work" in refused.err, (place.folder / "early.db").exists()) == (True, False)
        node.signal(signal.SIGKILL)
        node.wait()
    push(place, "after_node")


def end_all_work(place, queue):
    (place.folder / "moved").touch()
    assert queue.query("cart", "first", timeout=0) == "tea"
    push(place, "after_tour")
    place.ok("resume", "timers")
    place.ok("failed", "retry", "broken")
    place.ok("schedule", "run", read_schedules(queue.store)[0].name)
    with place.node(*POOLS, "--session-ttl", "60", app="copy_app") as node:
        for job_id in ("streamer", "parent", "failing", "deposit-20", "flow"):
            assert queue.send(job_id, "go", "go")
        eventually(lambda: {*effects(place)} >= {*AFTER, *ORDERED}, WAIT_S, "all effects")
        assert {job_id: queue.result(job_id, WAIT_S) for job_id in RESULTS} == RESULTS
        assert queue.job("rated-1").state == "waiting", "the day's rate is still spent"
        place.ok("limit", "--key", "daily", "--off")
        eventually(
            lambda: (
                {job.id: job.state for job in queue.jobs(limit=200) if job.state != "completed"}
                == {"failing": "failed", "cancelled": "cancelled", "expired": "cancelled", "replaced": "cancelled"}
            ),
            WAIT_S,
            "all jobs have ended",
        )
    assert [event for event in node.events if event["event"] == "job.warning" or "unreadable" in event["event"]] == []


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("payloads", ["plain", "encrypted, with files"])
def test_work_in_mid_flight_ends_exactly_once_after_a_tour_of_the_stores(payloads, place, monkeypatch):
    place.env["CALLBOARD_STORE"] = f"sqlite:///{place.folder}/first.db"
    if payloads != "plain":
        for name, value in (("CALLBOARD_PAYLOAD_KEY", "k" * 32), ("CALLBOARD_RESULTS", str(place.folder / "files"))):
            monkeypatch.setenv(name, value)
            place.env[name] = value
    leave_in_mid_flight(place)
    with ExitStack() as databases, monkeypatch.context() as keyless:
        keyless.delitem(place.env, "CALLBOARD_PAYLOAD_KEY", raising=False)
        servers = shared.database("postgresql", as_it_is), shared.redis_database(), shared.database("mysql", as_it_is)
        for target in (*map(databases.enter_context, servers), f"sqlite:///{place.folder}/last.db"):
            assert "1 running" in place.ok("copy", CALLBOARD_TARGET=target)
            place.env["CALLBOARD_STORE"] = target
    with closing(callboard.connect(target)) as queue:
        token = queue.store.job("killed").token
        end_all_work(place, queue)
        assert sorted(effects(place)) == sorted([*BEFORE, *AFTER, *ORDERED, "rated 1"])
        assert [line for line in effects(place) if line in ORDERED] == ORDERED
        assert [piece.value for piece in queue.stream("streamer", timeout=WAIT_S)] == ["first", "go", "early"]
        assert queue.state("account") == {"balance": 321}
        assert {job.id for job in queue.jobs(tag="moving")} >= {"broken", "killed", "streamer", "parent"}
        assert queue.store.job("killed").token > token


def test_target_with_a_password_must_come_from_the_environment_or_a_file(place):
    refused = place.run("copy", "redis+unix://:hunter2@/nowhere.sock")
    assert ("CALLBOARD_TARGET_FILE" in refused.err, "hunter2" in refused.err) == (True, False)
    assert "name the target" in place.run("copy").err


@pytest.mark.slow
def test_copy_and_adoption_are_reported_and_audited(place):
    assert "does not exist" in place.run("copy", "sqlite:///new.db").err
    place.push("boom")
    (file := place.folder / "target").touch(0o600)
    file.write_text("sqlite:///new.db\n")
    assert place.run("copy", "--json", CALLBOARD_TARGET_FILE=str(file)).json["jobs"] == {"ready": 1}
    place.ok("adopt-files", "--yes", "--store", "sqlite:///new.db")
    changes = place.ok("changes", "--store", "sqlite:///new.db")
    assert ("copied this store from" in changes, "adopted the result files" in changes) == (True, True)


@pytest.mark.slow
def test_lock_numbers_do_not_go_back_after_a_copy_or_a_restore(place):
    def lock_number(file, count=1):
        with closing(open_cluster(f"sqlite:///{place.folder}/{file}", SystemClock())) as cluster:
            return max(cluster.acquire_lock(uuid4().hex, "holder", 60.0).number for _ in range(count))

    lock_number("callboard.db")
    place.ok("copy", "sqlite:///backup.db")
    last = lock_number("callboard.db", 3)
    place.ok("copy", "sqlite:///new.db")
    assert lock_number("new.db") > last
    eventually(lambda: next_number(1, time.time_ns() // 1_000_000) > last, WAIT_S, "the time that a restore takes")
    assert lock_number("backup.db") > last
