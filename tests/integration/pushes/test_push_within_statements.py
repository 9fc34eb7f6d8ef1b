"""The cost of a push in a caller's transaction; PostgreSQL's fast path writes the same as the general one."""

from __future__ import annotations

import os
import select
import socket
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext

import mariadbkit
import psycopg
import pytest
from kit import eventually
from servers import shared

from callboard.backends.clock import SystemClock
from callboard.backends.store.sql import SqlStoreOptions, open_mariadb, open_postgresql, open_sqlite
from callboard.backends.store.sql.mariadb import reservations
from callboard.backends.store.sql.mariadb.caller_transaction import CallerConnection
from callboard.backends.store.sql.postgresql.connection import Pipeline, PostgresqlConnection
from callboard.core.errors import InvalidArgument, PushOutcomeUnknown, QueueFull, SchemaTooNew, StoreUnavailable
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.records import JobState, NewJob, Plan, QueueLimits, TermClaim, UniqueUntil
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.pushes.job_template import new_job_id

WAIT_S = 20.0
BOUND = 6
NOW_MS = 1_800_000_000_000
KEYED = pack_key_spec(KeySpec("q", keys=("k",)))


def job(job_id, **options):
    return NewJob(job_id, "app.work", "q", b"\x80", **options)


@pytest.fixture
def url():
    with shared.database("postgresql", lambda url: open_postgresql(url).close()) as found:
        yield found


@pytest.fixture
def store(url):
    with closing(open_postgresql(url, options=SqlStoreOptions(queue_max_jobs=BOUND))) as found:
        found.push([job("first")])  # its queue is known
        yield found


@pytest.fixture
def caller(url, store):
    """In a transaction that has written something of its own, which must still be there in the end."""
    del store
    with psycopg.connect(url) as connection:
        connection.execute("CREATE TEMPORARY TABLE mine AS SELECT 1")
        yield connection
        assert connection.execute("SELECT count(*) FROM mine").fetchone() == (1,)


@pytest.fixture
def sent(monkeypatch):
    """The first words of the statements that go through psycopg's cursors or our pipeline."""
    found, execute = [], psycopg.Cursor.execute

    def record(self, query, *more, **named):
        found.append(query.split()[0])
        return execute(self, query, *more, **named)

    monkeypatch.setattr(psycopg.Cursor, "execute", record)
    encode = Pipeline.encode
    monkeypatch.setattr(
        Pipeline,
        "encode",
        lambda self, calls: found.extend(text.split()[0] for text, _ in calls) or encode(self, calls),
    )
    return found


def written(caller, job_id):
    """Return a job's rows and feed entries, with times counted from its push."""
    return caller.execute(
        "SELECT nullif(due_ms, 0) - pushed_ms, place - pushed_ms, expires_ms - pushed_ms, line, first, till, "
        "to_jsonb(p) - '{id,pack,due_ms,pushed_ms,expires_ms}'::text[], ARRAY(SELECT DISTINCT n.id || n.state "
        "FROM callboard_news n WHERE n.data = convert_to('1 ' || place || ' ' || line, 'UTF8')) "
        "FROM callboard_packs p JOIN callboard_waits USING (pack) WHERE id = %s",
        [job_id],
    ).fetchall()


@pytest.mark.ci
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"priority": 3},
        {"delay_s": 60.0},
        {"max_attempts": 7},
        {"gate": KEYED},
        {"gate": KEYED, "delay_s": 60.0},
        {"gate": pack_key_spec(KeySpec("q", tenant=Tenant("\u00e4 b")))},
    ],
    ids="-".join,
)
def test_postgresql_takes_one_statement_and_writes_the_same(store, caller, sent, options):
    assert store.push([job("within", **options)], connection=caller).new == 1
    assert sent == ["SAVEPOINT", "WITH", "RELEASE"]
    store._undispatched.add("q")  # as after any push that found no waiting leader
    assert store.push([job("own", **options)]).new == 1
    assert sent[3:6] == ["BEGIN", "WITH", "COMMIT"]
    store.push([job("long", **options), job("first")], connection=caller)
    caller.commit()
    assert written(caller, "within") == written(caller, "own") == written(caller, "long") != []
    (counts,) = store.counts(["q"])
    assert (counts.ready, counts.delayed) == ((1, 3) if {"delay_s", "gate"} & set(options) else (4, 0))


def entries(caller, job_id):
    """Return a job's unique key and its entry of expiry, with times counted from its push."""
    return caller.execute(
        "SELECT k.unique_key = p.unique_key, k.until_ms - pushed_ms, n.line, n.place - pushed_ms, n.data "
        "FROM callboard_packs p LEFT JOIN callboard_keys k ON k.id = p.id "
        "LEFT JOIN callboard_notes n ON n.kind = 'expires' AND n.id = (p.pack * 4096)::text WHERE p.id = %s",
        [job_id],
    ).fetchall()


