"""A rolling deploy: two nodes on one store; the app of one lacks a job, and has older forms of others.

They run where their code is, uncharged before.
"""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from operator import itemgetter

import pytest
from clikit import JOBS, Place, queue_of
from kit import eventually

from callboard.cli.main import run
from callboard.core.execution.result import decode_result
from callboard.core.records import JobState, NewJob

OLD_JOBS = (
    JOBS
    + """
@callboard.job(version="1")
def report(number: int):
    with open("reports.txt", "a") as file:
        file.write("by old code\\n")
"""
)
NEW_JOBS = (
    JOBS
    + """
def report(number: int):
    with open("reports.txt", "a") as file:
        file.write(f"{number}\\n")

callboard.job(name="fresh", max_attempts=1)(report)
callboard.job(version="2", max_attempts=1)(report)
"""
)
NAMES = ("fresh", "report@2")
COUNT = 40
_VERBOSE = ("--log-level", "debug")


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    (tmp_path / "shop.py").write_text(OLD_JOBS)
    (tmp_path / "newshop.py").write_text(NEW_JOBS)
    return made


@pytest.fixture
def run_command(place, monkeypatch, capsys):
    """Runs a command in this process, which is quicker; what it printed."""
    for name in set(os.environ) - set(place.env):
        monkeypatch.delenv(name)
    monkeypatch.chdir(place.folder)

    def command(*args: str) -> str:
        capsys.readouterr()
        assert run(args) == 0, capsys.readouterr().err
        return capsys.readouterr().out

    return command


def migrate_to_a_version_to_come(place: Place) -> None:
    """A newer callboard has added columns: nodes of this one live with that, and start with it."""
    with closing(sqlite3.connect(place.folder / "callboard.db", isolation_level=None, timeout=20.0)) as connection:
        for table in ("packs", "waits", "hands", "ends", "lives", "sessions", "queues", "notes"):
            connection.execute(f"ALTER TABLE callboard_{table} ADD COLUMN from_later INTEGER NOT NULL DEFAULT 7")
        connection.execute("UPDATE callboard_schema SET version_num = '9999'")


def push_reports(place: Place) -> list[str]:
    """Push jobs that the old app does not define, or not so; their ids."""
    ids = [f"report-{number}" for number in range(COUNT)]
    place.client.store.push([report(job_id, number) for number, job_id in enumerate(ids)])
    return ids


def report(job_id: str, number: int) -> NewJob:
    return NewJob(job_id, NAMES[number % 2], "default", b"\x81\xa1a\x81\xa6number" + bytes([number]), max_attempts=1)


