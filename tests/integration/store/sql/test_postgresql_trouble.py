"""Bad luck with PostgreSQL: cut connections, restarts, silence, locks, a process that stands still in a transaction."""

from __future__ import annotations

import os
import threading
from contextlib import closing, suppress

import psycopg
import pytest
import servers
from awake import awake_at_most
from kit import eventually
from postgresqlkit import QUICK, WAIT_S, cut, edit, opened, prepare
from psycopg.conninfo import make_conninfo
from servers import shared
from sqlitekit import job, lead, node, outcome, run

from callboard.backends.cluster.server.postgresql import PostgresqlCluster
from callboard.backends.store import pool
from callboard.backends.store.sql import SqlStoreOptions, open_postgresql
from callboard.backends.store.sql.dialect import Fence
from callboard.backends.store.sql.postgresql.connection import Pipeline
from callboard.backends.store.sql.postgresql.errors import translate
from callboard.core.errors import (
    InvalidArgument,
    PushOutcomeUnknown,
    QueueError,
    SchemaTooNew,
    StaleEpoch,
    StoreError,
    StoreReset,
    StoreUnavailable,
    UnknownOption,
)
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import Assignment, JobState, Plan, TermClaim


@pytest.fixture
def url():
    with shared.database("postgresql", prepare) as url:
        yield url


@pytest.fixture
def store(url):
    store = opened(url)
    yield store
    store.close()


@pytest.fixture(scope="module")
def own():
    with servers.postgresql(durable=True) as server:
        yield server


def answers(store) -> bool:
    try:
        store.store_now_ms()
    except StoreUnavailable:
        return False
    return True


# Connections that are cut ---------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_an_idle_connection_that_was_cut_is_replaced(url, store):
    for number in range(3):
        assert store.push([job(f"a{number}")]).new == 1
        cut(url)
    assert len(store.jobs(JobState.READY, None, 10)) == 3


def test_idle_connection_gets_a_fresh_timeout(store):
    with store._database.plain() as raw:
        raw.deadline_s = 0.0  # as after a long rest
    with store._database.plain() as raw:
        raw.execute("SELECT pg_sleep(0.1)")


def test_a_connection_that_is_cut_in_a_transaction_leaves_nothing(url, store):
    def operation():
        with store._write_tx() as tx:
            tx.run("operator.last_batch").fetchone()
            cut(url)
            tx.run("operator.last_batch")

    with pytest.raises(StoreUnavailable, match=r"ended this connection|reached"):
        operation()
    assert store.push([job("a")]).new == 1


# A server that goes away ----------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_restart_is_survived_and_nothing_acknowledged_is_lost(own):
    store = opened(own.url, QUICK)
    notified = threading.Semaphore(0)
    store.listen("leader", notified.release)
    known = set()
    for stop in (own.stop, own.kill):
        for _ in range(5):
            known.add(f"job-{len(known)}")
            store.push([job(f"job-{len(known) - 1}")])
        stop()
        with awake_at_most(5.0), pytest.raises(StoreUnavailable, match=r"reached|shutting down|starting up|ended this"):
            store.push([job("never")])
        own.start()
        eventually(lambda: answers(store), WAIT_S, "the store answers")
        assert {one.id for one in store.jobs(JobState.READY, None, 100)} - {"never"} == known
        assert notified.acquire(timeout=WAIT_S), "who listens is rung: something may have been missed"
    other = opened(own.url)
    while notified.acquire(blocking=False):
        pass
    other.notify("leader")
    assert notified.acquire(timeout=WAIT_S)
    other.close()
    store.close()


@pytest.mark.ci
def test_a_server_that_keeps_silent_is_given_up_within_the_timeout(own):
    store = opened(own.url, QUICK)
    own.pause()
    try:
        with awake_at_most(8.0), pytest.raises(StoreUnavailable, match=r"no answer|timeout|reached"):
            store.push([job("silent")])
    finally:
        own.resume()
    eventually(lambda: answers(store), WAIT_S, "the store answers")
    store.close()


def test_silence_at_the_commit_is_an_unknown_outcome(own):
    store = opened(own.url, QUICK)
    operation = store._write_tx

    def silent_at_the_end(*opening, **options):
        context = operation(*opening, **options)

        class Silent:
            def __enter__(self):
                return context.__enter__()

            def __exit__(self, *error):
                own.pause()
                return context.__exit__(*error)

        return Silent()

    store._write_tx = silent_at_the_end
    try:
        with pytest.raises(PushOutcomeUnknown) as caught:
            store.push([job("unknown-1"), job("unknown-2")])
    finally:
        own.resume()
    assert caught.value.job_ids == ("unknown-1", "unknown-2")
    del store._write_tx
    eventually(lambda: answers(store), WAIT_S, "the store answers")
    assert store.push([job("unknown-1"), job("unknown-2")]).ids == ("unknown-1", "unknown-2")
    assert sum(one.id.startswith("unknown") for one in store.jobs(JobState.READY, None, 1_000)) == 2
    store.close()


