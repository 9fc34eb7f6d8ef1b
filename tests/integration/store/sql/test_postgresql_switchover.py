"""A switch-over to a logical replica: it has every row, and none of the sequences' values."""

from __future__ import annotations

import pytest
import servers
from kit import eventually
from postgresqlkit import WAIT_S, cut, edit, opened, prepare
from servers import shared
from storesteps import claim, node_of, plan

from callboard.backends.store.sql import migrate_tables
from callboard.core.errors import StoreError
from callboard.core.records import JobState, NewJob

SEQUENCES = "callboard_packs_n", "callboard_hands_n", "callboard_sessions_session_seq", "callboard_news_n_seq"


def job(job_id: str, **options: object) -> NewJob:
    return NewJob(job_id, "app.work", "q", b"\x80", **options)


@pytest.fixture
def url():
    with shared.database("postgresql", prepare) as found:
        yield found


def switch_over(url: str) -> None:
    """As the replica is: sequences restart, and all connections have ended."""
    edit(url, *(f"ALTER SEQUENCE {name} RESTART" for name in SEQUENCES))
    cut(url)


def test_push_after_a_switchover_is_stored(url):
    store = opened(url)
    store.push([job(f"old-{number}") for number in range(20)])
    switch_over(url)
    for number in range(3):
        assert store.push([job(f"new-{number}")]).new == 1
    assert store.job("new-2").state is JobState.READY
    assert [one.id for one in store.jobs(JobState.READY, None, 2)] == ["new-2", "new-1"], "numbers go on"
    store.close()


def test_rows_that_come_after_the_connections_do_no_harm(url):
    store = opened(url)
    store.push([job(f"old-{number}") for number in range(20)])
    edit(url, f"ALTER SEQUENCE {SEQUENCES[0]} RESTART")
    assert store.push([job("a"), job("b", unique="k")]).new == 2
    assert store.push([job("c", unique="k")]).ids == ("b",)
    store.close()


def test_the_change_feed_goes_on_after_its_waiting_rows(url):
    add = "INSERT INTO callboard_news (id, state) VALUES ('a', 1) RETURNING n"
    edit(url, "ALTER SEQUENCE callboard_news_n_seq RESTART", add)
    switch_over(url)
    opened(url).close()
    assert edit(url, add) == [(2,)]
    assert {name for (name,) in edit(url, "SELECT sequencename FROM pg_sequences")} == set(SEQUENCES)


def test_tokens_go_on_growing_within_a_term(url):
    store = opened(url)
    epoch, session = store.begin_term(claim()), node_of(store)
    store.push([job(f"a{number}") for number in range(4)])
    store.assign(epoch, plan(session, 2))
    before = max(taken.token for taken in store.take(session, ("q",)))
    switch_over(url)
    store.assign(epoch, plan(session, 2))
    assert min(taken.token for taken in store.take(session, ("q",))) > before
    store.close()


def test_a_node_that_comes_gets_a_session_of_its_own(url):
    store = opened(url)
    before = {node_of(store, name) for name in "abcdefghij"}
    switch_over(url)
    assert node_of(store, "n1") not in before
    store.close()


def test_missing_sequence_permission_names_who_has_it(url):
    store = opened(url)
    store.push([job(f"old-{number}") for number in range(20)])
    store.close()
    edit(
        url,
        "DROP ROLE IF EXISTS few_rights",
        "CREATE ROLE few_rights LOGIN PASSWORD 'w0rker'",
        "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO few_rights",
        "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO few_rights",
    )
    worker = url.replace(url.partition("//")[2].partition("@")[0], "few_rights:w0rker")
    opened(worker).close()
    switch_over(url)
    with pytest.raises(StoreError, match="run `callboard migrate` as the tables' owner"):
        opened(worker)
    migrate_tables("postgresql", url)
    store = opened(worker)
    assert store.push([job("new")]).new == 1
    store.close()
    edit(url, "DROP OWNED BY few_rights", "DROP ROLE few_rights")


@pytest.mark.slow
def test_with_the_replication_of_the_server_itself():
    """Rows are copied, then follow; the program goes on at the replica."""
    with servers.postgresql(settings={"wal_level": "logical"}) as server:
        edit(server.url, "CREATE DATABASE replica")
        source, replica = server.url, server.url_of("replica")
        store = opened(source)
        store.push([job(f"old-{number}") for number in range(5)])
        prepare(replica)
        tables = edit(replica, "SELECT tablename FROM pg_tables WHERE schemaname = 'public'")
        edit(replica, f"TRUNCATE {', '.join(name for (name,) in tables)}")
        edit(
            source,
            "CREATE PUBLICATION jobs FOR ALL TABLES",
            "SELECT pg_create_logical_replication_slot('jobs', 'pgoutput')",
        )
        edit(
            replica,
            f"CREATE SUBSCRIPTION jobs CONNECTION '{source}' PUBLICATION jobs "
            "WITH (create_slot = false, slot_name = 'jobs')",
        )
        store.push([job(f"later-{number}") for number in range(5)])
        copied = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'"
        eventually(lambda: edit(replica, copied) == [(0,)], WAIT_S, "all tables are there")
        eventually(lambda: edit(replica, "SELECT count(*) FROM callboard_packs") == [(10,)], WAIT_S, "all jobs, too")
        store.close()
        edit(
            replica,
            "ALTER SUBSCRIPTION jobs DISABLE",
            "ALTER SUBSCRIPTION jobs SET (slot_name = NONE)",
            "DROP SUBSCRIPTION jobs",
        )
        moved = opened(replica)
        assert [moved.push([job(f"new-{number}")]).new for number in range(3)] == [1, 1, 1]
        assert len(moved.jobs(JobState.READY, None, 100)) == 13
        moved.close()
