"""The `store` cluster on SQLite: boots, clocks, locked files; the rest: test_cluster_kv.py."""

import sqlite3
from contextlib import closing

import pytest
from awake import awake_at_most
from kit import eventually

from callboard.backends.cluster.sql import SqliteCluster
from callboard.backends.socket_notifier import SocketNotifier
from callboard.backends.store.sql import open_sqlite
from callboard.core.errors import ClusterUnavailable, StoreUnavailable
from callboard.core.records import NewJob, NodeInfo, TermClaim

WAIT_S = 20.0


class BootClock:
    """Only the boot clock may be read: a lease that asks for the wall's fails its test."""

    def __init__(self) -> None:
        self.boot = 5_000.0

    def boot_s(self) -> float:
        return self.boot

    def wall_s(self) -> float:
        raise AssertionError("a lease must not look at the wall clock")


@pytest.fixture
def clock():
    return BootClock()


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "cluster.db")


@pytest.fixture
def opened(path, clock):
    """Opens clusters on the file; closes them at the end."""
    every = []

    def make(machine="boot-a", timeout_s=2.0, clock=clock):
        every.append(SqliteCluster(path, clock=clock, timeout_s=timeout_s, machine=machine))
        return every[-1]

    yield make
    for cluster in every:
        cluster.close()


def edit(path, *statements):
    """Change the file as another program would."""
    with closing(sqlite3.connect(path, timeout=5.0)) as connection, connection:
        for statement in statements:
            connection.execute(statement)


def node(name="n1"):
    return NodeInfo(name, f"boot-{name}")


# Clocks and boots


def test_leases_end_exactly_with_their_ttl_by_the_boot_clock(opened, clock):
    cluster = opened()
    term = cluster.campaign("A", 10.0)
    lock = cluster.acquire_lock("k", "h", 10.0)
    cluster.register(node(), 10.0)
    clock.boot += 9.999
    assert cluster.leader() == term
    assert cluster.acquire_lock("k", "other", 10.0) is None
    assert cluster.nodes() == (node(),)
    clock.boot += 0.001
    assert cluster.leader() is None
    assert cluster.renew(term, 10.0) is False
    assert cluster.release_lock(lock) is False
    assert cluster.nodes() == ()


def test_a_lease_written_before_a_reboot_is_void_and_numbers_go_on(opened, clock):
    before = opened("boot-a")
    term = before.campaign("A", 3_000.0)
    lock = before.acquire_lock("k", "h", 80_000.0)
    before.register(node(), 3_000.0)
    clock.boot = 20.0
    after = opened("boot-b")
    assert after.leader() is None
    assert after.nodes() == ()
    assert after.renew(term, 10.0) is False
    assert after.release_lock(lock) is False
    new = after.campaign("B", 10.0)
    assert new.number == term.number + 1
    assert after.acquire_lock("k", "h", 10.0).number > lock.number
    assert before.renew(term, 10.0) is False


def test_where_no_boot_id_is_known_a_clock_that_went_back_gives_the_reboot_away(opened, clock):
    cluster = opened("")
    assert cluster.campaign("A", 3_000.0) is not None
    clock.boot = 20.0
    assert cluster.leader() is None
    assert cluster.campaign("B", 10.0).number == 2


def test_a_watch_knows_when_time_alone_changes_something(opened, clock):
    cluster = opened()
    assert cluster.poll()[1] is None
    cluster.register(node(), 30.0)
    assert cluster.poll()[1] == 30.0
    term = cluster.campaign("A", 10.0)
    clock.boot += 4.0
    assert cluster.poll()[1] == 6.0
    assert cluster.renew(term, 10.0)
    assert cluster.poll()[1] == 10.0


# One file with the job store


def test_store_and_cluster_share_a_file_in_any_order_of_opening(tmp_path):
    from callboard.backends.clock import SystemClock  # noqa: PLC0415 - a real clock is the exception here

    for order in ("store first", "cluster first"):
        path = str(tmp_path / f"{order}.db")
        cluster = SqliteCluster(path) if order == "cluster first" else None
        store = open_sqlite(path, clock=SystemClock())
        cluster = cluster or SqliteCluster(path)
        term = cluster.campaign("A", 30.0)
        store.push([NewJob("j1", "job", "q", b"\x80")])
        epoch = store.begin_term(TermClaim(cluster.cluster_id, cluster.characteristics.name, term.number, term.owner))
        assert epoch == (1, "A")
        store.close()
        cluster.close()


def test_a_step_of_the_stores_own_clock_moves_no_lease(opened, path):
    cluster = opened()
    term, lock = cluster.campaign("A", 10.0), cluster.acquire_lock("k", "h", 10.0)
    for step_s in (3_600, -7_200):
        edit(path, f"UPDATE callboard_store SET wall_s = wall_s + {step_s}")  # noqa: S608 - our own words
        assert cluster.leader() == term
        assert cluster.acquire_lock("k", "h", 10.0) == lock


def test_broadcasts_of_the_boot_before_go(opened, clock):
    opened().broadcast(b"before")
    clock.boot = 20.0
    after = opened("boot-b")
    after.broadcast(b"after a reboot")
    assert after.messages_after(0, 10) == [(2, b"after a reboot")]


# A file that can't be had


def test_a_file_that_another_has_locked_is_an_error_in_time_and_reads_go_on(opened, path):
    cluster = opened(timeout_s=0.2)
    term = cluster.campaign("A", 3_000.0)
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        for call in (
            lambda: cluster.renew(term, 10.0),
            lambda: cluster.resign(term),
            lambda: cluster.broadcast(b"x"),
            lambda: cluster.acquire_lock("k", "h", 9.0),
            lambda: cluster.register(node(), 9.0),
        ):
            with awake_at_most(2.0), pytest.raises(ClusterUnavailable, match="locked"):
                call()
        assert cluster.leader() == term
        assert cluster.campaign("B", 10.0) is None
        other.execute("ROLLBACK")
    assert cluster.renew(term, 10.0) is True


def test_a_file_that_was_replaced_is_an_error(opened, path, tmp_path):
    cluster = opened()
    term = cluster.campaign("A", 3_000.0)
    (tmp_path / "cluster.db").rename(tmp_path / "moved.db")
    SqliteCluster(path).close()
    for call in (cluster.leader, lambda: cluster.renew(term, 10.0)):
        with pytest.raises(ClusterUnavailable, match="replaced"):
            call()


@pytest.mark.parametrize("bad", ["no/such/directory/x.db", "."])
def test_a_file_that_cannot_be_opened_says_why(tmp_path, bad):
    with pytest.raises(ClusterUnavailable, match="directory"):
        SqliteCluster(str(tmp_path / bad))


def test_poll_delivers_without_notifications(opened, monkeypatch):
    def refuse(*_):
        raise StoreUnavailable("no directory for sockets is safe")

    monkeypatch.setattr(SocketNotifier, "listen", refuse)
    monkeypatch.setattr(SocketNotifier, "notify", lambda *_: None)
    cluster, other, got, hints = opened(), opened(), [], []
    cluster.subscribe(got.append)
    cluster.watch(lambda: hints.append(cluster.leader()))
    eventually(lambda: hints, WAIT_S, "a watch calls once soon")
    other.broadcast(b"hello")
    term = other.campaign("A", 10.0)
    eventually(lambda: got == [b"hello"] and term in hints, WAIT_S, "both are seen")
