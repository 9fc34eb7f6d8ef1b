"""How PostgreSQL carries out the statements: none that acts often reads all jobs, however many there are."""

from __future__ import annotations

import re
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from kit import eventually
from postgresqlkit import WAIT_S, edit, opened, prepare
from servers import shared

from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.backends.store.sql.postgresql.connection import PostgresqlConnection
from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.core.records import JobState, NewJob

if TYPE_CHECKING:
    from collections.abc import Iterator

NOT_HERE = {"store.set_anchor", "store.wakes", "store.not_idle", "leader.next_jobs", "leader.next_n",
            "leader.isolated_job", "leader.draw_tokens", "producer.inserted_since"}
"""Common statements that this dialect has others for."""
STATEMENTS = {name: text for name, text in postgresql_dialect().statements.items()
              if name not in NOT_HERE}
RARE = {"operator.scan_page", "aging.waiting_after", "aging.last_n", "operator.last_n", "producer.last_n"}
"""Walk over all rows, in order, from one place on: operators' statements."""


@pytest.fixture(scope="module")
def connection() -> Iterator[PostgresqlConnection]:
    with shared.database("postgresql", prepare) as url:
        # a busy machine may stand still for long
        connection = PostgresqlConnection(PostgresqlAddress(url, WAIT_S), WAIT_S)
        yield connection
        connection.close()


def plan(connection: PostgresqlConnection, statement: str) -> dict[str, Any]:
    """The plan that is made once for all values."""
    used = {int(number) for number in re.findall(r"\$(\d+)", statement)}
    values = max(used, default=0)
    kinds = ", ".join("unknown" if number in used else "bigint" for number in range(1, values + 1))
    raw = connection.raw
    raw.execute(f"PREPARE planned{f' ({kinds})' if values else ''} AS {statement}", prepare=False)
    try:
        given = f" ({', '.join(['NULL'] * values)})" if values else ""
        (found,) = raw.execute(f"EXPLAIN (FORMAT JSON) EXECUTE planned{given}", prepare=False).fetchone()
    finally:
        raw.execute("DEALLOCATE planned", prepare=False)
    return found[0]["Plan"]


def nodes(plan: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield plan
    for below in plan.get("Plans", ()):
        yield from nodes(below)


def test_no_statement_reads_all_jobs(connection):
    for name, node in [(name, node) for name, text in STATEMENTS.items() for node in nodes(plan(connection, text))]:
        if node.get("Relation Name") != "callboard_jobs" or node["Node Type"] == "ModifyTable":
            continue
        assert node["Node Type"] != "Seq Scan", f"{name} reads the whole table"
        whole = node.get("Index Name") == "callboard_jobs_pkey" and "Index Cond" not in node
        assert not whole or name in RARE, f"{name} reads the whole table in the order of its key"


@pytest.mark.parametrize(("name", "index"), [
    ("leader.choose", "ready"), ("leader.claim_jobs", "pkey"), ("leader.claim_n", "pkey"), ("leader.due", "delayed"),
    ("leader.next_expiry", "expires"),
    ("leader.idle_queues", "ready"), ("node.assigned_jobs", "held"), ("changes.rows_held", "held"),
    ("operator.assigned_of_queue", "held"), ("leader.sessions", "alone"),
    ("leader.session_for", "alone"), ("changes.rows_expired", "expires"), ("prune.older", "over"),
    ("prune.carrying", "over"), ("prune.sample", "pkey"), ("prune.drop_results", "results"),
    ("leader.ready", "ready"), ("bells.missed", "ready"), ("producer.known_ids", "id"),
])
def test_each_hot_statement_goes_by_its_index(connection, name, index):
    used = {node.get("Index Name") for node in nodes(plan(connection, STATEMENTS[name]))}
    assert f"callboard_jobs_{index}" in used


@pytest.mark.parametrize("state", [JobState.FAILED, JobState.DELAYED])
def test_a_page_of_few_jobs_passes_by_all_others_that_came_later(state):
    with shared.database("postgresql", prepare) as url:
        columns = "n, id, queue, state, has_failed_hook, priority, rank, due_ms, pushed_ms, finished_ms, name, body"
        edit(url, f"""INSERT INTO callboard_jobs ({columns})
                  SELECT n, n, 'q', CASE WHEN n <= 1000 THEN {state:d} ELSE 4 END, 0, 0, 0, n, n, n, 'app.work', ''
                  FROM generate_series(1, 20000) n""",  # noqa: S608 - our own words
             "ANALYZE callboard_jobs")
        with closing(PostgresqlConnection(PostgresqlAddress(url, 5.0), 5.0)) as connection:
            name = {JobState.FAILED: "page_over", JobState.DELAYED: "page_delayed"}[state]
            used = {node.get("Index Name") for node in nodes(plan(connection, STATEMENTS[f"operator.{name}"]))}
            assert used == {None, f"callboard_jobs_{name.removeprefix('page_')}"}


@pytest.mark.parametrize("drop", [lambda store: store.purge("b"), lambda store: store.forget_failed(None, "b")],
                         ids=["delayed", "failed"])
def test_to_drop_a_queues_jobs_reads_those_of_others_once_however_many_batches_it_takes(monkeypatch, drop, request):
    monkeypatch.setattr("callboard.backends.store.sql.operator.BATCH_ROWS", 10)
    fetched = "SELECT idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'callboard_jobs'"
    with shared.database("postgresql", prepare) as url:
        [(before,)] = edit(url, fetched)  # by who had this database earlier
        with closing(opened(url)) as store:
            store.push([NewJob(f"{queue}{n}", "app.work", queue, b"\x81\xa1a\x80", delay_s=delay_s + n)
                        for queue, jobs, delay_s in (("a", 1_000, 60), ("b", 100, 6_000)) for n in range(jobs)])
            if "failed" in request.node.name:
                edit(url, "UPDATE callboard_jobs SET state = 5, finished_ms = due_ms - 100000000")
            assert drop(store) == 100
        ours = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'callboard'"
        eventually(lambda: not edit(url, ours), WAIT_S, "its connections have told what they read, and ended")
        [(read,)] = edit(url, fetched)
        assert read - before < 3_000


def test_who_waits_for_a_result_writes_the_job_once_however_often_it_looks():
    with shared.database("postgresql", prepare) as url, closing(opened(url)) as store:
        store.push([NewJob("a", "app.work", "q", b"\x81\xa1a\x80")])
        store.await_end("a")
        written = edit(url, "SELECT awaited, ctid FROM callboard_jobs")
        store.await_end("a")
        assert edit(url, "SELECT awaited, ctid FROM callboard_jobs") == written
        assert written[0][0] == 1


@pytest.mark.parametrize("name", ["leader.choose", "leader.due", "prune.carrying"])
def test_the_order_of_jobs_is_the_indexes(connection, name):
    assert "Sort" not in {node["Node Type"] for node in nodes(plan(connection, STATEMENTS[name]))}
