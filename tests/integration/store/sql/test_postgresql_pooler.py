"""PostgreSQL behind a real PgBouncer, which gives a session to another program after each transaction."""

from __future__ import annotations

import threading
from contextlib import closing
from uuid import uuid4

import psycopg
import pytest
import servers
from clikit import Place
from kit import eventually
from postgresqlkit import WAIT_S, edit, opened
from sqlitekit import job, lead
from storesteps import node_of

from callboard.backends.cluster.server.postgresql import PostgresqlCluster
from callboard.backends.store.sql.postgresql.channels import watch
from callboard.core.errors import StoreUnavailable
from callboard.core.kv.values import Change, Put
from callboard.core.records import JobState, NodeInfo

pytestmark = pytest.mark.ci

OTHERS = "SELECT name, setting FROM pg_settings WHERE name <> 'application_name' ORDER BY name"
"""The name is PgBouncer's own affair."""


@pytest.fixture(scope="module")
def server():
    with servers.postgresql() as server:
        yield server


@pytest.fixture(
    scope="module",
    params=[("transaction", ""), ("transaction", "trixie"), ("session", "")],
    ids=["transaction", "transaction-newer", "session"],
)
def pooler(server, request):
    """A newer one keeps prepared statements apart by itself."""
    mode, release = request.param
    with servers.pgbouncer(server, mode=mode, release=release) as pooler:
        yield pooler


@pytest.fixture
def url(server, pooler):
    """A database of the test's own, by way of the pooler."""
    name = f"d{uuid4().hex}"
    edit(server.url, f"CREATE DATABASE {name}")
    return pooler.url_of(server.url_of(name))


def in_transactions(pooler) -> bool:
    return pooler.options.mode == "transaction"


@pytest.mark.slow
def test_other_programs_find_the_sessions_as_they_were(server):
    with servers.pgbouncer(server, size=1) as pooler:
        with psycopg.connect(pooler.url, autocommit=True) as other:
            before = other.execute(OTHERS).fetchall()
            prepared = other.execute("SELECT count(*) FROM pg_prepared_statements").fetchall()
        with closing(opened(pooler.url)) as store, closing(PostgresqlCluster(pooler.url)) as cluster:
            lead(store)
            store.push([job("a")])
            cluster.broadcast(b"hello")
        with psycopg.connect(pooler.url, autocommit=True) as other:
            assert other.execute(OTHERS).fetchall() == before
            assert other.execute("SELECT count(*) FROM pg_prepared_statements").fetchall() == prepared
            assert other.execute("SELECT pg_listening_channels()").fetchall() == []


@pytest.mark.slow
def test_each_cluster_change_notifies(url):
    with closing(PostgresqlCluster(url)) as one, closing(PostgresqlCluster(url, poll_s=600.0)) as two:
        hint, got = threading.Event(), threading.Event()
        two.watch(hint.set)
        two.subscribe(lambda _: got.set())
        assert hint.wait(WAIT_S)
        for change in (
            lambda: one.register(NodeInfo("n", "b"), 600.0),
            lambda: one.unregister("b"),
            lambda: one.campaign("A", 600.0),
            lambda: one.resign(one.leader()),
        ):
            hint.clear()
            change()
            assert hint.wait(WAIT_S)
        one.broadcast(b"hello")
        assert got.wait(WAIT_S)


def test_pooler_mode_is_detected(pooler, url):
    with closing(opened(url)) as store, store._database.read() as (connection, _):
        assert connection.shared is in_transactions(pooler)


def test_our_settings_hold_within_a_transaction(url):
    with closing(opened(url)) as store:
        for _ in range(2):
            with store._database.write() as (connection, _):
                assert connection.run(
                    "SELECT current_setting('enable_seqscan'), current_setting('lock_timeout')"
                ).fetchall() == [("off", "4s")]


@pytest.mark.slow
def test_reconfigured_pooler_is_detected(server):
    """Sessions were ours alone when it was asked, and are shared now."""
    with servers.pgbouncer(server, size=1) as pooler, closing(opened(pooler.url)) as store:
        store._database.pool.drop_idle()
        store._database._address.shares_sessions = False
        with psycopg.connect(pooler.url, autocommit=True, prepare_threshold=None) as other:
            store.counts()
            other.execute("DEALLOCATE ALL")
            with pytest.raises(StoreUnavailable, match="pooler"):
                store.counts()
            store.counts()
            other.execute("DEALLOCATE ALL")
            store.counts()


