"""push(connection=) on MariaDB and MySQL: jobs are part of the caller's own transaction, however it is held."""

from __future__ import annotations

import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pymysql
import pytest
from kit import eventually
from mariadbkit import KINDS, asked, connect, database, job
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session
from storesteps import claim, finish_all, node_of, plan

from callboard.backends.store.sql import SqlStoreOptions, open_mariadb
from callboard.core.errors import InvalidArgument, QueueFull
from callboard.core.kv.values import Put
from callboard.core.records import JobState


@pytest.fixture(params=KINDS)
def kind(request) -> str:
    return request.param


@pytest.fixture
def url(kind: str):
    with database(kind=kind) as found:
        asked(found, "DROP TABLE IF EXISTS orders")
        asked(found, "CREATE TABLE orders (id INT PRIMARY KEY) ENGINE = InnoDB")
        yield found
        asked(found, "DROP TABLE orders")


@pytest.fixture
def store(url: str):
    with closing(open_mariadb(url, options=SqlStoreOptions(queue_max_jobs=20))) as found:
        yield found


def driver(url: str, **options):
    connection = connect(url)
    connection.autocommit(options.get("autocommit", False))
    return connection


class Django:
    """As `django.db.connection` is, within atomic()."""

    def __init__(self, raw):
        self._raw, self.connection = raw, None

    def ensure_connection(self):
        self.connection = self._raw


class ByDriver:
    def __init__(self, url):
        self.given = self.raw = driver(url)
        self.commit, self.rollback, self.close = self.raw.commit, self.raw.rollback, self.raw.close

    def order(self):
        with self.raw.cursor() as cursor:
            cursor.execute("INSERT INTO orders VALUES (1)")


class ByDjango(ByDriver):
    def __init__(self, url):
        super().__init__(url)
        self.given = Django(self.raw)


class ByConnection:
    def __init__(self, url):
        self.engine = create_engine(url.replace("://", "+pymysql://"))
        self.given = self.made()
        self.commit, self.rollback = self.given.commit, self.given.rollback

    def made(self):
        return self.engine.connect()

    def order(self):
        self.given.execute(text("INSERT INTO orders VALUES (1)"))

    def close(self):
        self.given.close()
        self.engine.dispose()


class BySession(ByConnection):
    def made(self):
        return Session(self.engine)


@pytest.mark.parametrize("ends", ["rollback", "commit"])
@pytest.mark.parametrize("way", [ByDriver, ByDjango, ByConnection, BySession])
def test_jobs_go_with_the_callers_own_rows(url, store, way, ends):
    caller = way(url)
    caller.order()
    receipt = store.push([job("a"), job("b", unique="k"), job("\U0001f680'\\", delay_s=60.0)], connection=caller.given)
    assert (receipt.new, receipt.notified) == (3, False)
    assert store.job("a") is None, "not committed yet"
    getattr(caller, ends)()
    caller.close()
    there = ends == "commit"
    assert asked(url, "SELECT count(*) FROM orders") == [(int(there),)]
    assert [store.job(name) is not None for name in ("a", "b", "\U0001f680'\\")] == [there] * 3
    assert (store.counts(["q"])[0].ready, store.counts(["q"])[0].delayed) == ((2, 1) if there else (0, 0))


@pytest.mark.parametrize("ends", ["rollback", "commit"])
def test_a_claim_goes_with_the_callers_own_rows_and_is_won_once(url, store, ends):
    puts = [Put("step", name, data=b"x") for name in ("claimed", "beside")]
    with closing(ByDriver(url)) as caller, closing(ByDriver(url)) as late:
        late.raw.cursor().execute("SELECT * FROM callboard_notes")  # its snapshot, at REPEATABLE READ
        store.push([job("a")], connection=caller.given)
        assert store.state_within("a", caller.given) is JobState.READY
        assert store.claim_within(puts, caller.given, topic="flows")
        assert not store.claim_within(puts, caller.given, topic="flows")
        getattr(caller, ends)()
        assert asked(url, "SELECT count(*) FROM callboard_notes") == [(2 if ends == "commit" else 0,)]
        assert store.claim_within(puts, late.given, topic="flows") is (ends == "rollback")


