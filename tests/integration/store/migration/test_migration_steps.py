"""`callboard migrate` step by step: interrupted anywhere, twice at once, with few rights, and on what is damaged.

Whether all that the releases stored goes on working afterwards is tests/upgrade.
"""

from __future__ import annotations

import itertools
import os
import struct
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress
from urllib.parse import urlsplit, urlunsplit

import msgpack
import pytest
import redis
import servers
from migrationkit import RIGHTS, as_it_is, asked, execute
from old_version import FIRST, SECOND, unpack
from servers import shared
from stored_data import STORES, load, text_file

from callboard.actors.leader.admission import AdmissionControl
from callboard.actors.leader.workflows import settle
from callboard.backends.clock import SystemClock
from callboard.backends.store.migration import ledger, redis_jobs, run, sql_parts
from callboard.backends.store.migration import redis as redis_parts
from callboard.backends.store.migration.links import SqliteLink
from callboard.backends.store.migration.mariadb import MariadbLink
from callboard.backends.store.migration.postgresql import PostgresqlLink
from callboard.backends.store.migration.redis import OldRedis
from callboard.backends.store.migration.redis_keys import Keys
from callboard.backends.store.migration.sql import OldSql
from callboard.config.addresses import with_table
from callboard.config.stores import migrate_store, open_cluster, open_store
from callboard.control import migration
from callboard.control.migration import administrators_sql, migrate_all
from callboard.core.error_record import decode_error
from callboard.core.errors import Conflict, QueueError, SchemaTooOld, StoreError
from callboard.core.kv.values import InList
from callboard.core.records import Assignment, JobState, NewJob, NodeInfo, Plan, PoolReport, QueueShare, TermClaim
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import remove_schedule

SQL = ("sqlite", "postgresql", "mariadb")
KINDS = (
    "cluster",
    "cron",
    "desired",
    "draining",
    "minute",
    "limit",
    "spent",
    "holds",
    "plan",
    "result",
    "progress",
    "step",
    "expires",
    "migration",
)


@pytest.fixture(autouse=True)
def no_watching(monkeypatch):
    """The stored nodes were killed long ago."""
    monkeypatch.setattr(run, "WATCH_MAX_S", 0.0)


@pytest.fixture(autouse=True)
def one_instant(monkeypatch):
    """So that two migrations of one store can be compared."""
    now_ms = time.time_ns() // 1_000_000
    for reader in (SqliteLink, PostgresqlLink, MariadbLink, Keys):
        monkeypatch.setattr(reader, "now_ms", lambda _self: now_ms)


@pytest.fixture
def empty(kind, tmp_path):
    """Makes contexts, each with an empty database."""
    numbers = itertools.count()

    def make():
        if kind == "sqlite":
            return nullcontext(f"sqlite:///{tmp_path}/{next(numbers)}.db")
        return shared.redis_database() if kind == "redis" else shared.database(kind, as_it_is)

    return make


@pytest.fixture
def url(kind, empty):
    """A store of the last release."""
    with empty() as address:
        load(kind, address, SECOND)
        yield address


@pytest.fixture
def expected(kind, empty):
    """The result of an undisturbed migration."""
    with empty() as address:
        load(kind, address, SECOND)
        return migrate(address).ledger, all_of(address)


@pytest.fixture
def small_batches(monkeypatch):
    for module, name, value in (
        (sql_parts, "BATCH_MAX_ROWS", 3),
        (sql_parts, "BATCH_MAX_BYTES", 600),
        (ledger, "WRITE_MAX_ENTRIES", 2),
        (redis_parts, "LARGE_MAX_FIELDS", 2),
        (redis_jobs, "BATCH_MAX_JOBS", 5),
        (redis_jobs, "BATCH_MAX_BYTES", 600),
        (redis_jobs, "BATCH_MAX_FEED", 2),
    ):
        monkeypatch.setattr(module, name, value)


def migrate(url):
    return migrate_all(url, None, print)[0].report


