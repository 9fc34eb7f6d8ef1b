"""Notifications between processes: sockets in a directory of the user's own."""

import os
import shutil
import socket
import stat
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kit import eventually, require

from callboard.backends import socket_notifier
from callboard.backends.socket_notifier import SocketNotifier
from callboard.core.errors import StoreUnavailable

pytestmark = pytest.mark.usefixtures("base")
WAIT_S = 20.0
LISTENER = """
import sys, threading
from callboard.backends.socket_notifier import SocketNotifier
rung = threading.Semaphore(0)
bells = SocketNotifier("subject")
bells.listen("leader", rung.release)
print("listening", flush=True)
while rung.acquire():
    print("rung", flush=True)
"""


@pytest.fixture
def base(monkeypatch):
    """A runtime directory of the test's own; short, for sockets' paths are."""
    folder = Path("/tmp") / f"bells-{os.getpid()}"  # noqa: S108 - made here, for this user only
    folder.mkdir(mode=0o700)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(folder))
    yield folder / "callboard"
    subprocess.run(["rm", "-rf", str(folder)], check=True)


@pytest.fixture
def notifier():
    every = []

    def make(subject="subject"):
        every.append(SocketNotifier(subject))
        return every[-1]

    yield make
    for one in every:
        one.close()


def sockets(base: Path) -> list[Path]:
    return [file for file in base.rglob("*") if stat.S_ISSOCK(file.lstat().st_mode)]


