"""SQLite's query plans: no frequent statement reads all jobs, however many there are."""

import re
import sqlite3
from contextlib import closing
from importlib.resources import files

import pytest
from sqlitekit import opened

from callboard.backends.store.sql.sqlite.dialect import sqlite_dialect

PACKAGE = files("callboard.backends.store.sql")
STATEMENTS = sqlite_dialect().statements
RARE = {"operator.scan_ends", "operator.scan_waits", "aging.ready_after"}
"""Walk over all rows, in order, from one position on: operators' statements."""
LARGE = re.compile(r"callboard_(packs|waits|hands|ends|lives|notes|keys)")


@pytest.fixture(scope="module")
def connection(tmp_path_factory):
    path = tmp_path_factory.mktemp("plans") / "jobs.db"
    opened(path).close()
    with closing(sqlite3.connect(path)) as connection:
        yield connection


def steps(connection, statement: str) -> list[str]:
    return [row[3] for row in connection.execute(f"EXPLAIN QUERY PLAN {statement}", (1,) * statement_values(statement))]


def test_no_statement_reads_a_whole_table(connection):
    """Each is searched by the first columns of one of its own indexes; a scan is of a list, or of what was selected."""
    wrong = {}
    for name, text in STATEMENTS.items():
        plan = steps(connection, text)
        selected = {step.split()[1] for step in plan if step.startswith(("CO-ROUTINE", "MATERIALIZE"))}
        large = {*re.findall(rf"{LARGE.pattern} ([a-z])\b", text)}
        names = {alias for _, alias in large} - selected
        for step in plan:
            verb, what, *_ = *step.split(), ""
            walks = name not in RARE and re.search(r"\((pack|rowid)[<>]", step)
            if (what in names or LARGE.fullmatch(what)) and (verb == "SCAN" or "AUTOMATIC" in step or walks):
                wrong[name] = plan
    # The first walks over what a push has just written, the second is for damaged rows.
    assert wrong.keys() == {"producer.inserted_since", "damaged.free_keys"}, wrong


def statement_values(statement: str) -> int:
    numbered = [int(number) for number in re.findall(r"\?(\d+)", statement)]
    return max(numbered) if numbered else statement.count("?")


@pytest.mark.parametrize(
    "name", ["leader.choose", "leader.due", "board.head", "board.head_from", "board.lists_after", "prune.carrying"]
)
def test_the_order_of_jobs_is_the_indexes(connection, name):
    """Only the rows selected up to the limit are sorted."""
    statement = STATEMENTS[name]
    sorts = [
        row
        for row in connection.execute(f"EXPLAIN QUERY PLAN {statement}", (1,) * statement_values(statement))
        if "TEMP B-TREE" in row[3]
    ]
    selects_first = steps(connection, statement)[0].startswith(("CO-ROUTINE", "MATERIALIZE"))
    assert [row for row in sorts if row[1] or not selects_first] == []


@pytest.mark.parametrize("name", [name for name, text in STATEMENTS.items() if "till > j.place" in text])
def test_the_index_leads_to_a_jobs_run_and_not_only_to_its_batch(connection, name):
    searches = [step for step in steps(connection, STATEMENTS[name]) if "(pack=? AND till>?)" in step]
    assert len(searches) == STATEMENTS[name].count("till > j.place")