def entries_of(url):
    with closing(open_store(url, SystemClock())) as store:
        lines = [(kind, line) for kind in KINDS for line in store.read_entries([], lengths_of=kind).lengths]
        found = store.read_entries([InList(*line) for line in lines]).entries
    return {line: [entry._replace(version=0) for entry in entries] for line, entries in zip(lines, found, strict=True)}


def jobs_of(store):
    return {job.id: job for state in JobState for job in store.jobs(state, None, 1_000)}


def all_of(url):
    """Jobs, counters, feed items and entries."""
    with closing(open_store(url, SystemClock())) as store:
        feed = [one[1:] for one in store.read_entries([], feed_max=1_000).feed]
        return jobs_of(store), store.counts(), feed, entries_of(url)


def tables(kind, url):
    """Each table's columns and indexes."""
    if kind == "sqlite":
        return set(
            asked(
                url,
                """SELECT t.name, c.name, c.type, c."notnull", c.dflt_value
            FROM sqlite_schema t, pragma_table_info(t.name) c UNION
            SELECT tbl_name, name, replace(replace(sql, ' ', ''), char(10), ''), 0, 0 FROM sqlite_schema
            WHERE type = 'index'""",
            )
        )
    if kind == "postgresql":
        return {
            *asked(
                url,
                """SELECT table_name, column_name, data_type, is_nullable, column_default, collation_name
            FROM information_schema.columns WHERE table_schema = 'public'""",
            ),
            *asked(
                url,
                """
            SELECT tablename, indexdef FROM pg_indexes WHERE schemaname = 'public' AND tablename NOT LIKE '%schema'
            UNION SELECT relname, reloptions::text FROM pg_class WHERE relname LIKE 'callboard%' AND relkind <> 'i'""",
            ),
        }
    return {
        *asked(
            url,
            """SELECT table_name, column_name, column_type, is_nullable, column_default,
            generation_expression, IF(table_name LIKE '%schema', '', collation_name)
        FROM information_schema.columns WHERE table_schema = database()""",
        ),
        *asked(
            url,
            """
        SELECT table_name, index_name, column_name, seq_in_index, non_unique FROM information_schema.statistics
        WHERE table_schema = database()""",
        ),
    }


def server(url):
    return redis.Redis.from_url(url)


@pytest.mark.commit("redis")
@pytest.mark.parametrize("kind", STORES)
@pytest.mark.parametrize("batches_before", [0, 2])
@pytest.mark.usefixtures("small_batches")
def test_a_bar_follows_the_jobs_also_where_a_migration_goes_on(url, batches_before):
    totals, steps = [], []
    with closing(migration._open(url)) as old:
        old.begin()
        for _ in range(batches_before):
            old.copy_batch()
    done = migrate_all(url, None, print, lambda _label, jobs: nullcontext(totals.append(jobs) or steps.append))[0]
    assert totals == [sum(steps)] == [done.report.ledger.carried["jobs"]]
    assert 0 <= min(steps) <= max(steps) < totals[0] / 2


@pytest.mark.ci
@pytest.mark.commit("mariadb", "postgresql")
@pytest.mark.parametrize("kind", SQL)
@pytest.mark.parametrize("release", [FIRST, SECOND])
def test_a_migrated_store_has_the_tables_of_a_new_one(kind, release, empty):
    with empty() as old, empty() as new:
        load(kind, old, release)
        migrate(old)
        migrate_store(new)
        assert tables(kind, old) == tables(kind, new)


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["redis"])
def test_no_old_key_stays(url):
    gone = {
        "schedules",
        "ticks",
        "fired",
        "programs",
        "desired",
        "ordered",
        "draining",
        "limits",
        "spent",
        "gated",
        "let_in",
        "lines",
        "line",
        "plans",
        "looks",
        "steps",
        "step",
        "minute",
        "term",
        "members",
        "member_infos",
        "locks",
        "lock_holders",
        "messages",
        "rows",
        "jobs",
        "ids",
        "error",
        "result",
        "results",
        "progress",
        "history",
        "remembered",
        "gone",
        "failed",
        "finished",
        "expiring",
        "unique",
        "periods",
        "nodes",
        "news",
        "ready",
        "alone",
        "delayed",
        "s",
        "sessions",
    }
    with server(url) as admin:
        admin.hset(f"{{callboard}}:minute:{admin.time()[0] // 60 - 1_000}", "", b"\x80")
        assert len({key.decode().split(":")[1] for key in admin.scan_iter()} & gone) > 35
        assert migrate(url).ledger.carried["notes of the history"] == 1
        assert {key.decode().split(":")[1] for key in admin.scan_iter()} & gone == set()
        assert (admin.keys("*cluster:old"), admin.hget("{callboard}:store", "ledger")) == ([], None)


