"""Notification and control sockets on Windows: a file names a port and secrets. Other tests cover the rest."""

from __future__ import annotations

import os
import select
import selectors
import shutil
import socket
import stat
import threading
from pathlib import Path

import pytest
from controlkit import exactly, receive, serving
from kit import eventually

from callboard.backends import socket_notifier
from callboard.backends.local_sockets import PortSockets, endpoint_of
from callboard.backends.socket_notifier import SocketNotifier
from callboard.control import socket_client, socket_file
from callboard.control.socket_client import SocketClient
from callboard.core.cluster.frames import frame
from callboard.core.cluster.socket_messages import AskJobs, KnownJobs
from callboard.core.errors import Unavailable
from callboard.runtime import control_server

WAIT_S = 20.0
STRANGERS = {"nothing": b"", "a guess": b"x" * 16, "much": b"x" * 60_000}


@pytest.fixture
def base(monkeypatch, tmp_path):
    monkeypatch.setattr(socket_notifier, "runtime_bases", lambda: iter([tmp_path / "callboard"]))
    monkeypatch.setattr("callboard.backends.runtime_dir.runtime_bases", lambda: iter([tmp_path / "callboard"]))
    monkeypatch.setattr(socket_notifier, "local_sockets", PortSockets())
    monkeypatch.setattr(selectors, "DefaultSelector", selectors.SelectSelector)  # Windows has no other
    return tmp_path / "callboard"


@pytest.fixture
def notifier(base):
    del base
    one = SocketNotifier("subject")
    yield one
    one.close()


def files(base: Path) -> list[Path]:
    return [file for file in base.rglob("*") if file.is_file()]


def test_listener_is_woken_by_a_topic_added_later(notifier):
    for topic in ("leader", "nodes"):
        notified = threading.Event()
        notifier.listen(topic, notified.set)
        SocketNotifier("subject").notify(topic)
        assert notified.wait(WAIT_S / 4), "sooner than the next look"


@pytest.mark.parametrize("payload", STRANGERS)
def test_notifying_requires_read_access_to_the_file(base, notifier, payload):
    calls, last = [], threading.Event()
    notifier.listen("leader", lambda: calls.append(1))
    notifier.listen("last", last.set)
    (file,) = [file for file in files(base) if file.name.startswith("leader")]
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
        stranger.sendto(STRANGERS[payload], ("127.0.0.1", endpoint_of(file).port))
    notifier.notify("last")
    assert last.wait(WAIT_S)
    assert not calls
    notifier.notify("leader")
    eventually(lambda: calls, WAIT_S, "it still hears")


def test_closing_leaves_no_file(base, notifier):
    notifier.listen("leader", lambda: None).close()
    assert not base.exists()


@pytest.mark.parametrize("left", ["its file", "half a file"])
def test_files_of_a_killed_process_are_removed(base, notifier, left):
    notifier.listen("leader", lambda: None)
    (file,) = files(base)
    dead = file.with_name("leader.1.abcdef01" + (".new" if left == "half a file" else ""))
    *rest, started = file.read_text().split()
    dead.write_text(" ".join([*rest, str(int(started) - 1)]))  # this process has got a dead one's pid
    if left == "half a file":
        os.utime(dead, (0, 0))
    os.utime(file, (0, 0))  # the machine has slept
    SocketNotifier("subject").listen("nodes", lambda: None).close()
    assert not dead.exists()
    assert file.exists()


def test_notify_removes_invalid_files(base, notifier):
    notifier.listen("leader", lambda: None)
    (file,) = files(base)
    for text in ("", "x y z", "5", "99999 00 00 1 1", f"5 00 00 {2**70} 1"):
        odd = file.with_name("leader.1.abcdef01")
        odd.write_text(text)
        notifier.notify("leader")
        assert not odd.exists()


def test_file_removed_by_a_cleaner_is_recreated(base, notifier, monkeypatch):
    monkeypatch.setattr(socket_notifier, "CHECK_S", 0.05)
    notified = threading.Semaphore(0)
    notifier.listen("leader", notified.release)
    shutil.rmtree(base)
    assert notified.acquire(timeout=WAIT_S), "it may have been rung meanwhile"
    notifier.notify("leader")
    assert notified.acquire(timeout=WAIT_S)


class LateSelector(selectors.SelectSelector):
    """Can be held between listing its sockets and asking the system about them."""

    hold, held, go_on = (threading.Event() for _ in range(3))

    def _select(self, readers, writers, errors, timeout):
        listed = list(readers)
        if self.hold.is_set():
            self.held.set()
            assert self.go_on.wait(WAIT_S)
        return select.select(listed, writers, errors, timeout)


def test_closing_one_subscription_does_not_silence_others(notifier, monkeypatch):
    monkeypatch.setattr(selectors, "DefaultSelector", LateSelector)
    notified = threading.Semaphore(0)
    closing = notifier.listen("results", lambda: None)
    notifier.listen("leader", notified.release)
    LateSelector.hold.set()
    notifier.notify("results")
    assert LateSelector.held.wait(WAIT_S)
    notifier.notify("leader")
    closing.close()
    LateSelector.go_on.set()
    assert notified.acquire(timeout=WAIT_S)


# A node's socket ------------------------------------------------------------------------------------------------------


@pytest.fixture
def control(base, monkeypatch):
    for module in (socket_file, socket_client):
        monkeypatch.setattr(module, "local_sockets", PortSockets())
    for module in (control_server, socket_client):
        monkeypatch.setattr(module, "peer_uid", lambda _: os.geteuid())  # the kernel does not tell it of ports
    with serving() as served:
        assert str(served.path).startswith(str(base))
        yield served


def test_a_command_is_answered(control):
    with SocketClient(control.path) as client:
        for _ in range(2):
            assert isinstance(client.ask(AskJobs()), KnownJobs)


@pytest.mark.parametrize("payload", [frame(AskJobs()), b"x" * 16 + frame(AskJobs()), b"x" * 60_000])
def test_client_without_the_files_secret_is_disconnected(control, payload):
    with socket.create_connection(("127.0.0.1", endpoint_of(control.path).port), WAIT_S) as stranger:
        stranger.sendall(payload)
        assert receive(stranger) is None


def test_a_greeting_may_come_in_pieces(control):
    endpoint = endpoint_of(control.path)
    with socket.create_connection(("127.0.0.1", endpoint.port), WAIT_S) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for at in range(len(endpoint.call)):
            client.sendall(endpoint.call[at : at + 1])
        client.sendall(frame(AskJobs()))
        assert exactly(client, len(endpoint.answer)) == endpoint.answer
        assert isinstance(receive(client), KnownJobs)


def test_a_program_that_got_a_dead_nodes_port_does_not_pass_for_it(control):
    with socket.create_server(("127.0.0.1", 0)) as other:
        endpoint = endpoint_of(control.path)
        Path(control.path).write_text(
            f"{other.getsockname()[1]} {endpoint.call.hex()} {endpoint.answer.hex()} {endpoint.pid} {endpoint.started}"
        )
        answered = threading.Thread(target=lambda: other.accept()[0].sendall(b"x" * 16))
        answered.start()
        with pytest.raises(Unavailable, match="is not a node of this user"):
            SocketClient(control.path)
        answered.join()