@pytest.mark.ci
@pytest.mark.parametrize(
    "options",
    [
        {"expires_s": 5.0},
        {"expires_s": 5.0, "gate": KEYED},
        {"eta_ms": NOW_MS + 70_000, "delay_s": 60.0},
        {"eta_ms": NOW_MS + 70_000, "delay_s": 60.0, "gate": KEYED},
        {"eta_ms": NOW_MS - 70_000, "priority": 3},
        {"unique": "key"},
        {"unique": "key", "unique_until": UniqueUntil.PERIOD, "unique_period_s": 90.0, "expires_s": 5.0},
    ],
    ids="-".join,
)
def test_postgresql_takes_one_statement_with_expiry_eta_or_unique_key(url, caller, sent, options):
    caller.execute("SAVEPOINT before")
    with closing(open_postgresql(url, time_ms=lambda _: NOW_MS)) as store:
        store.push([job("a", **options), job("first")], connection=caller)  # by the general path
    expected = written(caller, "a"), entries(caller, "a")
    caller.execute("ROLLBACK TO before")
    with closing(open_postgresql(url, time_ms=lambda _: NOW_MS)) as store:
        sent.clear()
        assert store.push([job("a", **options)], connection=caller).new == 1
        assert sent[:3] == ["SAVEPOINT", "WITH", "RELEASE"]
    assert (written(caller, "a"), entries(caller, "a")) == expected
    assert expected[0] != []


def prepared(caller):
    return caller.execute("SELECT count(*) FROM pg_prepared_statements WHERE statement ~ 'callboard_[p]'").fetchone()[0]


@pytest.mark.ci
@pytest.mark.parametrize(("threshold", "is_pooled", "statements"), [(1, False, 1), (None, False, 0), (1, True, 0)])
def test_postgresql_prepares_its_statement_as_the_caller_does(
    store, caller, monkeypatch, threshold, is_pooled, statements
):
    monkeypatch.setattr(type(store), "is_behind_pooler", is_pooled)
    caller.prepare_threshold = threshold
    assert [store.push([job(name)], connection=caller).new for name in "abc"] == [1, 1, 1]
    assert prepared(caller) == statements


@pytest.mark.ci
@pytest.mark.parametrize("threshold", [0, 1, 2])
def test_postgresql_goes_on_after_a_failure_while_its_statement_is_prepared(store, caller, threshold):
    caller.prepare_threshold = threshold
    for name in "abc":  # each taken id with a free key is a unique violation
        assert store.push([job(name, unique=name)], connection=caller).new == 1
        assert store.push([job("first", unique="free")], connection=caller).new == 0
        assert store.push([job("first", unique="free")], connection=caller).new == 0


@pytest.mark.ci
def test_postgresql_takes_many_keys_by_one_statement(url, caller, sent):
    with closing(open_postgresql(url)) as store:
        store.push([job("holder", unique="k0")])
        store.push([job("mine", unique="k1")], connection=caller)
        sent.clear()
        receipt = store.push([job(f"j{n}", unique=f"k{n}") for n in range(600)], connection=caller)
        assert (receipt.ids[:3], receipt.new) == (("holder", "mine", "j2"), 598)
        assert len(sent) <= 600 * 0.06, sent


def test_postgresql_takes_no_unique_key_for_a_taken_id(store, caller):
    assert store.push([job("first", unique="key")], connection=caller)[:2] == (("first",), 0)
    assert store.push([job("a", unique="key")], connection=caller)[:2] == (("a",), 1)
    assert store.push([job("b", unique="key")], connection=caller)[:2] == (("a",), 0)


def test_postgresql_notifies_a_leader_that_begins_to_wait_within_the_statement(url, store):
    store.purge("q")
    epoch = store.begin_term(TermClaim("cluster", "store", 1, "boot"))
    with ThreadPoolExecutor(1) as thread, psycopg.connect(url) as other:
        store.push([job("a")], connection=other)  # the second push of this id waits for it
        push = thread.submit(store.push, [job("a")])
        blocked = "SELECT 1 FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"
        eventually(lambda: other.execute(blocked).fetchone(), WAIT_S, "the push waits")
        assert store.assign(epoch, Plan()).idle
        other.rollback()
        assert push.result(WAIT_S).notified