# A server that takes no writes --------------------------------------------------------------------------------------


def test_a_session_that_is_read_only_is_not_kept(own):
    """One that began before the server was the primary stays as it is; a new one writes."""
    store = opened(own.url)
    try:
        edit(own.url, "ALTER ROLE callboard SET default_transaction_read_only = on")
        cut(own.url)
        with pytest.raises(StoreUnavailable, match="read-only"):
            store.push([job("refused")])
        edit(
            f"{own.url}?options=-cdefault_transaction_read_only%3Doff",
            "ALTER ROLE callboard RESET default_transaction_read_only",
        )
        with suppress(StoreUnavailable):  # by a connection that was made meanwhile
            store.push([job("perhaps")])
        assert store.push([job("after")]).new == 1
    finally:
        edit(
            f"{own.url}?options=-cdefault_transaction_read_only%3Doff",
            "ALTER ROLE callboard RESET default_transaction_read_only",
        )
        store.close()


@pytest.mark.slow
def test_of_several_servers_the_one_that_takes_writes_is_used(own):
    with servers.postgresql(settings={"default_transaction_read_only": "on"}) as standby:
        passwords = own.write("pass", "".join(f"*:{one.port}:*:*:{one.password}\n" for one in (standby, own)))
        both = f"postgresql://callboard@127.0.0.1:{standby.port},127.0.0.1:{own.port}/callboard?passfile={passwords}"
        with closing(opened(both)) as store:
            assert store.push([job("to-the-primary")]).new == 1
        with closing(opened(own.url)) as store:
            assert store.job("to-the-primary").state is JobState.READY


# Locks ----------------------------------------------------------------------------------------------------------------


def test_a_lock_that_is_held_for_long_is_given_up(url):
    store = opened(url, QUICK)
    with psycopg.connect(url) as other:
        other.execute("SELECT 1 FROM callboard_store FOR UPDATE")
        with awake_at_most(5.0), pytest.raises(StoreUnavailable, match=r"locked|too long"):
            lead(store)
    assert lead(store).number == 1
    store.close()


@pytest.mark.ci
def test_a_process_that_stands_still_in_a_transaction_keeps_nobody_from_leading(url, store):
    lead(store)
    other = opened(url)
    entered, go_on, failed = threading.Event(), threading.Event(), []

    def stand_still():
        try:
            with store._database.write(fence=Fence.SHARE):
                entered.set()
                go_on.wait(WAIT_S)
        except StoreUnavailable as error:
            failed.append(error)

    thread = threading.Thread(target=stand_still)
    thread.start()
    assert entered.wait(WAIT_S)
    assert other.begin_term(TermClaim("c1", "store", 2, "boot-2")).number > 1
    go_on.set()
    thread.join(WAIT_S)
    assert failed, "its transaction was ended"
    other.close()


@pytest.mark.ci
@pytest.mark.parametrize("place", ["as it begins", "as it commits"])
def test_client_stalled_between_pipelined_statements_blocks_nobody(url, monkeypatch, place):
    """No timeout of the server's counts there: it waits for the rest of what it was promised."""
    store, other = opened(url, QUICK), opened(url)
    epoch, session = lead(store), node(store)
    store.push([job("a")])
    entered, go_on, failed = threading.Event(), threading.Event(), []
    enqueue = Pipeline._enqueue

    def stand_still(self, request, commands):
        enqueue(self, request, commands)
        if len(commands) >= 3 if place == "as it begins" else request.signature[0] == "COMMIT":
            entered.set()
            go_on.wait(WAIT_S)

    def assign():
        try:
            store.assign(epoch, Plan((Assignment(session, "q", "q", 1),)))
        except (StaleEpoch, StoreUnavailable) as error:
            failed.append(error)

    monkeypatch.setattr(Pipeline, "_enqueue", stand_still)
    thread = threading.Thread(target=assign)
    thread.start()
    assert entered.wait(WAIT_S)
    monkeypatch.undo()
    assert other.begin_term(TermClaim("c1", "store", 2, "boot-2")).number > 1
    go_on.set()
    thread.join(WAIT_S)
    assert failed, "what it had begun came to nothing"
    assert other.job("a").state is JobState.READY
    store.close()
    other.close()


def test_server_probes_whether_its_clients_are_reachable(url):
    """A cut network amid a request that takes several packets: there nothing else ends what it has locked."""
    store = opened(url)
    names = ("tcp_keepalives_idle", "tcp_keepalives_interval", "tcp_keepalives_count")
    with store._database.read() as (connection, _):
        row = connection.run("SELECT " + ", ".join(f"current_setting('{name}')::int" for name in names)).fetchone()
    assert row[0] + row[1] * row[2] <= 6
    store.close()