class Killed(BaseException):
    """Nothing of ours catches it."""


@pytest.mark.slow
@pytest.mark.parametrize("kind", STORES)
@pytest.mark.usefixtures("small_batches")
def test_migration_resumes_after_a_kill_at_any_operation_or_batch(kind, expected, url, monkeypatch):
    old, runs = OldRedis if kind == "redis" else OldSql, 0
    real_batch, real_write, real_finish = old.copy_batch, old._write, old.finish

    def write(self, *what):
        if runs % 4 == 1 or kind != "redis":
            real_write(self, *what)
        if runs % 2:
            raise Killed
        if kind == "redis":
            real_write(self, *what)

    def copy_batch(self):
        if real_batch(self) is not None:
            raise Killed

    def finish(self):
        real_finish(self)
        raise Killed

    with monkeypatch.context() as patch:
        for name, killing in (("_write", write), ("copy_batch", copy_batch), ("finish", finish)):
            patch.setattr(old, name, killing)
        while not opens(url):
            runs += 1
            assert runs < 400, "it begins anew each time"
            with pytest.raises(Killed):
                migrate(url)
    assert runs > 20
    assert (migrate(url).ledger, all_of(url)) == expected
    assert migrate(url) is None


def opens(url):
    with suppress(SchemaTooOld), closing(open_store(url, SystemClock())):
        return True
    return False


@pytest.mark.slow
@pytest.mark.parametrize("kind", STORES)
@pytest.mark.usefixtures("small_batches")
def test_several_at_once_do_what_one_does(expected, url):
    with ThreadPoolExecutor(3) as threads:
        reports = list(threads.map(migrate, [url] * 3))
    assert (next(filter(None, reports)).ledger, all_of(url)) == expected


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["redis"])
def test_a_slow_migration_writes_nothing_once_another_has_ended(url, monkeypatch):
    real = OldRedis._put

    def put(self, writes, before, puts):
        monkeypatch.setattr(OldRedis, "_put", real)
        migrate(url)
        with closing(open_store(url, SystemClock())) as store:
            assert remove_schedule(store, puts[0].id)
        real(self, writes, before, puts)

    monkeypatch.setattr(OldRedis, "_put", put)
    with server(url) as admin:
        entries = admin.hlen("{callboard}:schedules")
    assert migrate(url) is None
    assert sum(map(len, (stored for (kind, _), stored in entries_of(url).items() if kind == "cron"))) == entries - 1


# Jobs -----------------------------------------------------------------------------------------------------------------

HELD = ("running", "running-once", "assigned", "chain~b", "no-slot-left", "stripe-0", "stripe-1", "steps-running")


def begin_term(store):
    fence = store.fence()
    return store.begin_term(TermClaim(fence.cluster_id, fence.backend, fence.term_number + 1, "today"))


