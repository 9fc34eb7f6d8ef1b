"""Notifications through MariaDB's table, as from another machine: no socket helps."""

from __future__ import annotations

import statistics
import threading
import time
import weakref
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
import servers
from awake import AwakeClock, awake_at_most
from kit import Topic, eventually, in_child
from mariadbkit import KINDS, asked, database, job, prepare
from pymysql.err import MySQLError
from servers.mariadbserver import connect, cut
from storesteps import claim, node_of

from callboard.backends.notifier import Notifier
from callboard.backends.store.sql import open_mariadb
from callboard.backends.store.sql.mariadb import listener, notifier
from callboard.backends.store.sql.mariadb.connection import STATEMENT_TIMEOUT_S, MariadbConnection
from callboard.core.records import Plan
from callboard.core.storage.key_spec import KeySpec, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Iterator

WAIT_S = 20.0


class NoSockets:
    """Nobody on this machine."""

    def __init__(self, _subject: str) -> None:
        """As SocketNotifier."""

    def listen(self, _topic: str, _callback: Any) -> Any:
        return self

    def notify(self, _topic: str) -> None:
        """Nobody hears it."""

    def close(self) -> None:
        """Nothing to close."""


@pytest.fixture(autouse=True)
def _far(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notifier, "SocketNotifier", NoSockets)


@pytest.fixture(params=KINDS)
def kind(request) -> str:
    return request.param


@pytest.fixture
def url(kind: str) -> Iterator[str]:
    with database(kind=kind) as found:
        yield found


@pytest.fixture
def two(url: str) -> Iterator[tuple[Any, Any]]:
    with closing(open_mariadb(url)) as one, closing(open_mariadb(url)) as other:
        yield one, other


class Ear:
    def __init__(self, store: Any, topic: str) -> None:
        self.notified = threading.Semaphore(0)
        self.subscription = store.listen(topic, self.notified.release)

    def wait_notified(self) -> bool:
        return self.notified.acquire(timeout=WAIT_S)


@pytest.mark.parametrize("topic", ["leader", "session-7", "job-" + "x" * 200, "job-\U0001f680'", "job-" + "ä" * 60])
def test_notification_reaches_another_client(two, topic: str):
    one, other = two
    ear = Ear(one, topic)
    for _ in range(3):
        other.notify(topic)
        assert ear.wait_notified()


def test_notification_arrives_promptly(two):
    one, other = two
    ear = Ear(one, "leader")
    waits = []
    with closing(AwakeClock()) as clock:
        for _ in range(30):
            began_s = clock.boot_s()
            other.notify("leader")
            assert ear.wait_notified()
            waits.append(clock.boot_s() - began_s)
    print(f"p50 {statistics.median(waits) * 1000:.1f} ms, max {max(waits) * 1000:.1f} ms")  # noqa: T201 - measured
    assert statistics.median(waits) < listener.POLL_S + 0.2


def test_own_notification_arrives_once(two):
    one, other = two
    ear, after = Ear(one, "leader"), Ear(one, "after")
    one.notify("leader")
    assert ear.wait_notified()
    other.notify("after")
    assert after.wait_notified()
    other.notify("after")
    assert after.wait_notified()
    assert not ear.notified.acquire(blocking=False)


@pytest.mark.ci
def test_forked_child_and_parent_notify_each_other(two):
    one, _ = two
    one.listen("question", lambda: one.notify("answer"))
    inherited = one.listen("answer", lambda: None)

    def ask() -> None:
        ear = Ear(one, "answer")
        inherited.close()
        one.notify("question")
        assert ear.wait_notified()

    in_child(ask)


def test_push_notifies_a_waiting_leader_on_another_machine(two):
    one, other = two
    node_of(one)
    epoch = one.begin_term(claim())
    ear = Ear(one, "leader")
    one.assign(epoch, Plan())
    one.assign(epoch, Plan())
    assert other.push([job("a")]).notified is True
    assert ear.wait_notified()
    assert other.push([job("b")]).notified is False, "it is awake"


def test_notification_during_table_truncation_arrives(url: str, two):
    one, other = two
    ear = Ear(one, "leader")
    other.notify("leader")
    assert ear.wait_notified()
    asked(url, "DELETE FROM callboard_bells")
    other.notify("leader")
    assert ear.wait_notified()


@pytest.mark.slow
def test_disconnected_listener_polls_and_resumes(kind: str):
    with getattr(servers, kind)() as server:
        prepare(server.url)
        with closing(open_mariadb(server.url)) as one, closing(open_mariadb(server.url)) as other:
            ear = Ear(one, "leader")
            server.kill()
            server.start()
            assert ear.wait_notified(), "it may have been rung meanwhile"
            deadline_s = time.monotonic() + WAIT_S
            while not ear.notified.acquire(timeout=0.5):
                assert time.monotonic() < deadline_s
                other.notify("leader")


def test_notification_survives_a_dead_connection(url: str):
    query = "SELECT rung FROM callboard_bells WHERE topic = 'leader'"
    with closing(open_mariadb(url)) as store:
        store.notify("leader")
        eventually(lambda: asked(url, query), WAIT_S, "the ring is in the table")
        before = asked(url, query)
        cut(url)
        store.notify("leader")
        eventually(lambda: asked(url, query) != before, WAIT_S, "the second one, too")


@pytest.mark.parametrize("kind", ["mariadb"])
def test_notifications_arrive_after_more_completions_than_the_table_holds(url: str, two):
    one, other = two
    ear = Ear(one, "leader")
    asked(url, "ALTER TABLE callboard_bells MAX_ROWS = 100")
    with pytest.raises(MySQLError, match="is full"):
        asked(url, "INSERT INTO callboard_bells SELECT concat('job-', seq), 1, '', unix_timestamp() FROM seq_1_to_999")
    for _ in range(2):
        other.notify("leader")
        assert ear.wait_notified()