def test_more_transactions_than_connections_wait_their_turn(url):
    store = opened(url, SqlStoreOptions(busy_s=0.5))
    entered, leave = threading.Semaphore(0), threading.Event()

    def hold():
        with store._database.read():
            entered.release()
            leave.wait(WAIT_S)

    threads = [threading.Thread(target=hold) for _ in range(pool.CONNECTIONS_MAX)]
    for thread in threads:
        thread.start()
    for _ in threads:
        assert entered.acquire(timeout=WAIT_S)
    with pytest.raises(StoreUnavailable, match="transactions have taken"):
        store.counts()
    leave.set()
    for thread in threads:
        thread.join(WAIT_S)
    assert store.counts() == ()
    store.close()


def test_a_server_without_a_free_connection_says_so_and_what_to_do(own):
    with psycopg.connect(own.url, autocommit=True) as connection:
        connection.execute("CREATE ROLE full_up LOGIN PASSWORD 'x' CONNECTION LIMIT 0")
    url = make_conninfo(own.url, user="full_up", password="x")  # noqa: S106 - of a role that can't log in
    for connect in (open_postgresql, PostgresqlCluster):
        with pytest.raises(QueueError, match="no connection left; raise max_connections") as caught:
            connect(url)
        assert "it can not be reached" not in str(caught.value)


@pytest.mark.parametrize(
    "message",
    [
        "FATAL:  sorry, too many clients already",
        "FATAL:  remaining connection slots are reserved for roles with the SUPERUSER attribute",
    ],
)
def test_as_a_server_says_it_that_is_full(message):
    assert "raise max_connections" in str(translate(psycopg.OperationalError(f"connection failed: {message}"), "shop"))


# What slows it down ---------------------------------------------------------------------------------------------------


def test_dead_rows_that_pile_up_are_warned_of(url, store, monkeypatch):
    monkeypatch.setattr("callboard.backends.store.sql.postgresql.store.DEAD_MAX", 10)
    edit(url, "ALTER TABLE callboard_waits SET (autovacuum_enabled = off)")
    store.push([job(f"a{part}") for part in range(20)])
    edit(url, *["UPDATE callboard_waits SET place = place + 1"] * 3)

    def warned():
        return any("dead rows beside" in one.text for one in read_health(store).warnings())

    eventually(warned, WAIT_S, "the server's statistics tell of dead rows")


# What is not as it was ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "statement",
    ["DELETE FROM callboard_store", "DROP TABLE callboard_packs", "UPDATE callboard_store SET store_id = 'another'"],
)
def test_an_emptied_or_other_store_is_noticed(url, store, statement):
    lead(store)
    edit(url, statement)
    with pytest.raises(StoreReset, match=r"emptied|tables are gone|another"):
        store.push([job("a")])


def test_a_newer_schema_is_refused(url, store):
    edit(url, "UPDATE callboard_store SET schema_version = 999")
    with pytest.raises(SchemaTooNew, match="upgrade"):
        store.push([job("a")])
    edit(url, "UPDATE callboard_schema SET version_num = '0999'")
    with pytest.raises(SchemaTooNew, match="upgrade"):
        opened(url)


def test_two_who_open_an_empty_database_at_once_both_get_it(url):
    edit(url, "DROP SCHEMA public CASCADE", "CREATE SCHEMA public")
    barrier, found = threading.Barrier(3), []

    def open_one():
        barrier.wait()
        found.append(opened(url))

    threads = [threading.Thread(target=open_one) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(WAIT_S)
    assert len({store._store_id for store in found}) == 1
    assert len(found) == 3
    for store in found:
        store.close()


def test_unstorable_text_is_a_caller_error(store):
    for bad in ("a\0b", "a\ud800b"):
        with pytest.raises(InvalidArgument):
            store.push([job("x", bad)])
    assert store.push([job("x")]).new == 1


# Addresses and forks --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://someone:c4nary@127.0.0.1:1/nowhere",
        "postgresql://someone:c4nary@[::bad/x?y",
        "postgresql://someone:c4nary@127.0.0.1:1/x?c4nary=1",
        "postgresql:c4nary",
    ],
)
def test_bad_address_is_reported_without_its_password(url):
    with pytest.raises((StoreUnavailable, InvalidArgument, StoreError, UnknownOption)) as caught:
        opened(url, QUICK)
    text = "".join(str(part) for part in (caught.value, caught.value.cause, caught.value.__cause__))
    assert "c4nary" not in text


@pytest.mark.ci
def test_wrong_password_is_reported_as_such(own):
    with pytest.raises(StoreUnavailable, match="password") as caught:
        opened(own.url.replace(own.password, "c4nary"), QUICK)
    assert "c4nary" not in str(caught.value)


@pytest.mark.slow
def test_a_forked_child_has_connections_of_its_own(store):
    epoch = lead(store)
    read_fd, write_fd = os.pipe()
    pid = os.fork()
    if not pid:
        try:
            store.push([job("child")])
            os.write(write_fd, b"pushed")
        finally:
            os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
    os.close(write_fd)
    assert os.read(read_fd, 10) == b"pushed"
    os.close(read_fd)
    session = node(store)
    (taken,) = run(store, epoch, session)
    assert taken.id == "child"
    assert store.finish(session, [outcome(taken)]).applied == 1