@pytest.mark.parametrize("kind", STORES)
def test_no_session_holds_a_job_and_counters_and_report_are_accurate(url):
    report = migrate(url).ledger
    jobs, counts, feed, entries = all_of(url)
    assert {job_id: jobs[job_id].state for job_id in (*HELD, "unknown")} == dict.fromkeys(
        (*HELD, "unknown"), JobState.READY
    ) | {"running-once": JobState.FAILED}
    assert (jobs["running"].losses, jobs["running"].progress, jobs["running"].history[-1].end) == (1, None, "lose")
    assert (jobs["alone"].list_name, jobs["for-years"].list_name, jobs["unheard~b"].list_name) == (
        "/alone risky",
        "/later",
        "/wait job step flows",
    )
    assert report.states == Counter(job.state.name.lower() for job in jobs.values()) | Counter(forgotten=3)
    assert (report.carried["jobs"], report.released, report.unshelved) == (len(jobs), {"failed": 1, "ready": 7}, 1)
    assert (report.not_carried["sessions"], report.not_carried["progress of running jobs"]) == (3, 7)
    there = Counter(
        (job.queue, "delayed" if job.state is JobState.WAITING else job.state.name.lower()) for job in jobs.values()
    )
    assert [
        (one.queue, state)
        for one in counts
        for state in ("delayed", "ready", "assigned", "running", "failed")
        if getattr(one, state) != there[one.queue, state]
    ] == []
    assert feed == [("unheard~a", JobState.COMPLETED, b"\x92"), ("unseen", JobState.WAITING, None)]
    assert [entry.id for entry in entries["holds", ""]] == ["account:1-0", "account:1-1", "stripe-0", "stripe-1"]
    assert [entry.position for entry in entries["expires", ""]] == [jobs["careful"].expires_ms]
    with closing(open_store(url, SystemClock())) as store:
        assert store.sessions() == ()


def tell(kind, url, job_id, state, data):
    """Old feed items that no leader has read."""
    if kind == "redis":
        with server(url) as admin:
            n = admin.hincrby("{callboard}:store", "news")
            admin.zadd("{callboard}:news", {msgpack.packb([n, job_id, state, data]): n})
    else:
        execute(
            url,
            f"INSERT INTO callboard_news (id, state, data) VALUES ('{job_id}', {state}, "  # noqa: S608 - ours
            + (f"x'{data.encode().hex()}')" if kind == "sqlite" else f"'{data}')"),
        )


PLACES = {
    "state": ("B", 1),
    "epoch": ("<I", 25),
    "seq": ("<Q", 29),
    "started_ms": ("<Q", 53),
    "losses": ("B", 64),
    "due_ms": ("<Q", 66),
}


def change(kind, url, job_id, **columns):
    """Of an old job; on Redis by position in its row."""
    if kind != "redis":
        sets = ", ".join(f"{name} = {value}" for name, value in columns.items())
        execute(url, f"UPDATE callboard_jobs SET {sets} WHERE id = '{job_id}'")  # noqa: S608 - our own words
        return
    with server(url) as admin:
        ref = admin.hget("{callboard}:ids", job_id)
        row = bytearray(admin.hget("{callboard}:rows", ref))
        for name, value in columns.items():
            form, place = PLACES[name]
            struct.pack_into(form, row, place, value)
        admin.hset("{callboard}:rows", ref, bytes(row))


@pytest.mark.ci
@pytest.mark.parametrize("kind", STORES)
def test_unprocessed_limit_changes_strand_no_job_and_exceed_no_limit(kind, url):
    tell(kind, url, "~unheard~b", 8, "1234")  # its step has begun
    change(kind, url, "account:1-0", state=0, due_ms=151_000_000_000_000)  # it had its key, failed, and was retried
    tell(kind, url, "~account:1-0", 5, "1")
    tell(kind, url, "~account:1-0", 8, "2345")
    change(kind, url, "account:1-1", state=0, due_ms=9_000_000_000_000)  # it has its key, and waits for years
    tell(kind, url, "~account:1-1", 0, "9000000000000")
    change(kind, url, "stripe-0", losses=2)  # the migration is its last loss
    change(kind, url, "chain~b", losses=2)
    migrate(url)
    jobs, _, feed, entries = all_of(url)
    assert [(jobs[job_id].list_name, jobs[job_id].position) for job_id in ("unheard~b", "account:1-0")] == [
        ("/wait gate later", 1234),
        ("/wait gate later", 2345),
    ]
    assert [entry.id for entry in entries["holds", ""]] == ["account:1-1", "stripe-1"]
    assert [one[:2] for one in feed[2:]] == [("~account:1-1", JobState.DELAYED), ("chain~b", JobState.FAILED)]
    with closing(open_store(url, SystemClock())) as store:
        settle(store, begin_term(store), 2, AdmissionControl(store))
        ready = {job.id for job in store.jobs(JobState.READY, None, 1_000)}
        assert store.job("chain").state is JobState.FAILED
    assert [sum(one.startswith(key) for one in ready) for key in ("stripe-", "account:1", "unheard~b")] == [2, 2, 1]
    assert "account:1-1" not in ready


