"""A held snapshot, and connections or memory near their limit, are reported from real servers."""

from __future__ import annotations

import re
import sqlite3
from contextlib import ExitStack, closing

import psycopg
import pytest
import redis
import servers
from kit import eventually
from servers import mariadbserver

import callboard
from callboard.backends.clock import SystemClock
from callboard.cli.checks import all_checks
from callboard.config.sources import Config
from callboard.config.stores import open_store
from callboard.core.monitoring import store_health
from callboard.core.monitoring.minutes import record_minute
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import NewJob
from callboard.runtime.metrics import of_cluster


def opened(url: str):
    return open_store(url, SystemClock())


def warnings_of(store) -> dict[str, str]:
    return {one.kind: one.text for one in read_health(store).warnings()}


def as_worker(url: str) -> str:
    return re.sub("//.*@", "//worker:test@", url)


def test_reader_of_a_sqlite_file_is_reported_everywhere(tmp_path, monkeypatch):
    monkeypatch.setattr("callboard.backends.store.sql.sqlite.store.WAL_MAX_BYTES", 3 << 20)
    url = f"sqlite:///{tmp_path}/jobs.db"
    queue = callboard.connect(url)
    assert queue.health().status == "healthy"
    with closing(sqlite3.connect(tmp_path / "jobs.db")) as reader:
        reader.executescript("BEGIN; SELECT * FROM callboard_store")
        for number in range(14):
            queue.store.push([NewJob(f"job{number}", "work", "q", bytes(500_000))])
            queue.store.cancel(f"job{number}")
        health, status = queue.health(), callboard.Client(url).status()
        assert (health.status, status.health) == ("warning", "warning")
        assert [one.kind for one in (*health.warnings, *status.warnings)] == ["snapshot"] * 2
        ((_, alert),) = callboard.HealthChecker([queue, queue.named("b")], on_alert=lambda *_: None).check_now()
        assert "write-ahead log" in alert.text
        assert [one.subject for one in all_checks(Config({"store": url})) if one.result == "warn"] == ["snapshot"]
        assert [
            one.labels["kind"]
            for family in of_cluster(queue.store)
            for one in family.samples
            if one.name == "callboard_store_warning" and one.value
        ] == ["snapshot"]


@pytest.mark.slow
def test_postgresql_names_each_holder_to_a_limited_user(monkeypatch):
    settings = {
        "max_prepared_transactions": "1",
        "hot_standby_feedback": "on",
        "wal_receiver_status_interval": "1",
        "wal_level": "logical",
    }
    with servers.postgresql(settings=settings) as server, ExitStack() as stack:
        opened(server.url).close()
        admin = stack.enter_context(psycopg.connect(server.url, autocommit=True, application_name="report"))
        admin.execute(
            "CREATE ROLE worker LOGIN PASSWORD 'test'; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN "
            "SCHEMA public TO worker; GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO worker"
        )
        store = stack.enter_context(closing(opened(as_worker(server.url))))

        def after_an_hour() -> str:
            record_minute(store, "pool", 3_600_000, b"")
            return warnings_of(store).get("snapshot", "")

        assert after_an_hour() == ""
        admin.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        assert warnings_of(store) == {}, "it sees what was written an hour ago"
        assert f"(process {admin.info.backend_pid}, report)" in after_an_hour()
        admin.execute("ROLLBACK")
        admin.execute("SELECT pg_create_logical_replication_slot('left', 'pgoutput')")
        assert "slot 'left'" in after_an_hour()
        admin.execute("SELECT pg_drop_replication_slot('left')")
        monkeypatch.setattr(store_health, "SNAPSHOT_MAX_S", 0)
        admin.execute("BEGIN; CREATE TABLE own (); PREPARE TRANSACTION 'forgotten'")
        assert "prepared transaction 'forgotten'" in after_an_hour()
        admin.execute("ROLLBACK PREPARED 'forgotten'")
        monkeypatch.undo()
        admin.execute("ALTER ROLE worker CONNECTION LIMIT 1")
        assert "CONNECTION LIMIT of the role" in warnings_of(store)["connections"]
        admin.execute("ALTER ROLE worker CONNECTION LIMIT -1")
        admin.close()
        with servers.postgresql_standby(server) as standby, closing(psycopg.connect(standby.url)) as reader:
            reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            eventually(lambda: "a replica" in after_an_hour(), 30, "the replica's feedback")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["mariadb", "mysql"])
def test_innodb_names_a_transaction_or_the_missing_privilege(kind, monkeypatch):
    monkeypatch.setattr(store_health, "SNAPSHOT_MAX_S", 0)
    with getattr(servers, kind)() as server, closing(opened(server.url)) as store, ExitStack() as stack:
        admin = stack.enter_context(closing(mariadbserver.connect(server.url)))
        for text in (
            "CREATE USER worker IDENTIFIED BY 'test'",
            "GRANT SELECT, INSERT, UPDATE, DELETE ON * TO worker",
            "START TRANSACTION WITH CONSISTENT SNAPSHOT",
        ):
            admin.cursor().execute(text)
        assert f"connection {admin.thread_id()} " in warnings_of(store)["snapshot"]
        limited = stack.enter_context(closing(opened(as_worker(server.url))))
        assert (warnings_of(limited), "privilege PROCESS" in limited.server_load().unchecked) == ({}, True)
        for _ in range(7):
            stack.enter_context(closing(mariadbserver.connect(server.url)))
        admin.cursor().execute("SET GLOBAL max_connections = 10")
        assert "raise max_connections" in warnings_of(limited)["connections"]


@pytest.mark.slow
def test_postgresql_does_not_count_reserved_connections_as_free():
    settings = {"max_connections": "42", "reserved_connections": "15"}  # and 3 for superusers
    with servers.postgresql(release="trixie", settings=settings) as server, closing(opened(server.url)) as store:
        assert (store.server_load().connections_max, store.pool.cap) == (24, 2)


@pytest.mark.slow
def test_redis_reports_memory_and_connections():
    with (
        servers.redis() as server,
        closing(opened(server.url)) as store,
        redis.Redis.from_url(server.url, protocol=2) as admin,
    ):
        assert warnings_of(store) == {}
        info = admin.info()
        admin.config_set("maxmemory", info["used_memory"] // 2)
        admin.config_set("maxclients", 2)
        assert set(warnings_of(store)) == {"connections", "memory"}
