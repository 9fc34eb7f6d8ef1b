"""MariaDB and MySQL accept each statement; no frequent one reads all jobs, none waits for jobs it does not name."""

from __future__ import annotations

import re
from contextlib import closing, contextmanager

import pytest
from mariadbkit import KINDS, connect, database
from pymysql.err import MySQLError

from callboard.backends.store.sql.mariadb import connection as connections
from callboard.backends.store.sql.mariadb.address import parse_address
from callboard.backends.store.sql.mariadb.dialect import mariadb_dialect, mysql_dialect
from callboard.backends.store.sql.mariadb.literals import Listed, Many, Statement, Written

OF_KIND = {"mariadb": mariadb_dialect().statements, "mysql": mysql_dialect().statements}
STATEMENTS = OF_KIND["mariadb"]
JOBS = 12_000
FEW = 400
"""Rows that a statement may read: a list has 1,000 at least, and sessions hold 40 in all."""
LONG = {"operator.page_waits", "operator.page_ends", "board.lengths", "kv.lengths"}
"""Read all of the lists, the state or the kind that is asked for."""
WALKS = {"operator.scan_waits", "operator.scan_ends", "aging.ready_after"}
"""Walk over jobs in the order of their batches until they have enough: operators' statements."""
OWN_VALUES = {
    "notifications.send": [Listed([Many(["leader", 7, "me", 7])])],
    "notifications.wait": [Many(["leader"]), Many([7]), "me", 1, 0, 7, 1],
    "changes.end": [JOBS + 1, 0, 1, 4, *[0] * 12],
    "changes.live": [JOBS + 1, *[0] * 17],
    "changes.wait": ["q1", 7, JOBS + 1, 0, 1],
    "changes.move": ["q1", 7, JOBS + 1, 0, 1],
    "changes.complete": [0, 1, 0, 1, 7, 7, 0, 1, b""],
    "changes.complete_all": [Many([0, -1]), Many([1]), 7, 7],
    "damaged.mend": ["mended", "app.work", b"", 0],
    "feed.append": ["j7", 4, None],
    "leader.hold": [1, "q1", "pool", 1, 7, None, 0, 2, Written(f"ROW(1,{JOBS + 1},0,1,1),ROW(2,0,0,1,1)")],
    "producer.insert": [Listed([Many([0, "q1", "app.work", 0, 7, 7, None, None, b"", "new", None, b"", 1])])],
    "dispatch.assign": [1, "q1", "pool", 1, 7, JOBS + 1, 1],
}
"""Of statements whose values can't be inferred from what stands before them."""
PLACE = re.compile(r"(?:(LIMIT) |(\w+) (=|IN|<=|>=|>|<|<>) |\((?=\?\d* IS NULL))?\?(\d*)")
TEXTS = {
    "id": "j7",
    "queue": "q1",
    "line": "q1",
    "live_node": "n1",
    "unique_key": "k",
    "topic": "leader",
    "kind": "expires",
    "pool": "pool",
    "store_id": "another",
}
FILL = (
    """INSERT INTO callboard_packs (pack, due_ms, pushed_ms, at, jobs, priority, id, queue, name, options, bodies)
    SELECT seq, seq, seq, 0, 1, 0, concat('j', seq), 'q1', 'app.work', x'90', x'81a16180' FROM seq_1_to_{jobs}""",
    """INSERT INTO callboard_hands (hand, session, epoch, pack, assigned_ms, taken_ms, first, till, plain, alone,
        queue, pool)
    SELECT seq, seq % 2 + 6, 1, seq, 1, IF(seq % 4 < 2, 1, NULL), 0, 1, 1, 0, 'q1', 'pool' FROM seq_1_to_{jobs}
    WHERE seq % 300 = 1""",
    """INSERT INTO callboard_waits (line, place, pack, till, first)
    SELECT elt(seq DIV 2 % 4 + 1, 'q1', '/later', '/wait job step q1', 'q2'), seq, seq, 1, 0 FROM seq_1_to_{jobs}
    WHERE seq % 2 = 0""",
    """INSERT INTO callboard_ends (pack, finished_ms, first, till, state, results_until_ms, results)
    SELECT seq, seq, 0, 1, seq DIV 2 % 4 + 4, seq, x'01' FROM seq_1_to_{jobs} WHERE seq % 2 = 1 AND seq % 300 <> 1""",
    "INSERT INTO callboard_lives (pack, due_ms, place) SELECT seq, seq, 0 FROM seq_1_to_{jobs} WHERE seq % 3 = 0",
    """INSERT INTO callboard_notes (kind, id, version, line, place, data)
    SELECT 'expires', pack, 1, '', pack, x'' FROM callboard_waits""",
    "INSERT INTO callboard_queues (queue) VALUES ('q1'), ('q2')",
    """INSERT INTO callboard_sessions (session, node, boot_id, host, pid, version, socket, started_ms, counter, ttl_s,
        opened_ms)
    SELECT seq, concat('n', seq), '', '', 1, '', '', 1, 1, 1, 1 FROM seq_6_to_7""",
)
OF_JOBS = ("packs", "waits", "hands", "ends", "lives")
BY_PLACE = sorted(name for name, text in STATEMENTS.items() if "j.place" in text and "JSON_ARRAY" in text)
"""Find the runs of jobs that are named by their refs or ids."""
HEAD = f"{'a' * 28}*"
PAGE = range(1, 4096, 41)
"""Offsets all over a batch, and in each of its tables."""
READS_PER_JOB = 40
"""Most are of the statement's own temporary tables. The batch has 341 runs at least in a table that has any."""
RUNS = {
    "waits": "(line, place, pack, first, till) SELECT 'q1', 1, 1, {run}",
    "hands": """(hand, session, epoch, pack, assigned_ms, plain, alone, queue, pool, first, till)
        SELECT 1, 7, 1, 1, 1, 1, 0, 'q1', 'pool', {run}""",
    "ends": "(pack, finished_ms, state, first, till) SELECT 1, 1, 4, {run}",
}


