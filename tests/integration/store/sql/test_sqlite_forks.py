"""A SQLite store across fork(): parent and child both go on, and neither harms the other."""

import os
import signal
import threading
from pathlib import Path

import pytest
from forkkit import run_forking
from kit import in_child
from sqlitekit import WAIT_S, check_counters, job, opened

from callboard.backends.store.sql.sqlite import database as sqlite_locks
from callboard.core.errors import StoreUnavailable
from callboard.core.records import JobState

IDS = [f"{who}-{number}" for who in ("child", "parent") for number in range(200)]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "jobs.db"


@pytest.mark.ci
def test_parent_and_child_push_side_by_side(path):
    store = opened(path)
    store.push([job("before")])
    store.counts()
    forked, pushed = os.pipe(), os.pipe()
    pid = os.fork()
    if pid == 0:
        signal.alarm(int(WAIT_S))
        try:
            os.read(forked[0], 1)
            for job_id in IDS[:200]:
                store.push([job(job_id)])
            os.write(pushed[1], b"!")
            store.close()
        finally:
            os._exit(0)
    os.write(forked[1], b"!")
    for job_id in IDS[200:]:
        store.push([job(job_id)])
    assert os.read(pushed[0], 1) == b"!"
    assert os.waitpid(pid, 0)[1] == 0
    assert {one.id for one in store.jobs(JobState.READY, None, 1_000)} == {"before", *IDS}
    store.close()
    check_counters(path)


@pytest.mark.ci
def test_the_parents_end_takes_no_log_from_the_child(path):
    """The parent closes as the last connection that it knows of; the child's work must stay."""
    store = opened(path)
    store.push([job("before")])

    def work():
        store.push([job("child-1")])
        store.counts()
        grandchild = os.fork()
        if grandchild == 0:
            store.close()
            os._exit(0)
        assert os.waitpid(grandchild, 0)[1] == 0
        store.push([job("child-2")])

    in_child(work)
    store.push([job("after")])
    store.close()
    again = opened(path)
    assert {one.id for one in again.jobs(JobState.READY, None, 10)} == {"before", "child-1", "child-2", "after"}
    again.close()


def test_no_connection_is_inherited(path):
    store = opened(path)
    store.push([job("a")])
    store.counts()

    def observe():
        open_files = [str(fd.resolve()) for fd in Path("/proc/self/fd").iterdir()]
        assert not [name for name in open_files if name.startswith(str(path))]

    in_child(observe)
    store.close()


def test_a_fork_waits_for_a_transaction_of_another_thread(path):
    store = opened(path)
    entered, leave = threading.Event(), threading.Event()

    def transact():
        with store._database.write() as (connection, _):
            entered.set()
            leave.wait(WAIT_S)
            connection.execute("UPDATE callboard_store SET epoch = 77")

    thread = threading.Thread(target=transact)
    thread.start()
    assert entered.wait(WAIT_S)
    threading.Timer(0.1, leave.set).start()

    def work():
        with store._database.read() as (_, row):
            assert row.epoch == 77
        store.push([job("child")])

    in_child(work)
    thread.join(WAIT_S)
    assert store.job("child") is not None
    store.close()


@pytest.mark.parametrize("kind", ["write", "read"])
def test_a_child_of_a_parent_that_can_not_let_go_refuses_the_file(path, monkeypatch, kind):
    monkeypatch.setattr(sqlite_locks, "FORK_WAIT_S", 0.05)
    store = opened(path)
    store.push([job("a")])
    entered, leave = threading.Event(), threading.Event()

    def transact():
        with getattr(store._database, kind)() as (connection, _):
            entered.set()
            leave.wait(WAIT_S)
            if kind == "write":
                connection.execute("UPDATE callboard_store SET epoch = 77")

    thread = threading.Thread(target=transact)
    thread.start()
    assert entered.wait(WAIT_S)

    def refused():
        for operation in (lambda: store.push([job("b")]), store.counts, lambda: opened(path)):  # each way in
            with pytest.raises(StoreUnavailable, match="forked while its parent was at work"):
                operation()
        store.close()

    in_child(refused)
    leave.set()
    thread.join(WAIT_S)
    assert store.push([job("c")]).new == 1
    with store._database.read() as (_, row):
        assert row.epoch == (77 if kind == "write" else 0)
    store.close()


@pytest.mark.ci
def test_one_store_that_can_not_let_go_stops_no_other_in_the_child(path, tmp_path, monkeypatch):
    """Whichever of two on its file is closed first."""
    monkeypatch.setattr(sqlite_locks, "FORK_WAIT_S", 0.05)
    stores = [opened(path), opened(path)]

    def other_files_work():
        for store in stores:
            with pytest.raises(StoreUnavailable, match="forked while its parent was at work"):
                store.counts()
        elsewhere = opened(tmp_path / "other.db")
        elsewhere.push([job("a")])
        elsewhere.close()

    for store in stores:
        with store._database.read():
            in_child(other_files_work)
    for store in stores:
        store.push([job("a")])
        store.close()


def test_child_does_not_inherit_subscriptions(path):
    store = opened(path)
    notified = threading.Event()
    store.listen("leader", notified.set)

    def notify_and_listen():
        received = threading.Event()
        store.listen("nodes", received.set)
        store.notify("nodes")
        assert received.wait(WAIT_S)
        store.notify("leader")
        store.close()

    in_child(notify_and_listen)
    assert notified.wait(WAIT_S)
    store.close()


UNREPORTED = """
import subprocess

import callboard

queue = callboard.connect(url)
queue.push(callboard.job(name="mail")(lambda: None).bind(), id="parent")
queue.jobs()
"""
NEWER_LOG = """
KILLED = "import callboard, os; callboard.connect(os.environ['ADDRESS']).push(callboard.job(name='mail')(lambda: None)\\
.bind(), id='killed'); os._exit(0)"
wait, go = os.pipe()
if os.fork() == 0:
    os.read(wait, 1)
    sys.exit(int(child_reads and queue.job("killed") is None))
queue.close()
subprocess.run([sys.executable, "-c", KILLED], check=True)
os.write(go, b"!")
assert os.wait()[1] == 0
assert callboard.connect(url).job("killed") is not None
"""
IN_A_TRANSACTION = """
def refused():
    try:
        queue.jobs()
    except callboard.StoreUnavailable as error:
        assert "forked while its parent was at work" in str(error)
    else:
        raise AssertionError("it used the file")

with queue.store._database.write() as (connection, _):
    connection.execute("UPDATE callboard_store SET epoch = 77")
    in_child(refused)
with queue.store._database.read() as (_, row):
    assert row.epoch == 77
"""


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("child_reads", [True, False])
def test_after_an_unreported_fork_inherited_connections_delete_no_newer_log(path, child_reads):
    """The parent closes the file, and another program dies with its commit only in the next log."""
    run_forking(f"child_reads = {child_reads}{UNREPORTED}{NEWER_LOG}", f"sqlite:///{path}", hooks=False)


@pytest.mark.slow
@pytest.mark.linux
def test_after_an_unreported_fork_in_a_transaction_the_child_refuses_the_file(path):
    run_forking(UNREPORTED + IN_A_TRANSACTION, f"sqlite:///{path}", hooks=False)