def test_notifications_arrive_through_a_pooler(url):
    with closing(opened(url)) as one, closing(opened(url)) as other:
        other.push([job("a")])
        notified = threading.Event()
        one.listen("job-a", notified.set)
        one.await_end("a")
        other.cancel("a")
        assert notified.wait(WAIT_S)


@pytest.mark.slow
def test_nodes_work_behind_it(url, tmp_path):
    place = Place(tmp_path)
    place.env["CALLBOARD_STORE"] = url
    with place.node("--node-id", "n1", "--queue", "emails:2"), closing(opened(url)) as store:
        for number in range(5):
            ended = threading.Event()
            job_id = place.push("send_email", "--arg", f"to=ann{number}")
            subscription = store.listen(f"job-{job_id}", ended.set)
            store.await_end(job_id)
            eventually(lambda job_id=job_id: store.job(job_id).state is JobState.COMPLETED, WAIT_S, "it has run")
            subscription.close()
    assert len((tmp_path / "sent.txt").read_text().splitlines()) == 5


def test_a_push_in_one_round_trip_joins_a_transaction_through_it(url):
    with closing(opened(url)) as store, psycopg.connect(url) as caller:
        store.push([job("first")])
        for job_id, end in (("gone", caller.rollback), ("kept", caller.commit)):
            caller.execute("SET LOCAL lock_timeout = '10s'")
            assert [store.push([job(job_id)], connection=caller).new for _ in range(2)] == [1, 0]
            end()
        assert (store.job("gone"), store.job("kept").state) == (None, JobState.READY)


def test_only_committed_jobs_can_start_beside_a_transaction(url):
    with closing(opened(url)) as store, psycopg.connect(url) as caller:
        store.push([job("before")])
        store.push([job("own")], connection=caller)
        assert [one.id for one in store.startable_within(["before", "own", "unknown"], caller)] == ["before"]


@pytest.mark.slow
def test_a_poll_stands_in_for_each_topic_of_a_node(server):
    edit(server.url, "CREATE DATABASE polled")
    url, topics = server.url_of("polled"), {"leader", "due", "flows", "hours", "runs", "recalls", "requests-1"}
    with closing(opened(url)) as store, psycopg.connect(url) as caller:

        def polled():
            with store._database.read() as (connection, _):
                return watch(connection, store._dialect.statements, topics)

        def put(kind, list_name=""):
            return lambda: store.apply_changes([Change([Put(kind, "a", b"", list_name, from_now=True)])])

        node_of(store)
        edit(url, "UPDATE callboard_bell SET waiting = 1", "UPDATE callboard_queues SET idle = 1")
        for topic, change in [
            ("leader", lambda: (store.push([job("a")], connection=caller), caller.commit())),
            ("due", lambda: store.push([job("b", delay_s=0.5)])),
            ("flows", lambda: store.apply_changes([Change(feed_items=[("a", JobState.COMPLETED, None)])])),
            ("flows", put("wakes")),
            ("flows", put("saga")),
            ("hours", put("hours")),
            ("runs", put("runs")),
            ("recalls", put("recall", "n1")),
            ("requests-1", put("request", "requests-1")),
        ]:
            before = polled().get(topic)
            change()
            assert polled()[topic] != before, topic


@pytest.mark.slow
def test_notifications_can_bypass_the_pooler_but_not_to_another_database(server, caplog):
    with servers.pgbouncer(server) as pooler, closing(opened(pooler.url)) as sender:
        direct = f"{pooler.url}?listen_host=127.0.0.1&listen_port={server.port}"
        with closing(opened(direct)) as store:
            store.listen("unpolled", (notified := threading.Event()).set)
            sender.notify("unpolled")
            assert notified.wait(WAIT_S)
        with closing(opened(f"{direct}&listen_dbname=postgres")) as store:
            store.listen("unpolled", lambda: None)
            eventually(lambda: "lead to another database" in caplog.text, WAIT_S, "it is reported")
            assert not store.notifications_reliable()


@pytest.mark.slow
def test_a_single_statement_has_our_isolation_whatever_the_default(server):
    edit(server.url, "CREATE DATABASE strict", "ALTER DATABASE strict SET default_transaction_isolation = serializable")
    with servers.pgbouncer(server) as pooler, closing(opened(pooler.url_of(server.url_of("strict")))) as store:
        found = store._database.write_idempotent("SELECT current_setting('transaction_isolation')", ())
    assert found == [("read committed",)]
