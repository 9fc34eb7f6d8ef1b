"""Defaults that an administrator sets for all sessions do not break callboard's own."""

from __future__ import annotations

import threading
from contextlib import closing
from urllib.parse import urlsplit

import psycopg
import pytest
import servers
from kit import eventually
from mariadbkit import KINDS, connect, job, prepare_nothing
from servers import shared
from storesteps import claim, finish_all, node_of, plan

from callboard.backends.clock import SystemClock
from callboard.backends.store.migration.postgresql import PostgresqlLink
from callboard.config.stores import migrate_store, open_cluster, open_store
from callboard.core.errors import StoreUnavailable
from callboard.core.records import DirectDispatch, JobState, Plan

WAIT_S = 30.0
MARIADB = (
    "sql_safe_updates = 1",
    "sql_select_limit = 1",
    "max_join_size = 1",
    "completion_type = 'CHAIN'",
    "completion_type = 'RELEASE'",
    "group_concat_max_len = 4",
    "unique_checks = 0, foreign_key_checks = 0",
    "sql_auto_is_null = 1, autocommit = 0, auto_increment_increment = 7, sql_mode = 'ANSI', time_zone = '+05:30'",
)
POSTGRESQL = (
    "default_transaction_isolation = serializable",
    "default_transaction_deferrable = on",
    "array_nulls = off",
    "standard_conforming_strings = off",
    "bytea_output = escape",
    "DateStyle = German",
    "extra_float_digits = -15",
    "TimeZone = 'Asia/Kolkata'",
    "transform_null_equals = on",
    "quote_all_identifiers = on",
    "client_encoding = LATIN1",
    "enable_indexscan = off",
    "enable_nestloop = off",
    "synchronous_commit = off",
    "lock_timeout = 1",
)


def check_it_works(url: str, caller) -> None:
    """Push in each way, run the jobs, prune, notify and lead."""
    with closing(open_store(url, SystemClock())) as store, closing(open_cluster(url, SystemClock())) as cluster:
        epoch, session = store.begin_term(claim()), node_of(store)
        assert store.push([job("a", unique="k"), job("b")]).new == 2
        assert store.push([job("b"), job("c", unique="k"), job("d")]).ids == ("b", "a", "d")
        assert store.push([job("d"), job("e", unique="other"), job("f")], connection=caller).new == 2
        caller.commit()
        store.assign(epoch, plan(session, 9))
        taken = store.take(session, ["q"])
        assert [one.id for one in taken] == list("abdef")
        given = threading.Event()
        store.subscribe_dispatch(session, "q", lambda _job: given.set())
        store.assign(epoch, Plan(dispatch_rules=(DirectDispatch(session, "q", "q", 9),)))
        store.push([job("g")])
        assert given.wait(WAIT_S)
        assert finish_all(store, session, taken).applied == 5
        store.prune(epoch, 10)
        assert len(store.jobs(JobState.COMPLETED, "q", 10)) == 5
        assert cluster.renew(cluster.campaign("boot", 9.0), 9.0)


@pytest.fixture(scope="module", params=KINDS)
def server(request):
    with getattr(servers, request.param)() as started:
        yield started


@pytest.fixture
def set_global(server):
    """Return a function that sets global variables for this test, which has an empty database."""
    with closing(connect(server.url)) as admin, admin.cursor() as cursor:
        cursor.execute("DROP DATABASE callboard")
        cursor.execute("CREATE DATABASE callboard")
        names = []

        def set_them(settings: str) -> None:
            for setting in settings.split(", "):
                names.append(setting.split()[0])
                cursor.execute(f"SET GLOBAL {setting}")

        yield set_them
        for name in names:
            cursor.execute(f"SET GLOBAL {name} = DEFAULT")


@pytest.mark.ci
@pytest.mark.parametrize(
    "settings",
    [pytest.param(", ".join(MARIADB), id="all"), *(pytest.param(one, marks=pytest.mark.slow) for one in MARIADB)],
)
def test_global_variables_do_no_harm(server, set_global, settings: str):
    with closing(connect(server.url, autocommit=False, init_command="SET sql_safe_updates = 1")) as caller:
        set_global(settings)
        check_it_works(server.url, caller)


def test_read_only_transactions_are_respected_and_named(server, set_global):
    migrate_store(server.url)
    name = "transaction_read_only" if server.name == "mysql" else "tx_read_only"
    set_global(f"{name} = 1")
    with closing(open_store(server.url, SystemClock())) as store:
        with pytest.raises(StoreUnavailable, match="read-only"):
            store.push([job("a")])
        set_global(f"{name} = 0")
        assert store.push([job("a")]).new == 1


@pytest.fixture
def postgresql():
    """Return an empty database's address, and a function that sets a default for its sessions."""
    with shared.database("postgresql", prepare_nothing) as url, psycopg.connect(url, autocommit=True) as admin:
        alter = f"ALTER DATABASE {urlsplit(url).path[1:]}"
        yield url, lambda setting: admin.execute(f"{alter} SET {setting}")
        admin.execute(f"{alter} RESET ALL")


@pytest.mark.ci
def test_defaults_of_a_postgresql_database_do_no_harm(postgresql):
    url, set_default = postgresql
    for setting in POSTGRESQL:
        set_default(setting)
    with psycopg.connect(url) as caller:
        check_it_works(url, caller)


@pytest.mark.ci
@pytest.mark.parametrize("writes", [True, False])
@pytest.mark.parametrize("timeout", ["statement_timeout", "idle_in_transaction_session_timeout"])
def test_a_migration_is_not_bound_by_postgresqls_timeouts(postgresql, timeout: str, *, writes: bool):
    url, set_default = postgresql
    set_default(f"{timeout} = '20s'")
    with closing(PostgresqlLink(url, "callboard_")) as link, link.turn(writes=writes):
        assert link.ask(f"SHOW {timeout}") == [("0",)]


@pytest.mark.slow
def test_connections_that_postgresql_ends_for_idling_are_replaced(postgresql):
    url, set_default = postgresql
    ours = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'callboard'"
    with psycopg.connect(url, autocommit=True) as admin:
        set_default("idle_session_timeout = '2s'")
        with closing(open_store(url, SystemClock())) as store:
            store.push([job("a")])
            eventually(lambda: not admin.execute(ours).fetchall(), WAIT_S, "the server has ended them")
            assert store.push([job("b")]).new == 1
