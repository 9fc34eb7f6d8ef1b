"""A store's tables: made by who opens it, by an administrator's SQL, without rights; and those of later versions."""

from __future__ import annotations

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.parse import urlsplit, urlunsplit

import pytest
from migrationkit import RIGHTS, as_it_is, asked, execute
from servers import shared

from callboard.backends.clock import SystemClock
from callboard.config.addresses import with_table
from callboard.config.stores import migrate_store, migration_sql, open_cluster, open_store
from callboard.core.errors import SchemaTooNew, StoreError, UnknownOption
from callboard.core.records import (
    Assignment,
    CancelResult,
    Held,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "mysql"])
def url(request, tmp_path):
    if request.param == "sqlite":
        yield f"sqlite:///{tmp_path}/jobs.db"
        return
    with shared.database(request.param, as_it_is) as address:
        yield address


def whole_life(store, name=""):
    """A job through a store: pushed (by this name, it was), assigned, taken, marked, finished."""
    job_id = name or f"job-{store.store_now_ms()}"
    if not name:
        store.push([NewJob(job_id, "work", "q", b"\x80", unique="k")])
    fence = store.fence()
    epoch = store.begin_term(TermClaim("c", "store", max(0, fence.term_number) + 1, "owner"))
    session = store.open_session(NodeInfo("n", "boot"), 5.0, (PoolReport("q", (QueueShare("q"),), 10, 10),))
    store.assign(epoch, Plan((Assignment(session, "q", "q", 10),)))
    (taken,) = store.take(session, ["q"])
    held = Held(taken.ref, taken.id, taken.token)
    assert store.mark_started(session, [held]) == ()
    assert store.finish(session, [Outcome(held, OutcomeKind.COMPLETED, result=b"\x01")]).applied == 1
    store.prune(epoch, 10)
    assert store.job(job_id).result == b"\x01"
    store.close_session(session)


@pytest.mark.commit("mariadb")
@pytest.mark.parametrize("table", ["jobs", "foo"])
def test_an_administrators_sql_makes_what_a_store_would(url, table):
    url = with_table(url, table)
    script = migration_sql(url)
    assert "CREATE TABLE" in script
    execute(url.partition("?")[0], script)
    assert migration_sql(url) == ""
    store = open_store(url, SystemClock())
    whole_life(store)
    store.close()


def test_migrating_twice_is_harmless_and_needs_no_sql_afterwards(url):
    for _ in range(2):
        migrate_store(url)
        assert migration_sql(url) == ""


def test_many_open_an_empty_database_at_once(url):
    together = threading.Barrier(6, timeout=30.0)

    def push(number):
        together.wait()
        with closing(open_store(url, SystemClock())) as store:
            store.push([NewJob(f"job-{number}", "work", "q", b"\x80")])

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(push, range(6)))
    assert asked(url, "SELECT count(*) FROM callboard_packs") == [(6,)]


def test_stores_without_tables_have_no_migrations():
    for url in ("memory://", "redis://127.0.0.1:1"):
        with pytest.raises((UnknownOption, ValueError), match="no tables"):
            migrate_store(url)


# A user with few rights -----------------------------------------------------------------------------------------------


@pytest.fixture
def few_rights():
    """A database that is up to date, and the address of a user who may only read and write rows."""
    with shared.database("postgresql", as_it_is) as url:
        migrate_store(url)
        role = f"worker_{urlsplit(url).path.rpartition('_')[0][-8:]}"
        execute(url, RIGHTS.format(role=role))
        at = urlsplit(url)
        yield url, urlunsplit(at._replace(netloc=f"{role}:few-rights@{at.hostname}:{at.port}"))
        execute(url, f"DROP OWNED BY {role}; DROP ROLE {role}")


@pytest.mark.ci
def test_a_user_who_may_only_read_and_write_rows_is_enough(few_rights):
    _, url = few_rights
    store = open_store(url, SystemClock())
    whole_life(store)
    store.set_paused("q", paused=True)
    assert store.cancel(store.push([NewJob("x", "work", "q", b"\x80")]).ids[0]) is CancelResult.CANCELLED
    store.purge("q")
    store.notify("leader")
    cluster = open_cluster(url, SystemClock())
    assert cluster.campaign("owner", 30.0) is not None
    cluster.close()
    store.close()


def test_missing_create_permission_names_the_remedy(few_rights):
    _, url = few_rights
    with pytest.raises(StoreError, match="callboard migrate"):
        open_store(with_table(url, "other"), SystemClock())


# Later versions -------------------------------------------------------------------------------------------------------


def test_a_node_lives_with_what_a_newer_version_adds_and_stops_when_that_needs_a_newer_node(url):
    tables = re.findall(r"CREATE TABLE (?:IF NOT EXISTS )?(callboard_\w+)", migration_sql(url))
    store, cluster = open_store(url, SystemClock()), open_cluster(url, SystemClock())
    whole_life(store)
    assert {"callboard_packs", "callboard_queues", "callboard_notes"} <= set(tables)
    expand = [
        f"ALTER TABLE {table} ADD COLUMN from_later INTEGER NOT NULL DEFAULT 7;"
        for table in tables
        if table != "callboard_schema"
    ]
    execute(url, "\n".join([*expand, "UPDATE callboard_schema SET version_num = '9999';"]))
    whole_life(store)
    assert cluster.campaign("owner", 30.0) is not None
    store.push([NewJob("newer", "work", "q", b"\x80")])
    execute(url, "UPDATE callboard_packs SET from_later = 8; UPDATE callboard_queues SET from_later = 8")
    whole_life(store, "newer")
    kept = "SELECT min(j.from_later), min(q.from_later), count(*) FROM callboard_packs j, callboard_queues q"
    assert asked(url, kept) == [(8, 8, 3)], "what a newer version wrote was lost"
    late = open_store(url, SystemClock())
    whole_life(late)
    late.close()
    execute(url, "UPDATE callboard_store SET schema_version = 9999")
    with pytest.raises(SchemaTooNew, match="upgrade callboard"):
        store.push([NewJob("more", "work", "q", b"\x80")])
    with pytest.raises(SchemaTooNew, match="upgrade callboard"):
        open_store(url, SystemClock())
    cluster.close()
    store.close()