@pytest.mark.parametrize("kind", STORES)
def test_a_job_that_fails_with_its_session_frees_its_key_unless_that_is_held_for_a_period(kind, url):
    for job_id in ("holds-key", "holds-key-for-years"):
        change(kind, url, job_id, state=3, epoch=1, seq=1, started_ms=1, losses=2)
    migrate(url)
    with closing(open_store(url, SystemClock())) as store:
        pushed = store.push([NewJob(key, "work", "q", b"\x80", unique=key) for key in ("invoice:1", "year", "next")])
        assert store.job("holds-key").state is JobState.FAILED
    assert pushed.ids == ("invoice:1", "holds-key-for-years", "holds-key-until-started")


@pytest.mark.parametrize("kind", STORES)
def test_new_refs_and_tokens_are_above_all_old_ones_and_forgotten_ids_stay_known(kind, url):
    last = 10**12  # of a job that is gone; those of Redis went on from the time, and are higher still
    if kind != "redis":
        counts = {
            "sqlite": "UPDATE callboard_store SET seq = {}",
            "mariadb": "UPDATE callboard_tokens SET seq = {}",
            "postgresql": "SELECT setval('callboard_tokens', {})",
        }
        execute(url, counts[kind].format(last))
    migrate(url)
    with closing(open_store(url, SystemClock())) as store:
        old = jobs_of(store).values()
        purged = "cron:fired:20250101T000000Z"
        assert store.jobs(JobState.READY, None, 5, before_id=purged) == ()
        assert store.push([NewJob(job_id, "work", "new", b"\x80") for job_id in ("forgotten", purged)]).new == 1
        epoch = begin_term(store)
        session = store.open_session(NodeInfo("node-1", "boot"), 5.0, (PoolReport("new", (QueueShare("new"),), 9, 9),))
        (taken,) = store.assign(epoch, Plan((Assignment(session, "new", "new", 9),)), session).taken
    assert taken.id == purged
    assert taken.ref > max(job.ref for job in old)
    assert taken.token.seq > max(last, *(job.token.seq for job in old if job.token))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["redis"])
