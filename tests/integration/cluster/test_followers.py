"""Nodes on a server, seen from another machine: a follower talks to the store only about itself."""

from __future__ import annotations

import re
import signal
import socket
from contextlib import closing, contextmanager
from urllib.parse import urlsplit

import psycopg
import pytest
import redis
import servers
from clikit import Place
from kit import eventually
from postgresqlkit import edit, opened
from servers import shared
from servers.proxy import Proxy, through

import callboard
from callboard.backends.clock import SystemClock
from callboard.backends.store.sql.postgresql.notifier import PostgresqlNotifier
from callboard.config.stores import migrate_store, open_cluster
from callboard.core.cluster import broadcasts
from callboard.core.kv.values import ByIds, InList

pytestmark = pytest.mark.slow
WAIT_S = 90.0
PATIENT = ("--lease-ttl", "600", "--session-ttl", "600")
"""No heartbeat comes by itself, so only a notification gets a job to the follower."""


@pytest.fixture
def url(request):
    kind = getattr(request, "param", "postgresql")
    if kind == "pgbouncer":
        with servers.postgresql() as server, servers.pgbouncer(server) as pooler:
            yield pooler.url
    else:
        with shared.redis_database() if kind == "redis" else shared.database(kind, migrate_store) as found:
            yield found


@pytest.fixture
def client(url, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "another-machine")
    with callboard.Client(url) as made, closing(made.queue):
        yield made


def entries(client, ask):
    return client.store.read_entries([ask]).entries[0]


@contextmanager
def two_nodes(client, folder, *flags):
    place = Place(folder)
    with place.node("--node-id", "leader", "--role", "leader", *flags, CALLBOARD_STORE=client.url) as leader:
        leader.wait_event("dispatcher.term_begun")
        named = f"{client.url}?application_name=follower" if client.url.startswith("postgresql") else client.url
        with place.node("--node-id", "follower", *flags, CALLBOARD_STORE=named) as follower:
            eventually(lambda: len(entries(client, InList("status"))) == 2, WAIT_S, "both have stored a status")
            yield leader, follower


@pytest.mark.parametrize("url", ["postgresql", "pgbouncer", "mariadb", "redis"], indirect=True)
def test_status_events_and_job_names_need_no_broadcast(client, tmp_path, monkeypatch):
    monkeypatch.setattr("callboard.client.nodes.STATUS_S", WAIT_S)
    monkeypatch.setattr("callboard.control.event_stream.ANSWER_S", WAIT_S)
    monkeypatch.setattr("callboard.control.broadcast_client.ASK_S", WAIT_S)
    with two_nodes(client, tmp_path, *PATIENT):
        job_id = client.push_named("wait_for", {"path": "gate"})
        (running,) = eventually(lambda: client.status().running, WAIT_S, "the job is shown")
        assert (running.id, running.node) == (job_id, "follower")
        status = client.status()
        assert (status.leader, [node.reachable for node in status.nodes]) == ("leader", [True, True])
        assert {line["node"] for line in client.events(event="node.ready")} == {"leader", "follower"}
        (tmp_path / "gate").touch()
    assert broadcasts.newest(entries(client, broadcasts.NUMBERS)) == 0
    assert not entries(client, InList("request"))


@pytest.mark.parametrize("url", ["postgresql", "redis"], indirect=True)
def test_membership_and_status_last_as_long_as_the_heartbeats(client, tmp_path):
    with (
        two_nodes(client, tmp_path, "--session-ttl", "4", "--lease-ttl", "600") as (leader, _),
        closing(open_cluster(client.url, SystemClock())) as cluster,
    ):

        def seen():
            return (
                any(info.node == "leader" for info in cluster.nodes()),
                any(node.node == "leader" and node.reachable for node in client.status().nodes),
            )

        def versions():
            asks = [ByIds(kind, [client.store.fence().owner]) for kind in ("member", "status")]
            return [entry.version for found in client.store.read_entries(asks).entries for entry in found]

        eventually(lambda: (found := versions()) == [found[0]] * 2, WAIT_S, "one write renews both")
        leader.signal(signal.SIGSTOP)
        eventually(lambda: seen() == (False, False), WAIT_S, "it is neither a member nor answering")
        leader.signal(signal.SIGCONT)
        eventually(lambda: seen() == (True, True), WAIT_S, "it is back")