def test_a_refused_push_leaves_the_transaction_as_it_was(url, store):
    caller = ByDriver(url)
    caller.order()
    store.push([job("a")], connection=caller.given)
    with pytest.raises(QueueFull):
        store.push([job(f"more-{number}") for number in range(30)], connection=caller.given)
    store.push([job("b")], connection=caller.given)
    caller.commit()
    caller.close()
    assert asked(url, "SELECT count(*) FROM orders") == [(1,)]
    assert {one.id for one in store.jobs(JobState.READY, "q", 100)} == {"a", "b"}
    assert store.counts(["q"])[0].ready == 2


def test_ids_and_keys_are_as_in_any_push_also_those_of_after_the_snapshot(url, store):
    caller = ByDriver(url)
    with caller.raw.cursor() as cursor:
        cursor.execute("SELECT * FROM callboard_packs")  # its snapshot, at REPEATABLE READ
    store.push([job("a", unique="k")])
    receipt = store.push([job("a"), job("b", unique="k"), job("c")], connection=caller.given)
    assert (receipt.ids, receipt.new) == (("a", "a", "c"), 1)
    caller.commit()
    caller.close()
    assert store.counts(["q"])[0].ready == 2


def test_an_id_that_was_purged_and_the_key_of_an_expired_job_are_free(url, store):
    store.push([job("a", unique="k", expires_s=0.001), job("b", "purged")])
    expires_ms = store.job("a").expires_ms
    caller = ByDriver(url)
    with caller.raw.cursor() as cursor:
        cursor.execute("SELECT * FROM callboard_packs")  # its snapshot, at REPEATABLE READ
    store.purge("purged")
    eventually(lambda: store.store_now_ms() >= expires_ms, 20.0, "it has expired")
    receipt = store.push([job("c", unique="k"), job("b")], connection=caller.given)
    assert (receipt.ids, receipt.new) == (("c", "b"), 2)
    caller.commit()
    caller.close()
    assert store.job("b").state is JobState.READY


def test_a_purged_id_that_the_caller_still_sees_keeps_nobody_waiting(url, store):
    """To delete what its snapshot shows would lock the gaps into which others' jobs end."""
    epoch, session = store.begin_term(claim()), node_of(store)
    store.push([job("runs"), job("a", "purged")])
    store.purge("purged")
    caller = ByDriver(url)
    with caller.raw.cursor() as cursor:
        cursor.execute("SELECT * FROM callboard_packs")  # its snapshot, at REPEATABLE READ
    with closing(caller):
        assert store.push([job("a")], connection=caller.given).new == 1
        store.assign(epoch, plan(session, 1))
        assert finish_all(store, session, store.take(session, ["q"])).applied == 1
        caller.commit()
    assert store.job("a").state is JobState.READY


def test_a_reused_id_holds_up_pushes_of_adjacent_ids_until_the_commit(url, store):
    """InnoDB's check for duplicates locks the gaps beside a deleted row that it has not purged yet."""
    with ThreadPoolExecutor(1) as threads, closing(ByDriver(url)) as caller:
        with caller.raw.cursor() as cursor:
            cursor.execute("SELECT * FROM callboard_packs")  # its snapshot keeps InnoDB from purging
        store.push([job("order-1"), job("order-3", "purged"), job("order-5")])
        store.purge("purged")
        store.push([job("order-3")], connection=caller.given)
        adjacent = threads.submit(store.push, [job("order-2")])
        assert store.push([job("order-6")]).new == 1
        with pytest.raises(TimeoutError):
            adjacent.result(0.3)
        caller.commit()
        assert adjacent.result(20.0).new == 1
    assert store.counts(["q"])[0].ready == 5


