"""If a thread cannot be started, the caller gets the error and the next caller tries again."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest

from callboard.backends.cluster.consul.notifier import ConsulNotifier
from callboard.backends.notifier import keep_connected
from callboard.backends.store.sql.postgresql.notify_connection import NotifyConnection


class Subscriber:
    """A closed subscriber, which the connection's thread drops at its first check."""

    channel, closed = "none", True

    def __init__(self):
        self.gone = threading.Event()

    def silent(self):
        """Ignore the loss of notifications."""

    def left(self):
        self.gone.set()


def refuse(_thread):
    raise RuntimeError("can't start new thread")


def test_postgresql_listener_recovers_from_a_failed_thread_start(monkeypatch):
    def connect():
        raise OSError("there is no server")

    line, subscriber = NotifyConnection(connect), Subscriber()
    with monkeypatch.context() as crowded:
        crowded.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError):
            line.join(subscriber)
    line.join(subscriber)
    assert subscriber.gone.wait(10.0)


def test_consul_watch_recovers_from_a_failed_thread_start(monkeypatch):
    notified = threading.Event()

    class Client:
        def get(self, *_args):
            notifier._closed.set()
            notified.set()
            return SimpleNamespace(status=503)

        def close(self):
            """It has no connection."""

    notifier = ConsulNotifier(Client(), lambda: None)
    with monkeypatch.context() as crowded:
        crowded.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError):
            notifier.listen("path")
    notifier.listen("path")
    assert notified.wait(10.0)
    notifier.close()


def test_reconnect_pauses_grow_to_the_limit_survive_a_bug_and_reset_after_success(caplog):
    outcomes, pauses_s = ["refused", "bug", "refused", "served", "refused"], []
    at_once = {"refused": False, "served": True}
    keep_connected(lambda: at_once[outcomes.pop(0)], pauses_s.append, lambda: not outcomes, 100, 300)
    assert pauses_s == [100, 200, 300, 0, 100]
    assert "KeyError: 'bug'" in caplog.text
