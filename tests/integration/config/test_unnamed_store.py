"""Pushes of a program that names no store: refused until a node has run in its folder."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing

import pytest
from clikit import Place

import callboard
from callboard import testing
from callboard.connections.state import process
from callboard.messages import PushJobs


@callboard.job
def unnamed_mail(to: str = "Ada") -> None: ...


@callboard.job(serial="inbox")
def unnamed_reader() -> None: ...


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("CALLBOARD_STORE", raising=False)
    monkeypatch.setattr(process, "configured", None)
    yield tmp_path
    for shared in process.stores.in_use():
        if str(tmp_path) in shared.url:
            shared.queue.close()


def with_client(push):
    def through_client():
        with callboard.Client() as client:
            push(client)

    return through_client


def schedule(store):
    scheduler = callboard.Scheduler(callboard.connect())
    scheduler.add(unnamed_mail.bind(), "0 9 * * *")
    store(scheduler)


JOB = unnamed_mail.bind()
WAYS = {
    "function": unnamed_mail.push,
    "function later": lambda: unnamed_mail.later(60),
    "function async": lambda: asyncio.run(unnamed_mail.apush()),
    "function async later": lambda: asyncio.run(unnamed_mail.alater(60)),
    "unique": lambda: unnamed_mail.using(unique="key").push(),
    "queue": lambda: callboard.connect().push(JOB),
    "named queue": lambda: callboard.connect(queue="emails").push(JOB),
    "many": lambda: callboard.connect().push_many([JOB, JOB]),
    "many async": lambda: asyncio.run(callboard.connect().apush_many([JOB, JOB])),
    "workflow": lambda: callboard.connect().push(callboard.chain(JOB, JOB)),
    "post": lambda: callboard.connect().post(unnamed_reader.bind(), 1),
    "post async": lambda: asyncio.run(callboard.connect().apost(unnamed_reader.bind(), 1)),
    "driver": lambda: callboard.driver().push(JOB),
    "database driver": lambda: callboard.driver("database").push(JOB),
    "client": with_client(lambda client: client.push(JOB)),
    "client by name": with_client(lambda client: client.push_named("unnamed_mail", {})),
    "message": with_client(lambda client: client.dispatcher.tell(PushJobs(JOB))),
    "cron": lambda: schedule(callboard.Scheduler.start),
    "cron sync": lambda: schedule(lambda scheduler: scheduler.sync("shop")),
}
each_way = pytest.mark.parametrize("push", WAYS.values(), ids=WAYS)


def has_work(queue):
    return bool(queue.jobs() or callboard.Scheduler(queue).list())


@each_way
def test_a_push_is_refused_with_both_remedies_and_leaves_no_file(folder, push):
    with pytest.raises(callboard.UsageError, match=r"set CALLBOARD_STORE .* start a node in") as raised:
        push()
    assert str(folder / "callboard.db") in raised.value.message
    assert not list(folder.iterdir())


@each_way
def test_a_push_to_the_same_file_works_if_it_is_named(monkeypatch, push):
    monkeypatch.setenv("CALLBOARD_STORE", "sqlite:///callboard.db")
    push()
    assert has_work(callboard.connect())


@each_way
def test_a_push_in_a_test_needs_no_store(folder, push):
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        push()
        assert has_work(queue)
    assert not list(folder.iterdir())


def test_reading_works_and_does_not_count_as_a_node():
    assert callboard.connect().stats().total_jobs == 0
    with pytest.raises(callboard.UsageError, match="no node has run"):
        unnamed_mail.push()


@pytest.mark.usefixtures("folder")
def test_a_queue_with_the_files_address_takes_pushes_and_the_default_one_still_does_not():
    callboard.connect("sqlite:///callboard.db").push(JOB)
    with pytest.raises(callboard.UsageError, match="no node has run"):
        unnamed_mail.push()


def test_a_program_that_has_made_a_worker_pushes_before_its_start():
    queue = callboard.connect()
    callboard.Worker(queue)
    assert queue.job(unnamed_mail.push()).state == "ready"


def test_a_program_with_a_distributed_queue_pushes_before_its_start():
    with closing(callboard.DistributedQueue()) as queue:
        assert queue.job(unnamed_mail.push()).state == queue.job(queue.push(JOB)).state == "ready"


def test_a_worker_made_in_a_test_allows_no_push_after_it():
    early = callboard.connect()
    with testing.as_default(testing.memory_queue()):
        callboard.Worker(early)
    with pytest.raises(callboard.UsageError, match="no node has run"):
        early.push(JOB)


@pytest.mark.slow
def test_a_refused_program_pushes_once_a_node_is_ready(folder):
    early, place = callboard.connect(), Place(folder)
    place.push("boom")  # the command needs no node
    with pytest.raises(callboard.UsageError, match="no node has run"):
        early.push(JOB)
    with place.node("--role", "worker"):  # it never leads
        assert early.job(early.push(JOB)).state == "ready"


@pytest.mark.slow
def test_a_node_that_has_stopped_still_counts_but_only_in_its_folder(folder):
    Place(folder).ok("node", "--app", "shop", "--burst")
    assert callboard.connect().job(unnamed_mail.push()).state == "ready"
    (folder / "scripts").mkdir()
    os.chdir(folder / "scripts")
    with pytest.raises(callboard.UsageError, match="no node has run"):
        unnamed_mail.push()