def test_a_server_without_room_for_the_jobs_twice_is_migrated(expected):
    with servers.redis() as own, server(own.url) as admin:
        load("redis", own.url, SECOND)
        admin.config_set("maxmemory", admin.info("memory")["used_memory"] // 2)
        assert (migrate(own.url).ledger.states, admin.exists("{callboard}:rows")) == (expected[0].states, 0)


# Other locations, and few rights --------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", SQL)
def test_tables_of_another_name_and_in_a_schema_of_their_own(kind, empty):
    text = text_file(kind, FIRST).read_text().replace("callboard_", "shop_")
    with empty() as plain:
        url = with_table(plain, "shop")
        if kind == "postgresql":
            text, url = "CREATE SCHEMA own;" + text.replace("public.", "own."), f"{url}&schema=own"
        execute(plain, text)
        theirs = [f"{'own.' * (kind == 'postgresql')}shop_{name}" for name in ("results", "gated")]
        execute(plain, ";".join(f"CREATE TABLE {table} (points INTEGER)" for table in theirs))
        try:
            execute(plain, administrators_sql(url))
            assert migrate(url).ledger.carried["cron entries"] == 2
            assert len(entries_of(url)["cron", ""]) == 2
            assert all_of(url)[0]["ready"].state is JobState.READY
            for table in theirs:
                assert asked(plain, f"SELECT * FROM {table}") == [], "the application's own"  # noqa: S608 - our words
        finally:
            if kind == "postgresql":
                execute(plain, "DROP SCHEMA own CASCADE")


@pytest.mark.ci
@pytest.mark.parametrize("kind", SQL)
def test_another_applications_table_is_not_taken_over(kind, empty):
    with empty() as url:
        load(kind, url, FIRST)
        before = tables(kind, url)
        for table in ("packs", "waits", "hands", "ends", "lives", "notes", "news"):
            execute(url, f"CREATE TABLE callboard_{table} (id INTEGER)")
            for operation in (migrate, administrators_sql):
                with pytest.raises(StoreError, match=f"callboard_{table}, and another application has one of that"):
                    operation(url)
            execute(url, f"DROP TABLE callboard_{table}")
        assert (tables(kind, url), asked(url, "SELECT version_num FROM callboard_schema")) == (before, [("0005",)])


@pytest.mark.parametrize("kind", ["sqlite"])
def test_migration_data_from_before_a_restored_backup_is_ignored(url):
    execute(url, administrators_sql(url))
    execute(url, "INSERT INTO callboard_waits VALUES ('default', 1, 1, 1, 0)")
    with pytest.raises(StoreError, match="needs an empty table callboard_waits"):
        migrate(url)


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["redis"])
def test_another_applications_keys_are_neither_taken_over_nor_removed(empty):
    with empty() as url, server(url) as admin:
        load("redis", url, FIRST)
        for key in ("{callboard}:packs", "{callboard}:later:default"):
            admin.hset(key, "tea", 3)
            with pytest.raises(StoreError, match="another application has one of that name"):
                migrate(url)
            assert (admin.hget("{callboard}:store", "schema"), admin.delete(key)) == (b"1", 1)
        theirs = [f"{{callboard}}:{name}" for name in ("plans", "limits", "news", "lines")]
        for key in theirs:
            admin.hset(key, "tea", 3)
        assert migrate(url).ledger.unreadable == ()
        assert admin.exists(*theirs) == len(theirs), "the first release had none of these"


@pytest.mark.parametrize("kind", STORES)
@pytest.mark.parametrize("begun", [False, True])
@pytest.mark.parametrize("later", [0, 1])
def test_a_format_that_was_never_released_is_refused_by_name(kind, url, begun, later):
    version = (2 if kind == "redis" else 11) + later
    if kind == "redis":
        with server(url) as admin:
            admin.hset("{callboard}:store", "schema", version + 1_000 * begun)
    else:
        execute(url, f"UPDATE callboard_schema SET version_num = '{version:04}'")  # noqa: S608 - a number
        execute(url, f"UPDATE callboard_store SET schema_version = {version + 1_000 * begun}")  # noqa: S608 - a number
    for operation in (migrate, opens):
        with pytest.raises(StoreError, match=f"schema version {version}, which was never released"):
            operation(url)


@contextmanager
def only_rows(kind, url):
    """The address of a user who may read and write rows, also of tables that are made later."""
    at = urlsplit(url)
    user = f"u{at.path[-12:]}"
    if kind == "postgresql":
        execute(
            url,
            RIGHTS.format(role=user)
            + f"""
            ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO {user};
            ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT USAGE ON SEQUENCES TO {user}""",
        )
    else:
        execute(
            url,
            f"""CREATE USER {user} IDENTIFIED BY 'few-rights';
            GRANT SELECT, INSERT, UPDATE, DELETE ON `{at.path[1:]}`.* TO {user}""",
        )
    try:
        yield urlunsplit(at._replace(netloc=f"{user}:few-rights@{at.hostname}:{at.port}"))
    finally:
        execute(url, f"DROP OWNED BY {user}; DROP ROLE {user}" if kind == "postgresql" else f"DROP USER {user}")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["postgresql", "mariadb"])