@pytest.mark.ci
def test_jobs_run_where_their_code_is_at_their_first_attempt(place, run_command):
    with place.node("--node-id", "old", *_VERBOSE) as old:
        old.wait_event("dispatcher.term_begun")
        migrate_to_a_version_to_come(place)
        ids = push_reports(place)
        status = place.until("they are named", lambda s: [row["jobs"] for row in s["unknown"]] == [COUNT // 2] * 2)
        assert status["health"] == "warning"
        assert sorted(status["unknown"], key=itemgetter("name")) == [
            {"name": name, "queue": "default", "jobs": COUNT // 2, "nodes": [], "missing": "unknown_job"}
            for name in NAMES
        ]
        assert "no node: start one whose app defines it" in run_command("status")
        why = json.loads(run_command("why", ids[0], "--json"))
        assert (why["code"], why["state"]) == ("unknown_job", "delayed")
        assert "knows job report@2" in run_command("job", ids[1])
        assert {old.wait_event("dispatcher.unknown_job", name=name)["jobs"] for name in NAMES} != {0}
        place.client.store.push([NewJob("mail", "send_email", "default", b"\x81\xa1a\x81\xa2to\xa3a@b")])
        place.until("what it knows runs", lambda s: queue_of(s, "default")["completed"] == 1)
        with place.node("--node-id", "new", *_VERBOSE, app="newshop"):
            place.until("all ran", lambda s: queue_of(s, "default")["completed"] == COUNT + 1)
            assert place.status()["unknown"] == []
            more = push_again(place)
            place.until("the next ones, too", lambda s: queue_of(s, "default")["completed"] == 2 * COUNT + 1)
            assert run_command("drain", "old") == "old: draining\n"
            eventually(lambda: draining(place) == {"old": True, "new": False}, 20.0, "the old node drains")
            assert run_command("drain", "old", "--off") == "old: gets jobs again\n"
        given = [event for event in old.events if event.get("event") == "job.not_known"]
    records = [place.client.store.job(job_id) for job_id in [*ids, *more]]
    assert {(record.state, record.node, record.attempts, record.losses, record.doubts) for record in records} == {
        (JobState.COMPLETED, "new", 1, 0, 0)
    }
    assert sorted((place.folder / "reports.txt").read_text().split(), key=int) == sorted(
        [str(number) for number in range(COUNT)] * 2, key=int
    )
    reported = [event["job"] for event in given]
    assert len(reported) == len(set(reported)), "no job was given to the old node twice"


def draining(place: Place) -> dict[str, bool]:
    return {node["node"]: node["draining"] for node in place.status()["nodes"]}


def push_again(place: Place) -> list[str]:
    """While both nodes serve the queue."""
    store = place.client.store
    ids = [f"again-{number}" for number in range(COUNT)]
    for number, job_id in enumerate(ids):
        store.push([report(job_id, number)])
    return ids


FORMS = {
    "old": """
@callboard.job(max_attempts=1)
def invoice(order: int):
    return "old"

@callboard.job(max_attempts=1)
def bill(order: int, currency: str):
    return "old"

class Letter(callboard.Job):
    to: str
    max_attempts = 1
    def handle(self):
        return "old"

@callboard.job(max_attempts=1)
@passing
def decorated(order: int):
    return "old"

@callboard.job(max_attempts=1)
def dated(day: str):
    return "old"
""",
    "new": """
@callboard.job(max_attempts=1)
def invoice(order: int, language: str = "de"):
    return language

@callboard.job(max_attempts=1)
def bill(order: int):
    return "new"

class Letter(callboard.Job):
    to: str
    copies: int = 1
    max_attempts = 1
    def handle(self):
        return "new"

@callboard.job(max_attempts=1)
@passing
def decorated(order: int, language: str = "de"):
    return language

@callboard.job(max_attempts=1)
def dated(day: datetime.date):
    return day.isoformat()
""",
}
HEAD = """
import datetime, functools
import callboard

def passing(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        return function(*args, **kwargs)
    return call
"""
PUSHED = """
import datetime, sys
import callboard, newforms as shop
queue = callboard.configure(sys.argv[1])
for job in (shop.invoice.bind(1, language="en"), shop.bill.bind(1), shop.Letter("Ada", 2),
            shop.decorated.bind(1, language="en"), shop.dated.bind(datetime.date(2026, 1, 2))):
    print(queue.push(job))
"""
NEEDS = {
    "invoice": "takes argument language",
    "bill": "can be called with order",
    "Letter": "takes argument copies",
    "decorated": "takes argument language",
    "dated": "reads argument day as date",
}


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_jobs_with_arguments_that_a_node_does_not_take_wait_for_one_that_does(place, run_command, executor):
    for name, code in FORMS.items():
        (place.folder / f"{name}forms.py").write_text(HEAD + code)
    with place.node("--node-id", "old", "--executor", executor, *_VERBOSE, app="oldforms") as old:
        old.wait_event("dispatcher.term_begun")
        program = [sys.executable, "-c", PUSHED, f"sqlite:///{place.folder}/callboard.db"]
        ids = subprocess.run(program, cwd=place.folder, capture_output=True, text=True, check=True).stdout.split()
        status = place.until("they are named", lambda s: len(s["unknown"]) == len(ids))
        assert status["health"] == "warning"
        assert {row["name"]: (row["missing"], row["nodes"]) for row in status["unknown"]} == {
            name: (f"a function that {needs}", []) for name, needs in NEEDS.items()
        }
        assert "no node takes argument language" in run_command("status")
        assert {old.wait_event("dispatcher.unknown_job", name=name)["needs"] for name in NEEDS} == {
            f"a function that {needs}" for needs in NEEDS.values()
        }
        for job_id, needs in zip(ids, NEEDS.values(), strict=True):
            reported = json.loads(run_command("why", job_id, "--json"))
            assert reported["code"] == "unfit"
            assert needs in reported["sentence"]
        with place.node("--node-id", "new", "--executor", executor, *_VERBOSE, app="newforms"):
            place.until("all ran", lambda s: queue_of(s, "default")["completed"] == len(ids))
        given = [event["job"] for event in old.events if event.get("event") == "job.not_known"]
        assert sorted(given) == sorted(ids), "each was tried once"
    records = [place.client.store.job(job_id) for job_id in ids]
    assert {(one.node, one.attempts, one.losses, one.doubts) for one in records} == {("new", 1, 0, 0)}
    assert [decode_result(one.result) for one in records] == ["en", "new", "new", "en", "2026-01-02"]