def test_notification_age_uses_the_server_clock(url: str, two, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(time, "time", lambda: 1.0)
    two[0].notify("leader")
    young = "SELECT 1 FROM callboard_bells WHERE rung_s > unix_timestamp() - 60"
    eventually(lambda: asked(url, young), WAIT_S, "it is young")


def test_old_notifications_are_deleted(url: str, two, monkeypatch: pytest.MonkeyPatch):
    one, other = two
    asked(url, "INSERT INTO callboard_bells VALUES ('job-old', 1, 'x', 1)")
    monkeypatch.setattr(notifier, "_TIDY_S", 0.0)
    ear = Ear(one, "leader")
    for _ in range(2):  # the second comes after the first one's tidying
        other.notify("leader")
        assert ear.wait_notified()
    assert asked(url, "SELECT topic FROM callboard_bells WHERE topic = 'job-old'") == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["mariadb"])
def test_the_server_waits_longer_than_other_statements_may_take(two, monkeypatch: pytest.MonkeyPatch):
    """Else it is asked many times a second, for ever."""
    sent: list[float] = []
    waited: list[float] = []
    send, block = MariadbConnection.send, MariadbConnection.block

    def recording(self: MariadbConnection, texts: Any) -> Any:
        sent.append(time.monotonic())
        return send(self, texts)

    def timed(self: MariadbConnection, *statement: Any) -> list[Any]:
        begun_s = time.monotonic()
        rows = block(self, *statement)
        waited.append(time.monotonic() - begun_s)
        return rows

    monkeypatch.setattr(MariadbConnection, "send", recording)
    monkeypatch.setattr(MariadbConnection, "block", timed)
    one, _ = two
    one.listen("leader", lambda: None)
    eventually(lambda: waited and max(waited) >= STATEMENT_TIMEOUT_S, WAIT_S, "a whole wait")
    assert one.notifications_reliable()
    assert sent[-1] < time.monotonic() - STATEMENT_TIMEOUT_S, "it asked besides"


@pytest.mark.parametrize("kind", ["mariadb"])
def test_notifier_does_not_wait_for_listeners(url: str, two, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(listener, "LIVELY_S", 0.0)
    monkeypatch.setattr(listener, "POLL_S", 3.0)
    one, _ = two
    one.listen("leader", lambda: None)
    waits = "SELECT 1 FROM information_schema.processlist WHERE info LIKE 'DO sleep%' OR state = 'User sleep'"
    eventually(lambda: asked(url, waits), WAIT_S, "the server waits")
    with awake_at_most(1.0):
        asked(url, "INSERT INTO callboard_bells VALUES ('leader', 7, 'x', unix_timestamp())")


@pytest.mark.parametrize("kind", ["mariadb"])
def test_notifications_are_polled_where_the_server_cannot_wait(two, monkeypatch: pytest.MonkeyPatch):
    one, other = two
    known = one._notifier._listener._statements
    monkeypatch.setattr(
        one._notifier._listener,
        "_statements",
        {**known, "notifications.wait": known["notifications.wait"] + " NONSENSE"},
    )
    ear = Ear(one, "leader")
    eventually(lambda: one._notifier._listener._polls_until_s, WAIT_S, "it tried")
    for _ in range(3):
        other.notify("leader")
        assert ear.wait_notified()
    assert not one.notifications_reliable(), "nothing tells of callers' own transactions there"


def test_push_sends_its_own_notification(two, monkeypatch: pytest.MonkeyPatch):
    """Its process may end at once, before any other thread comes to it."""
    one, other = two
    node_of(one)
    epoch = one.begin_term(claim())
    ear = Ear(one, "leader")
    one.assign(epoch, Plan())
    one.assign(epoch, Plan())
    monkeypatch.setattr(other._notifier, "_start", lambda: None)
    assert other.push([job("a")]).notified is True
    assert ear.wait_notified()


@pytest.mark.parametrize(
    ("options", "topic"),
    [({}, "leader"), ({"delay_s": 1.0}, "due"), ({"gate": pack_key_spec(KeySpec("q", keys=("k",)))}, "flows")],
)
def test_commit_of_a_callers_transaction_notifies(url: str, two, options: dict, topic: str):
    one, other = two
    ear = Ear(one, topic)
    eventually(one.notifications_reliable, WAIT_S, "it hears")
    with closing(connect(url, autocommit=False)) as connection:
        for number in range(2):
            other.push([job(f"{number}", **options)], connection=connection)
            assert not ear.notified.acquire(timeout=0.3), "nothing is committed"
            connection.commit()
            assert ear.wait_notified()


def test_idle_notification_connection_is_closed(two, monkeypatch):
    monkeypatch.setattr(notifier, "_REST_S", 0.05)
    one, other = two
    made, connects = [], one._notifier._connect
    one._notifier._connect = lambda answer_s: made.append(connects(answer_s)) or made[-1]
    ear = Ear(other, "nodes")
    for _ in range(2):
        one.notify("nodes")
        assert ear.wait_notified()
        eventually(lambda: not made[-1].open, WAIT_S, "it is closed")
    assert len(made) == 2


def test_subscription_closed_before_the_server_answers_leaves_nothing():
    """Else a program that awaits results for long grows, beside a busy server."""
    receiver = listener.Listener(None, {}, Notifier("test-bells"), "me", callers=False)
    topic = Topic("job-1")
    alive = weakref.ref(topic)
    receiver.know([topic], [])
    del topic
    assert alive() is None