def test_an_administrator_changes_the_tables_and_a_user_carries_the_rows_over(kind, expected, url):
    with only_rows(kind, url) as user:
        with pytest.raises(StoreError, match="`callboard migrate --sql`"):
            migrate(user)
        assert asked(url, "SELECT version_num FROM callboard_schema") == [("0010",)]
        execute(url, administrators_sql(user))
        assert "not the whole migration" in administrators_sql(user)
        assert not opens(user)
        assert "callboard_plans" in migrate(user).left
        assert opens(user)
        execute(url, administrators_sql(user))
        assert (administrators_sql(user), migrate(user), all_of(user)) == ("", None, expected[1])
    assert "callboard_plans" not in {row[0] for row in tables(kind, url)}


# A database that is cluster alone -------------------------------------------------------------------------------------


@pytest.fixture
def cluster(kind, url):
    """Its term's number is 41, and that of its last lock 17."""
    if kind == "redis":
        with server(url) as admin:
            own = {b"cluster", b"members", b"member_infos", b"messages"}
            admin.delete(*(key for key in admin.scan_iter() if key.split(b":")[1] not in own))
            admin.hset("{callboard}:cluster", mapping={"id": "the-cluster", "number": 41, "lock_number": 17})
    else:
        execute(
            url,
            """UPDATE callboard_sessions SET ended_ms = 1; DELETE FROM callboard_cluster_nodes;
            UPDATE callboard_cluster SET cluster_id = 'the-cluster', number = 41, lock_number = 17, owner = 'busy-7',
                ttl_s = 600""",
        )
    return url


@pytest.mark.parametrize("kind", STORES)
def test_a_cluster_elsewhere_goes_on_with_its_id_and_numbers(cluster, tmp_path):
    with pytest.raises(QueueError, match="run `callboard migrate`"):
        open_cluster(cluster, SystemClock())
    assert [done.changed for done in migrate_all(f"sqlite:///{tmp_path}/jobs.db", cluster, print)] == [True, True]
    with closing(open_cluster(cluster, SystemClock())) as found:
        assert (found.cluster_id, found.nodes()) == ("the-cluster", ())
        assert (found.campaign("A", 30.0).number, found.acquire_lock("k", "A", 30.0).number > 17) == (42, True)


@pytest.mark.parametrize("kind", STORES)
def test_nothing_is_changed_while_the_clusters_lease_is_renewed(kind, cluster, tmp_path):
    store = f"sqlite:///{tmp_path}/jobs.db"
    load("sqlite", store, SECOND)

    def renew(_watching):
        if kind == "redis":
            with server(cluster) as admin:
                admin.hset("{callboard}:term", mapping={"owner": "busy-7", "ttl": 600_000, "ends": time.time_ns()})
        else:
            execute(cluster, "UPDATE callboard_cluster SET start_s = start_s + 1")

    with pytest.raises(Conflict, match="still at work: leader busy-7; stop all nodes"):
        migrate_all(store, cluster, renew)
    assert asked(store, "SELECT version_num FROM callboard_schema") == [("0010",)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["redis"])
def test_a_release_makes_no_second_cluster_on_a_migrated_or_a_new_server(cluster, empty, tmp_path):
    """Its cluster reads no schema."""
    code = "import sys; from callboard.stores import open_cluster; open_cluster(sys.argv[1], None)"
    env = os.environ | unpack(tmp_path, SECOND)
    migrate(cluster)
    with empty() as new:
        open_cluster(new, SystemClock()).close()
        for url in (cluster, new):
            done = subprocess.run(
                [sys.executable, "-c", code, url], env=env, text=True, capture_output=True, timeout=60, check=False
            )
            assert "WRONGTYPE" in done.stderr