@pytest.mark.parametrize("then", ["answers", "is away"])
def test_postgresql_pushes_once_more_where_the_answer_is_lost(url, store, monkeypatch, then):
    commit = PostgresqlConnection.commit

    def unanswered(connection):
        monkeypatch.undo()
        connection.meanwhile = lambda: lose(connection)
        commit(connection)

    def lose(connection):
        eventually(lambda: store.job_states(["a"]), WAIT_S, "the job is written")
        with socket.socket(fileno=os.dup(connection.raw.pgconn.socket)) as wire:
            wire.shutdown(socket.SHUT_WR)
            while select.select([wire], [], [], WAIT_S) and wire.recv(65_536):
                pass
        if then == "is away":
            pusher._database.pool.close()

    with closing(open_postgresql(url)) as pusher:
        pusher._undispatched.add("q")  # so its first commit is the one that writes
        monkeypatch.setattr(PostgresqlConnection, "commit", unanswered)
        with pytest.raises(PushOutcomeUnknown) if then == "is away" else nullcontext():
            assert pusher.push([job("a")]).ids == ("a",)
    assert sorted(one.id for one in store.jobs(JobState.READY, "q", 9)) == ["a", "first"]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("topic", "options"), [("leader", {}), (DUE_TOPIC, {"delay_s": 5.0}), ("flows", {"gate": KEYED})]
)
def test_postgresql_notifies_at_commit(url, store, caller, topic, options):
    notified, after = threading.Event(), threading.Event()
    store.listen(topic, notified.set)
    store.listen("after", after.set)
    with closing(open_postgresql(url)) as other:
        other.notify("after")
        assert after.wait(WAIT_S)
    notified.clear()
    store.push([job("a", **options)], connection=caller)
    caller.commit()
    assert notified.wait(WAIT_S)


def test_postgresql_has_an_id_once_and_a_purged_one_again(store, caller):
    assert [store.push([job(one)], connection=caller).new for one in ("first", "a", "a")] == [0, 1, 0]
    caller.commit()
    store.purge("q")
    caller.execute("SELECT 1")
    assert store.push([job("a")], connection=caller).new == 1
    caller.commit()
    assert [one.id for one in store.jobs(JobState.READY, "q", 9)] == ["a"]


def test_postgresql_keeps_the_bound(store, caller):
    for number in range(BOUND - 1):
        store.push([job(f"j{number}")], connection=caller)
    with pytest.raises(QueueFull):
        store.push([job("more")], connection=caller)


def test_postgresql_keeps_the_queues_depth(store, caller):
    store.set_limits("q", QueueLimits(max_depth=1))
    with pytest.raises(QueueFull, match="callboard limit"):
        store.push([job("a")], connection=caller)


def test_postgresql_goes_by_the_queues_own_aging(store, caller):
    caller.execute("UPDATE callboard_queues SET aging_ms = 7")
    caller.commit()
    caller.execute("SELECT 1")
    store.push([job("a", priority=2)], connection=caller)
    assert caller.execute(
        "SELECT place - pushed_ms FROM callboard_packs JOIN callboard_waits USING (pack) WHERE id = 'a'"
    ).fetchone() == (-14,)


def test_postgresql_goes_on_after_a_push_that_failed(url, store, caller):
    caller.execute("SET LOCAL lock_timeout = '20ms'")
    with psycopg.connect(url) as other:
        other.execute("SELECT 1")
        store.push([job("a")], connection=other)
        with pytest.raises(StoreUnavailable, match="locked for too long"):
            store.push([job("a")], connection=caller)
    assert store.push([job("b")], connection=caller).new == 1


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ("UPDATE callboard_store SET schema_version = 999", SchemaTooNew),
        ("UPDATE callboard_store SET store_id = 'another'", InvalidArgument),
    ],
)
def test_postgresql_writes_to_its_own_store_alone(store, caller, change, error):
    caller.execute("SAVEPOINT before")
    caller.execute(change)
    with pytest.raises(error):
        store.push([job("a")], connection=caller)
    caller.execute("ROLLBACK TO before")


def test_sqlite_takes_nine(tmp_path):
    path, seen = str(tmp_path / "jobs.db"), []
    with closing(open_sqlite(path, clock=SystemClock())) as store, closing(sqlite3.connect(path)) as caller:
        store.push([job("a")], connection=caller)
        caller.set_trace_callback(seen.append)
        store.push([job("b")], connection=caller)
    assert len([text for text in seen if "delayed + ready" not in text]) == 9, seen  # the bound is counted by time


@pytest.mark.parametrize(("own_id", "statements"), [(None, 5), ("a", 8)], ids=["generated", "chosen"])
def test_mariadb_takes_five_and_three_more_to_reserve_a_chosen_id(monkeypatch, own_id, statements):
    seen, send = [], CallerConnection.send
    with mariadbkit.database() as url, closing(open_mariadb(url)) as store, closing(mariadbkit.connect(url)) as caller:
        caller.autocommit(value=False)
        monkeypatch.setattr(CallerConnection, "send", lambda self, text: seen.append(text) or send(self, text))
        monkeypatch.setattr(reservations, "is_fresh", lambda *_: own_id is None)  # however slow this machine is
        store.push([job(own_id or new_job_id())], connection=caller)
    assert len([text for text in seen if "`delayed` + ready" not in text]) == statements, seen