@pytest.mark.ci
def test_another_process_is_woken(notifier):
    with subprocess.Popen([sys.executable, "-c", LISTENER], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "listening\n"
        notifier().notify("leader")
        assert process.stdout.readline() == "rung\n"
        process.kill()


def test_other_subject_or_topic_is_not_notified(notifier):
    notified, other, topic = threading.Event(), threading.Event(), threading.Event()
    notifier().listen("leader", notified.set)
    notifier("another").listen("leader", other.set)
    notifier().listen("leader-2", topic.set)
    notifier().notify("leader")
    assert notified.wait(WAIT_S)
    assert not other.is_set()
    assert not topic.is_set()


def test_directories_and_sockets_are_the_users_only(base, notifier):
    notifier().listen("leader", lambda: None)
    (file,) = sockets(base)
    assert stat.S_IMODE(base.lstat().st_mode) == stat.S_IMODE(file.parent.lstat().st_mode) == 0o700
    assert len(os.fsencode(file)) < 108


def test_closing_leaves_no_file(base, notifier):
    one = notifier()
    first, second = one.listen("leader", lambda: None), one.listen("nodes", lambda: None)
    first.close()
    assert len(sockets(base)) == 1
    second.close()
    assert not base.exists()
    one.listen("leader", lambda: None)
    one.close()
    one.close()
    assert not base.exists()


def test_next_notification_removes_a_killed_listeners_socket(base, notifier):
    with subprocess.Popen([sys.executable, "-c", LISTENER], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "listening\n"
        process.kill()
    assert len(sockets(base)) == 1
    notifier().notify("nodes")
    assert len(sockets(base)) == 1, "not of this topic"
    notifier().notify("leader")
    assert sockets(base) == []


@pytest.mark.ci
def test_the_next_listener_removes_what_killed_ones_left_of_any_subject(base, notifier):
    with subprocess.Popen([sys.executable, "-c", LISTENER], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "listening\n"
        process.kill()
    (dead,) = sockets(base)
    kept = dead.parent / "leader.1.abcdef01"
    kept.write_text("no socket")
    live = notifier("third")
    notified = threading.Event()
    live.listen("nodes", notified.set)
    notifier("another").listen("nodes", lambda: None)
    assert not dead.exists()
    assert kept.exists()
    live.notify("nodes")
    assert notified.wait(WAIT_S)
    kept.unlink()


@pytest.mark.ci
def test_full_socket_neither_blocks_nor_raises_and_notifications_coalesce(notifier):
    entered, leave, calls = threading.Semaphore(0), threading.Event(), []

    def callback():
        calls.append(1)
        entered.release()
        leave.wait(WAIT_S)

    one = notifier()
    last = threading.Event()
    one.listen("leader", callback)
    one.listen("last", last.set)
    one.notify("leader")
    assert entered.acquire(timeout=WAIT_S)
    for _ in range(1_000):
        one.notify("leader")
    leave.set()
    assert entered.acquire(timeout=WAIT_S), "rung while it was busy"
    one.notify("last")
    assert last.wait(WAIT_S)
    assert len(calls) == 2


def test_socket_removed_by_a_cleaner_is_recreated(base, notifier, monkeypatch):
    """An unreachable listener would only poll, until its process is started again."""
    monkeypatch.setattr(socket_notifier, "CHECK_S", 0.05)
    notified = threading.Semaphore(0)
    notifier().listen("leader", notified.release)
    shutil.rmtree(base)
    assert notified.acquire(timeout=WAIT_S), "it may have been rung meanwhile"
    notifier().notify("leader")
    assert notified.acquire(timeout=WAIT_S)
    (file,) = sockets(base)
    os.utime(file, (0, 0))
    eventually(lambda: file.lstat().st_mtime > 0, WAIT_S, "it does not grow old")


@pytest.mark.parametrize("plant", ["link", "mode", "file"])
def test_a_planted_directory_is_not_used(base, notifier, monkeypatch, tmp_path, plant):
    """Nor does it stop the listener: the next folder is used; without any, the error names the remedy."""
    other = tmp_path / "elsewhere"
    other.mkdir(mode=0o700)
    if plant == "link":
        base.symlink_to(other)
    elif plant == "mode":
        base.mkdir()
        base.chmod(0o777)
    else:
        base.write_text("")
    monkeypatch.setattr("callboard.backends.runtime_dir.runtime_bases", lambda: iter([base]))
    with pytest.raises(StoreUnavailable, match="set XDG_RUNTIME_DIR"):
        notifier().listen("leader", lambda: None)
    notifier().notify("leader")
    assert list(other.iterdir()) == []


def test_another_users_directory_is_not_used(base, notifier, monkeypatch):
    require(os.geteuid() == 0, "root, to give a directory away")
    base.mkdir(mode=0o700)
    os.chown(base, 65534, 65534)
    monkeypatch.setattr("callboard.backends.runtime_dir.runtime_bases", lambda: iter([base]))
    with pytest.raises(StoreUnavailable, match="must belong to this user"):
        notifier().listen("leader", lambda: None)


def test_listener_without_a_runtime_directory_is_notified(base, notifier, monkeypatch):
    """A node started by a service manager and a program in a shell: each known folder is notified."""
    monkeypatch.delenv("XDG_RUNTIME_DIR")
    notified = threading.Event()
    notifier().listen("leader", notified.set)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(base.parent))
    notifier().notify("leader")
    assert notified.wait(WAIT_S)


def test_an_odd_topic_is_a_topic(notifier):
    notified = threading.Event()
    notifier().listen("../../x" * 50, notified.set)
    notifier().notify("../../x" * 50)
    assert notified.wait(WAIT_S)


def test_listeners_come_and_go_at_the_same_moment(base):
    """Each removes the folder that it found empty, while another is about to use it."""

    def come_and_go(number):
        one = SocketNotifier("subject")
        for _ in range(50):
            one.listen(f"t{number}", lambda: None).close()
        one.close()

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(come_and_go, range(4)))
    assert not base.exists()


def test_a_listener_that_closes_itself_ends_its_thread(notifier):
    one, closed = notifier(), threading.Event()

    def close():
        one.close()
        closed.set()

    one.listen("leader", close)
    before = threading.active_count()
    one.notify("leader")
    assert closed.wait(WAIT_S)
    eventually(lambda: threading.active_count() < before, WAIT_S, "the thread has ended")


def test_foreign_datagrams_are_only_notifications(base, notifier):
    """Whatever is written into the socket, it is a notification."""
    notified = threading.Event()
    notifier().listen("leader", notified.set)
    (file,) = sockets(base)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as stranger:
        stranger.sendto(os.urandom(60_000), str(file))
    assert notified.wait(WAIT_S)