def is_waiting(url) -> bool:
    others = "SELECT info FROM information_schema.processlist WHERE db = database() AND id <> connection_id()"
    return any((info or "").endswith("FOR UPDATE") for (info,) in asked(url, others))


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
@pytest.mark.parametrize("ends", ["commit", "rollback"])
def test_an_id_in_two_transactions_holds_up_no_other_push(url, store, level, ends):
    store.push([job("order-0")])
    with ThreadPoolExecutor(2) as threads, closing(ByDriver(url)) as first, closing(ByDriver(url)) as second:
        with second.raw.cursor() as cursor:
            cursor.execute(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
        store.push([job("order-5")], connection=first.given)
        repeat = threads.submit(store.push, [job("order-5"), job("order-8")], connection=second.given)
        eventually(lambda: is_waiting(url), 20.0, "the repeat waits")
        assert store.push([job("order-1")]).new == 1
        getattr(first, ends)()
        assert repeat.result(20.0).new == (1 if ends == "commit" else 2)
        assert store.push([job("order-2"), job("order-6")]).new == 2
        assert store.push([job(f"other-{n}") for n in range(9)], connection=first.given).new == 9
        second.commit()
    assert store.counts(["q"])[0].ready == 6


def test_a_key_in_two_transactions_does_not_keep_its_holder_from_ending(url, store):
    with ThreadPoolExecutor(1) as threads, closing(ByDriver(url)) as first, closing(ByDriver(url)) as second:
        store.push([job("a", unique="k")], connection=first.given)
        duplicate = threads.submit(store.push, [job("b", unique="k")], connection=second.given)
        eventually(lambda: is_waiting(url), 20.0, "the duplicate waits")
        first.commit()
        assert duplicate.result(20.0).ids == ("a",)
        store.cancel("a")
        assert store.job("a").state is JobState.CANCELLED


def test_a_reservation_may_be_newer_than_the_callers_snapshot(url, store):
    with closing(ByDriver(url)) as caller:
        with caller.raw.cursor() as cursor:
            if cursor.execute("SHOW VARIABLES LIKE 'innodb_snapshot_isolation'"):
                cursor.execute("SET innodb_snapshot_isolation = ON")
            cursor.execute("SELECT * FROM orders")
        assert store.push([job("order-1", unique="k")], connection=caller.given).new == 1


def test_a_recycled_test_database_has_no_deleted_ids_that_hold_up_pushes(kind, url):
    with closing(ByDriver(url)) as neighbour:
        with neighbour.raw.cursor() as cursor:
            cursor.execute("SELECT * FROM callboard_packs")  # another test's snapshot keeps InnoDB from purging
        with database(kind=kind) as first, closing(open_mariadb(first)) as store:
            store.push([job("z"), job("b")])
        with database(kind=kind) as again, closing(open_mariadb(again)) as store, closing(ByDriver(again)) as caller:
            assert again == first
            store.push([job("b")], connection=caller.given)
            assert store.push([job("a")]).new == 1


def test_a_key_is_kept_from_others_until_the_end(url, store):
    caller = ByDriver(url)
    store.push([job("a", unique="k")], connection=caller.given)
    caller.rollback()
    caller.close()
    assert store.push([job("b", unique="k")]).ids == ("b",)


@pytest.mark.ci
def test_rows_of_the_callers_own_kind_do_no_harm(url, store):
    connection = pymysql.connect(**{**connection_options(url), "cursorclass": pymysql.cursors.SSDictCursor})
    store.push([job("a")], connection=connection)
    connection.commit()
    connection.close()
    assert store.job("a") is not None


def connection_options(url: str):
    from callboard.backends.store.sql.mariadb.address import parse_address  # noqa: PLC0415 - one helper's

    return parse_address(url).arguments()


def test_counters_stay_right_and_are_folded(url, store):
    for number in range(3):
        caller = ByDriver(url)
        store.push([job(f"a{number}")], connection=caller.given)
        caller.commit()
        caller.close()
    slow = ByDriver(url)
    store.push([job("slow")], connection=slow.given)
    epoch, session = store.begin_term(claim()), node_of(store)
    store.prune(epoch, 100)
    slow.commit()
    slow.close()
    assert asked(url, "SELECT count(*) FROM callboard_counts WHERE shard < 0") == [(1,)]
    assert store.counts(["q"])[0].ready == 4
    store.prune(epoch, 100)
    assert asked(url, "SELECT count(*) FROM callboard_counts WHERE shard < 0") == [(0,)]
    assert store.counts(["q"])[0].ready == 4
    assert store.assign(epoch, plan(session, 9)).assigned == {session: 4}


def test_a_connection_in_no_transaction_is_refused(url, store):
    connection = driver(url, autocommit=True)
    with pytest.raises(InvalidArgument, match="begin one first"):
        store.push([job("a")], connection=connection)
    connection.begin()
    store.push([job("a")], connection=connection)
    connection.commit()
    connection.close()
    assert store.job("a") is not None


def test_connection_to_another_database_is_refused(store):
    for other in (object(), "x", sqlite3.connect(":memory:")):
        with pytest.raises(InvalidArgument, match="not a connection"):
            store.push([job("a")], connection=other)
    with database() as elsewhere:
        asked(elsewhere, "UPDATE callboard_store SET store_id = 'another'")
        connection = driver(elsewhere)
        with pytest.raises(InvalidArgument, match="another database"):
            store.push([job("a")], connection=connection)
        connection.close()
    assert store.job("a") is None