@pytest.fixture(scope="module", params=KINDS)
def kind(request):
    return request.param


def fill(cursor, text: str) -> None:
    """Run a statement that reads one of MariaDB's sequence tables, which MySQL lacks."""

    def table(found: re.Match[str]) -> str:
        numbers = list(range(int(found[1]), int(found[2]) + 1, int(found[3] or 1)))
        return f"JSON_TABLE('{numbers}', '$[*]' COLUMNS (seq INT PATH '$')) AS numbers"

    cursor.execute(re.sub(r"seq_(\d+)_to_(\d+)(?:_step_(\d+))?", table, text))


@contextmanager
def filled(kind: str, jobs: int):
    """A database with so many jobs, and a cursor that is set up as the store's own."""
    with database(kind=kind) as url, closing(connections.connect(parse_address(url))) as raw, raw.cursor() as cursor:
        for text in FILL:
            fill(cursor, text.format(jobs=jobs))
        cursor.execute("ANALYZE TABLE " + ", ".join(f"callboard_{table}" for table in (*OF_JOBS, "notes")))
        yield url, cursor


@pytest.fixture(scope="module")
def cursor(kind: str):
    with filled(kind, JOBS) as (_, found):
        yield found


@pytest.fixture(scope="module", params=[(1, ("ends",)), (1, tuple(RUNS)), (4, tuple(RUNS))], ids=str)
def cut_up(request, kind: str):
    """A cursor, and the runs of the only batch: they have one length, and the tables take turns to have them."""
    length, tables = request.param
    with database(kind=kind) as url, closing(connections.connect(parse_address(url))) as raw, raw.cursor() as cursor:
        cursor.execute(
            """INSERT INTO callboard_packs (pack, due_ms, pushed_ms, at, jobs, priority, id, queue, name,
            options, bodies) VALUES (1, 0, 1, 0, 4096, 0, %s, 'q1', 'app.work', '', '')""",
            [HEAD],
        )
        for turn, table in enumerate(tables):
            rows = RUNS[table].format(run=f"seq, seq + {length}")
            fill(
                cursor,
                f"INSERT INTO callboard_{table} {rows} FROM seq_{turn * length}_to_4095_step_{length * len(tables)}",
            )
        yield cursor, [(tables[at // length % len(tables)], at - at % length, at - at % length + length) for at in PAGE]


def of_page(kind: str, name: str) -> str:
    """A statement about the jobs of `PAGE`."""
    by_id = "VARCHAR" in OF_KIND[kind][name]
    return Statement(OF_KIND[kind][name]).filled([Many([f"{at:04d}{HEAD}" if by_id else 4096 + at for at in PAGE])])


def parts_of(kind: str, name: str, number: int = 7, texts: dict[str, str] = TEXTS) -> list[str]:
    """A statement with values of the columns' kinds; limits, sessions and small numbers are always 7."""
    text = OF_KIND[kind][name]
    values: dict[int, object] = {}
    for place, (limit, column, how, numbered) in enumerate(PLACE.findall(text), 1):
        value = 7 if limit or column in {"state", "session", "idle", "paused"} else texts.get(column, number)
        if column in {"till", "first"} and how in {"=", "IN"} and "copy" not in name:
            value = int(column == "till")
        if how == "<" and column == "line":
            value = "q3"
        if column or int(numbered or place) not in values:
            values[int(numbered or place)] = Many([value, value]) if how == "IN" else value
    if text.startswith("DELETE") and "JSON_TABLE" in text:  # of batches, and offsets in them
        values = {1: Many([number, number]), 2: Many([int("lives" not in text)])}
        values = values if "?2" in text else {1: values[1]}
    elif "JSON_ARRAY" in text:  # of jobs by their ids, or by their refs
        values[1] = Many([f"0000{texts['id']}", f"0000{texts['id']}0"] if "VARCHAR" in text else [number * 4096])
    whole = Statement(text).filled(
        OWN_VALUES.get(name) or [values.get(place) for place in range(1, max(values, default=0) + 1)]
    )
    whole = whole if kind == "mysql" else whole.replace("ROW(", "(")
    return [whole] if text.startswith("BEGIN") else whole.split(";")


def rows_read(cursor) -> int:
    """So far, by this connection."""
    cursor.execute("SHOW SESSION STATUS WHERE variable_name LIKE 'Handler_read%' OR variable_name LIKE '%icp_attempts'")
    return sum(int(count) for _, count in cursor.fetchall())


def run(cursor, parts: list[str]) -> int:
    """Run a statement and undo it; how many rows it read."""
    cursor.execute("START TRANSACTION")
    try:
        first, before = rows_read(cursor), rows_read(cursor)  # to ask reads some, too
        for part in parts:
            cursor.execute(part)
        return rows_read(cursor) - before - (before - first)
    finally:
        cursor.execute("ROLLBACK")


@pytest.mark.ci
def test_the_server_accepts_each_statement_and_reads_few_rows(kind: str, cursor):
    read = {
        (name, number): run(cursor, parts_of(kind, name, number))
        for name in sorted(OF_KIND[kind])
        for number in (7, JOBS // 2)
    }  # at the beginning of an order, and deep within it
    assert {key: rows for key, rows in read.items() if rows > FEW and key[0] not in LONG | WALKS} == {}


@pytest.mark.parametrize("name", BY_PLACE)
def test_a_job_is_found_without_reading_the_other_runs_of_its_batch(kind: str, cut_up, name: str):
    cursor, _ = cut_up
    assert run(cursor, [of_page(kind, name)]) <= READS_PER_JOB * len(PAGE)


def test_the_run_that_is_found_is_the_one_that_has_the_job(kind: str, cut_up):
    cursor, runs = cut_up
    cursor.execute(of_page(kind, "finding.rows"))
    assert sorted(row[4:6] for row in cursor.fetchall()) == [(first, till) for _, first, till in runs]
    for table in RUNS:
        cursor.execute(of_page(kind, f"finding.lock_{table}"))
        assert list(cursor.fetchall()) == [(1, till) for where, _, till in runs if where == table]


@pytest.mark.parametrize("name", sorted(WALKS))
def test_a_walk_ends_when_it_has_enough(kind: str, cursor, name: str):
    values = {
        "operator.scan_waits": ["q1", JOBS // 2 * 4096, 7, "q1", "q1 ", "/alone q1", "/alone q1 "],
        "operator.scan_ends": ["q1", JOBS // 2 * 4096, 7, 4],
        "aging.ready_after": [JOBS // 2, JOBS, "q1", "/alone q1", 7, 1],
    }[name]
    assert run(cursor, [Statement(OF_KIND[kind][name]).filled(values)]) <= FEW


@pytest.mark.parametrize("name", [name for name in sorted(STATEMENTS) if name.startswith("finding.lock_")])
def test_jobs_are_locked_in_batch_order(kind: str, cursor, name: str):
    """Rows sorted after a join go through a temporary table, and were locked in arrival order."""
    (part,) = parts_of(kind, name)
    cursor.execute("EXPLAIN FORMAT = TRADITIONAL " + part)
    assert not [row for row in cursor.fetchall() if row[1] == "PRIMARY" and "temporary" in (row[-1] or "")]


@pytest.mark.ci
@pytest.mark.parametrize("jobs", [4, 40])
def test_no_statement_waits_for_jobs_that_it_does_not_name(kind: str, jobs: int):
    """Small tables are those that a planner likes to read whole."""
    with filled(kind, jobs) as (url, cursor), closing(connect(url)) as other, other.cursor() as holder:
        holder.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        holder.execute("START TRANSACTION")
        for table in OF_JOBS:
            holder.execute(f"SELECT * FROM callboard_{table} FOR UPDATE")  # noqa: S608 - ours
        waiting = []
        for name in sorted(set(OF_KIND[kind]) - WALKS):
            parts = [
                part.replace("session = 7", "session = 8") for part in parts_of(kind, name, 99, TEXTS | {"id": "j99"})
            ]
            try:
                run(cursor, parts)
            except MySQLError as error:
                waiting.append((name, error))
        assert waiting == []


@pytest.mark.parametrize("jobs", [4, 6, 12, 40])
def test_no_statement_about_some_rows_of_a_small_table_waits_for_the_others(kind: str, jobs: int):
    """If a statement names much of a table by key, the server prefers a full scan despite index hints."""
    with filled(kind, jobs) as (url, cursor), closing(connect(url)) as other, other.cursor() as holder:
        for text in (
            "waits (line, place, pack, till, first) SELECT 'q1', seq, seq, 1, 0",
            "ends (pack, finished_ms, first, till, state) SELECT seq, seq, 0, 1, 4",
            "lives (pack, due_ms, place) SELECT seq, seq, 0",
            (
                "hands (hand, session, epoch, pack, assigned_ms, taken_ms, first, till, plain, alone, queue, "
                "pool) SELECT seq, 7, 1, seq, 1, 1, 0, 1, 1, 0, 'q1', 'pool'"
            ),
        ):
            fill(cursor, f"REPLACE INTO callboard_{text} FROM seq_1_to_{jobs}")
        holder.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        holder.execute("START TRANSACTION")
        for table in OF_JOBS:
            holder.execute(f"SELECT * FROM callboard_{table} WHERE pack = 1 FOR UPDATE")  # noqa: S608 - ours
        waiting = []
        for name in sorted(name for name, text in STATEMENTS.items() if re.search(r"pack IN \?|JSON_ARRAY", text)):
            parts = [
                part.replace("place IN (3,3)", "place IN (0)")
                .replace("(3,3)", "(3,4)")
                .replace("(12288)", "(12288,16384)")
                for part in parts_of(kind, name, 3, TEXTS | {"id": "j3"})
            ]
            try:
                run(cursor, parts)
            except MySQLError as error:
                waiting.append((name, error))
        assert waiting == []


@pytest.mark.parametrize("kind", ["mysql"], indirect=True)
def test_no_lock_on_a_list_of_keys_scans_a_small_table(kind: str):
    locking = [name for name, text in OF_KIND[kind].items() if " IN ?" in text and re.search("^DELETE|UPDATE$", text)]
    assert len(locking) > 10
    with filled(kind, 4) as (_, cursor):
        for name in locking:
            (part,) = parts_of(kind, name)
            cursor.execute("EXPLAIN FORMAT = TRADITIONAL " + part.replace(" IN (", " IN ('2','4',"))
            assert cursor.fetchone()[4] == "range", name
