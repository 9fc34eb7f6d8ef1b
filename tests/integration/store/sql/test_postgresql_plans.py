"""PostgreSQL's query plans: no frequent statement reads all jobs, however many there are."""

from __future__ import annotations

import re
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from kit import eventually
from postgresqlkit import WAIT_S, edit, opened, prepare
from servers import shared
from storesteps import claim, node_of
from storesteps import plan as assigning

from callboard.backends.store.sql.job_row import AWAITED
from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.backends.store.sql.postgresql.connection import PostgresqlConnection
from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.core.records import Held, JobState, NewJob, Outcome, OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Iterator

NOT_HERE = {"store.set_anchor", "store.wakes", "store.not_idle"}
"""Common statements that this dialect has others for."""
STATEMENTS = {name: text for name, text in postgresql_dialect().statements.items() if name not in NOT_HERE}
LARGE = {f"callboard_{table}" for table in ("packs", "waits", "hands", "ends", "lives")}
AT_ITS_END = {"operator.last_batch", "sequences.behind", "bounded.marks"}
"""Read the last entry of an index."""
NO_SEARCH = {"ModifyTable", "Tid Scan"}


@pytest.fixture(scope="module", params=["new", "empty", "small"])
def connection(request) -> Iterator[PostgresqlConnection]:
    """Plans are kept while tables grow: so they must do whatever the tables were like when they were made."""
    with shared.database("postgresql", prepare) as url:
        if request.param == "small":
            with closing(opened(url)) as store:
                epoch, session = store.begin_term(claim()), node_of(store)
                store.push([NewJob(name, "app.work", "q", b"\x80") for name in "abc"])
                store.assign(epoch, assigning(session, 1))
                store.await_end("a")
                store.cancel("b")
        if request.param != "new":
            edit(url, "VACUUM ANALYZE")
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


def first_columns(connection: PostgresqlConnection) -> dict[str, str]:
    """Of each index."""
    return dict(connection.run("SELECT indexrelid::regclass::text, pg_get_indexdef(indexrelid, 1, true) FROM pg_index"))


@pytest.mark.ci
def test_no_statement_reads_a_whole_table(connection):
    first, wrong = first_columns(connection), set()
    for name, node in [(name, node) for name, text in STATEMENTS.items() for node in nodes(plan(connection, text))]:
        if node.get("Relation Name") not in LARGE or node["Node Type"] in NO_SEARCH or name in AT_ITS_END:
            continue
        index = node.get("Index Name")
        if index is None or not re.search(rf"\b{first[index]}\b", node.get("Index Cond", "")):
            wrong.add((name, node["Relation Name"], index))
    assert wrong == set()


@pytest.mark.ci
@pytest.mark.parametrize(
    ("name", "index"),
    [
        ("leader.choose", "waits_line"),
        ("leader.assigned", "hands_pkey"),
        ("leader.due", "waits_line"),
        ("leader.next_expiry", "notes_line"),
        ("leader.idle_queues", "waits_line"),
        ("node.assigned_jobs", "hands_session"),
        ("finding.lock_hands_of", "hands_session"),
        ("operator.assigned_of_queue", "hands_session"),
        ("leader.sessions", "hands_alone"),
        ("leader.pools_of", "hands_alone"),
        ("prune.older", "ends_over"),
        ("prune.carrying", "ends_over"),
        ("prune.sample", "ends_pkey"),
        ("prune.drop_results", "ends_results"),
        ("leader.ready", "waits_line"),
        ("notifications.missed", "waits_line"),
        ("producer.known_ids", "packs_id"),
        ("cuts.leave_waits", "waits_pkey"),
        ("changes.complete_held", "hands_pkey"),
        ("board.ended_flows", "ends_pkey"),
        ("finding.hands", "hands_pkey"),
        ("leader.long_ranges", "waits_line"),
        ("finding.rows_by_id", "packs_id"),
        ("finding.tracked", "lives_pkey"),
        ("finding.new_waiters", "packs_id"),
        ("changes.count_attempt", "lives_pkey"),
    ],
)
def test_each_hot_statement_goes_by_its_index(connection, name, index):
    used = {node.get("Index Name") for node in nodes(plan(connection, STATEMENTS[name]))}
    assert f"callboard_{index}" in used


@pytest.mark.ci
@pytest.mark.parametrize("name", [name for name, text in STATEMENTS.items() if "till > j.place" in text])
def test_the_index_leads_to_a_jobs_run_and_the_search_ends_there(connection, name):
    below = [node["Plans"][0] for node in nodes(plan(connection, STATEMENTS[name])) if node["Node Type"] == "Limit"]
    searches = [node for node in below if re.search(r"pack = .*till > ", node.get("Index Cond", ""))]
    assert len(searches) == STATEMENTS[name].count("till > j.place")