# What can't be read ---------------------------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["sqlite"])
@pytest.mark.usefixtures("small_batches")
def test_damaged_rows_are_named_and_stop_no_others(expected, url):
    execute(
        url,
        """
        INSERT INTO callboard_schedules VALUES ('broken', '* * * * *', 'UTC', 'skip', 1, x'c1', 0, 1);
        INSERT INTO callboard_desired VALUES ('q', 'far', -1, 99);
        INSERT INTO callboard_plans VALUES (CAST(x'00ff' AS TEXT), 1, zeroblob(400), 0)""",
    )
    report = migrate(url).ledger
    assert [entry.partition(" (")[0] for entry in report.unreadable] == [
        "orders for slots: 'q on far'",
        r"workflows: '\x00\udcff'",
    ]
    assert report.carried == expected[0].carried | {"cron entries": expected[0].carried["cron entries"] + 1}
    with closing(open_store(url, SystemClock())) as store:
        assert "could not be read" in read_schedules(store, ["broken"])[0].unreadable


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["redis"])
def test_damaged_values_are_named_and_stop_no_others(expected, url):
    with server(url) as admin:
        for key in ("schedules", "limits", "plans", "rows", "unique"):
            admin.hset(f"{{callboard}}:{key}", "garbled", b"\xc1")
        admin.zadd("{callboard}:news", {b"garbled": 1})
        admin.zadd("{callboard}:gone", {b"garbled": 1})
    report = migrate(url).ledger
    assert sorted(entry.partition(" (")[0] for entry in report.unreadable) == [
        "forgotten ids: 'garbled'",
        "jobs: 'row garbled'",
        "keys with limits: 'garbled'",
        "news: 'garbled'",
        "unique keys: 'garbled'",
        "workflows: 'garbled'",
    ]
    assert report.carried == expected[0].carried | {"cron entries": expected[0].carried["cron entries"] + 1}


def spoil(kind, url):
    """The id of `holds-key`, the options of `chord~parts~1`, the limits of `stripe-2`."""
    if kind == "sqlite":
        execute(
            url,
            """UPDATE callboard_jobs SET id = CAST(CAST('holds-ke' AS BLOB) || x'ff' AS TEXT)
            WHERE id = 'holds-key'; UPDATE callboard_jobs SET unique_until = 9 WHERE id = 'chord~parts~1';
            DELETE FROM callboard_gated WHERE id = 'stripe-2'""",
        )
        return
    with server(url) as admin:
        holder, part = admin.hmget("{callboard}:ids", "holds-key", "chord~parts~1")
        admin.hset("{callboard}:rows", holder, admin.hget("{callboard}:rows", holder).replace(b"s-key", b"s-ke\xff"))
        admin.hset("{callboard}:jobs", part, b"\x01\x00\xc1")
        admin.hset("{callboard}:gated", "stripe-2", b"\xc1")


@pytest.mark.commit("redis")
@pytest.mark.parametrize("kind", ["sqlite", "redis"])
def test_damaged_jobs_are_named_and_go_to_the_failed_list(kind, url):
    spoil(kind, url)
    report = migrate(url).ledger
    ids = ["chord~parts~1", r"holds-ke\xff", "stripe-2"]
    assert sorted(entry.partition(" (")[0] for entry in report.damaged) == [ascii(job_id) for job_id in ids]
    jobs, _, feed, _ = all_of(url)
    assert {(jobs[job_id].state, decode_error(jobs[job_id].error).kind) for job_id in ids} == {
        (JobState.FAILED, "DamagedRow")
    }
    assert feed[-1] == ("chord~parts~1", JobState.FAILED, None)
    with closing(open_store(url, SystemClock())) as store:
        assert store.push([NewJob("next", "work", "q", b"\x80", unique="invoice:1")]).new == 1, "its key is free"


@pytest.mark.parametrize("kind", ["redis"])
def test_redis_keys_of_a_later_version_do_not_interfere(url):
    """On SQL that is test_migrations.py."""
    migrate(url)
    with server(url) as admin:
        admin.hset("{callboard}:store", "from_later", 7)
        admin.hset("{callboard}:notes:from_later", "one", b"\x80")
        with closing(open_store(url, SystemClock())) as store:
            assert store.push([NewJob("newer", "work", "q", b"\x80")]).new == 1
        assert (migrate(url), admin.hget("{callboard}:store", "from_later")) == (None, b"7")