def test_jobs_notify_only_their_node_and_the_leader(client, tmp_path):
    with two_nodes(client, tmp_path, *PATIENT), psycopg.connect(client.url, autocommit=True) as other:
        received = []
        other.add_notify_handler(lambda one: received.append(one.payload.partition(":")[2]))
        other.execute(f'LISTEN "{client.store._notifier.channel}"')
        place = Place(tmp_path)
        place.env["CALLBOARD_STORE"] = client.url
        for options in ((), (), ("--limit", "key")):
            job_id = place.push("wait_for", "--arg", "path=shop.py", *options)
            eventually(lambda job_id=job_id: client.queue.job(job_id).state == "completed", WAIT_S, "it has run")
        client.store.notify("last")
        eventually(lambda: other.execute("SELECT 1") and "last" in received, WAIT_S, "all has arrived")
        assert set(received) <= {"last", "cluster"}


def test_only_the_leader_subscribes_to_its_topics(tmp_path):
    with (
        servers.redis() as server,
        redis.Redis.from_url(server.url) as own,
        callboard.Client(server.url) as client,
        closing(client.queue),
        two_nodes(client, tmp_path, *PATIENT),
    ):
        channels = eventually(lambda: own.pubsub_channels("*:flows"), WAIT_S, "the leader has subscribed")
        assert [count for _, count in own.pubsub_numsub(*channels)] == [1]


def test_a_later_listen_has_its_own_deadline(url, monkeypatch, caplog):
    connections, send_pending = [], PostgresqlNotifier.send_pending
    monkeypatch.setattr(
        PostgresqlNotifier,
        "send_pending",
        lambda self, connection: (connections.append(connection), send_pending(self, connection)),
    )
    with closing(Proxy(urlsplit(url).port)) as proxy, closing(opened(through(url, proxy.port))) as store:
        store.listen("nodes", lambda: None)
        eventually(lambda: connections, WAIT_S, "it listens")[0].raw.deadline_s = 0.0
        proxy.delay_s = 0.2
        store.listen("leader", lambda: None)
    assert "unavailable" not in caplog.text


def test_an_idle_follower_makes_few_statements_for_each_heartbeat(tmp_path):
    with (
        servers.postgresql(settings={"log_statement": "all"}) as server,
        callboard.Client(server.url) as client,
        closing(client.queue),
        two_nodes(client, tmp_path, "--lease-ttl", "5", "--session-ttl", "10"),
    ):

        def is_quiet():
            statements = re.findall(r" follower LOG:  (?:statement|execute \S+): (.*)", server.log.read_text())
            beats = [at for at, text in enumerate(statements) if text.startswith("WITH held")]
            return len(beats) > 6 and beats[-1] - beats[-5] <= 4 * 7

        eventually(is_quiet, WAIT_S, "at most seven statements for each of four heartbeats")


def test_an_idle_follower_holds_two_connections_and_can_lead_without_a_third(tmp_path):
    count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'follower'"
    with servers.postgresql() as server:
        edit(server.url, f"CREATE USER shop PASSWORD '{server.password}'; GRANT ALL ON SCHEMA public TO shop")
        with (
            callboard.Client(server.url.replace("//callboard:", "//shop:")) as client,
            closing(client.queue),
            two_nodes(client, tmp_path, "--lease-ttl", "9", "--session-ttl", "20") as (leader, follower),
        ):
            eventually(lambda: edit(server.url, count) == [(2,)], WAIT_S, "it has closed those of its start")
            edit(server.url, "ALTER USER shop CONNECTION LIMIT 0")
            leader.stop()
            follower.wait_event("dispatcher.term_begun")
            (won,) = entries(client, InList("term"))
            eventually(
                lambda: any(
                    one.data == won.data and one.position > won.position for one in entries(client, InList("term"))
                ),
                WAIT_S,
                "the term is renewed",
            )


def test_heartbeat_status_and_membership_are_one_transaction(client, tmp_path):
    writers = """SELECT DISTINCT n.xmin = s.xmin FROM callboard_sessions s
        JOIN callboard_notes n ON n.id = s.boot_id AND n.kind IN ('status', 'member')"""
    with two_nodes(client, tmp_path, "--session-ttl", "8", "--lease-ttl", "600"):
        eventually(lambda: edit(client.url, writers) == [(True,)], WAIT_S, "each node's rows have one writer")