def test_a_page_of_few_jobs_passes_by_all_others_that_came_later():
    with shared.database("postgresql", prepare) as url:
        edit(
            url,
            """INSERT INTO callboard_ends (pack, first, till, state, finished_ms)
                  SELECT n, 0, 1, CASE WHEN n <= 1000 THEN 5 ELSE 4 END, n FROM generate_series(1, 20000) n""",
            """INSERT INTO callboard_waits (pack, first, till, line, place)
             SELECT n, 0, 1, CASE WHEN n <= 1000 THEN '/later' ELSE 'q' END, n FROM generate_series(1, 20000) n""",
            "ANALYZE callboard_ends, callboard_waits",
        )
        with closing(PostgresqlConnection(PostgresqlAddress(url, 5.0), 5.0)) as connection:
            for name, index in (
                ("page_ends", "ends_over"),
                ("page_waits", "waits_line"),
                ("scan_ends", "ends_pkey"),
                ("scan_waits", "waits_pkey"),
            ):
                used = {node.get("Index Name") for node in nodes(plan(connection, STATEMENTS[f"operator.{name}"]))}
                assert used == {None, f"callboard_{index}", "callboard_packs_pkey"}, name


@pytest.mark.ci
@pytest.mark.parametrize(
    "drop", [lambda store: store.purge("b"), lambda store: store.forget_failed(None, "b")], ids=["delayed", "failed"]
)
def test_to_drop_a_queues_jobs_reads_those_of_others_once_however_many_batches_it_takes(monkeypatch, drop, request):
    monkeypatch.setattr("callboard.backends.store.sql.operator.BATCH_ROWS", 10)
    fetched = "SELECT idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'callboard_packs'"
    with shared.database("postgresql", prepare) as url:
        [(before,)] = edit(url, fetched)  # by who had this database earlier
        with closing(opened(url)) as store:
            store.push(
                [
                    NewJob(f"{queue}{n}", "app.work", queue, b"\x81\xa1a\x80", delay_s=delay_s + n)
                    for queue, jobs, delay_s in (("a", 1_000, 60), ("b", 100, 6_000))
                    for n in range(jobs)
                ]
            )
            if "failed" in request.node.name:
                edit(
                    url,
                    """WITH gone AS (DELETE FROM callboard_waits RETURNING pack, place)
                     INSERT INTO callboard_ends (pack, first, till, state, finished_ms)
                     SELECT pack, 0, 1, 5, place - 100000000 FROM gone""",
                )
            assert drop(store) == 100
        ours = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'callboard'"
        eventually(lambda: not edit(url, ours), WAIT_S, "its connections have told what they read, and ended")
        [(read,)] = edit(url, fetched)
        assert read - before < 3_000


def test_result_waiter_writes_the_job_once_however_often_it_polls():
    with shared.database("postgresql", prepare) as url, closing(opened(url)) as store:
        store.push([NewJob("a", "app.work", "q", b"\x81\xa1a\x80")])
        store.await_end("a")
        query = "SELECT l.flags, l.ctid, w.xmax::text FROM callboard_lives l JOIN callboard_waits w USING (pack)"
        written = edit(url, query)
        store.await_end("a")
        assert edit(url, query) == written, "nor is it locked"
        assert written[0][0] == AWAITED


def test_a_job_that_goes_its_usual_way_changes_no_batch_and_has_no_life():
    with shared.database("postgresql", prepare) as url, closing(opened(url)) as store:
        epoch, session = store.begin_term(claim()), node_of(store)
        store.push([NewJob(f"job-{number}", "app.work", "q", b"\x80") for number in range(10)])
        query = "SELECT ctid, xmax::text FROM callboard_packs ORDER BY pack"
        pushed = edit(url, query)
        for count in (1, 9):
            store.assign(epoch, assigning(session, count))
            jobs = [Held(one.ref, one.id, one.token) for one in store.take(session, ("q",))]
            store.mark_started(session, jobs)
            store.finish(session, [Outcome(one, OutcomeKind.COMPLETED) for one in jobs])
        assert [one.attempts for one in store.jobs(JobState.COMPLETED, None, 99)] == [1] * 10
        assert edit(url, query) == pushed
        assert edit(url, "SELECT * FROM callboard_lives") == []


@pytest.mark.parametrize(
    "name",
    [
        "leader.choose",
        "leader.due",
        "board.head",
        "board.head_from",
        "board.heads",
        "board.lists_after",
        "board.lengths",
        "prune.carrying",
    ],
)
def test_the_order_of_jobs_is_the_indexes(connection, name):
    """Only the rows selected up to the limit are sorted."""
    limits = [node for node in nodes(plan(connection, STATEMENTS[name])) if node["Node Type"] == "Limit"]
    assert limits
    assert not [node for limit in limits for node in nodes(limit) if "Sort" in node["Node Type"]]
