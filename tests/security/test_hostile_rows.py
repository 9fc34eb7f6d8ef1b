"""S6: what somebody wrote into a SQL store's rows ends on the failed list or is refused; nodes live, other jobs run.

Redis, whose rows are bytes of ours, has test_redis_hostile.py; the clusters' rows and keys have
theirs in tests/integration/cluster/test_cluster_sqlite.py and tests/conformance.
"""

from __future__ import annotations

import math
import sqlite3
from contextlib import closing

import msgpack
import pytest
from clikit import Place, queue_of
from kit import eventually
from sqlrows import JOBS

import callboard
from callboard.backends.clock import SystemClock
from callboard.backends.store.sql import open_sqlite
from callboard.core.errors import StoreError
from callboard.core.records import (
    Assignment,
    NewJob,
    NodeInfo,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)
from callboard.core.storage.batches import BatchOptions

LARGE = 2**62
BODIES = {
    "empty": b"",
    "no msgpack": b"\xc1\xc1",
    "cut": b"\x81\xa1",
    "a number": b"\x07",
    "a list": b"\x93\x01\x02\x03",
    "a bomb": b"\xdd\xff\xff\xff\xff",
    "nested": b"\x91" * 5_000,
    "an extension": msgpack.packb(msgpack.ExtType(5, b"x")),
    "a pickle": b"cos\nsystem\n(S'true'\ntR.",
    "arguments that are no map": b"\x81\xa1a\xc3",
    "too large": b"\xc6" + bytes(2 << 20),
}
"""Not among them: arguments that the job does not take. Newer code may, so these wait (test_rolling_deploy.py)."""
OPTIONS = {
    "backoff": ([0.0] * 4, b"\xff" * 32, [math.nan, -1.0, math.inf, 9.0]),
    "timeout_s": (-1.0, 0.0, math.inf, 1e308),
    "max_attempts": (0, -5, LARGE),
    "result_ttl_ms": (-LARGE, LARGE, 2**64 - 1),
    "sealed_name": ("\x1b[31m",),
}
UNREADABLE = (
    b"",
    b"\xc1",
    b"\xdd\xff\xff\xff\xff",
    b"\x91" * 4_000,
    b"\x90",
    bytes(100_000),
    *(
        msgpack.packb(BatchOptions()._replace(**{option: value}))
        for option, value in (("at_most_once", 99), ("at_most_once", -1), ("has_failed_hook", 77), ("unique_until", 77))
    ),
)
"""Options with which a job must not run."""
COLUMNS = {
    "packs.name": ("os:system", "os.system", "../x", "\x1b[31mred\x1b[0m", "x" * 100_000, ""),
    "packs.options": (
        *UNREADABLE,
        *(
            msgpack.packb(BatchOptions()._replace(**{option: value}))
            for option, values in OPTIONS.items()
            for value in values
        ),
    ),
    "packs.pushed_ms": (-LARGE, LARGE),
    "packs.priority": (-LARGE, LARGE),
    "packs.gate": (b"\xc1",),
    "lives.attempts": (-LARGE, LARGE),
    "lives.losses": (-1, LARGE),
    "lives.doubts": (-LARGE, LARGE),
    "lives.flags": (-2, LARGE),
    "lives.hand": (LARGE,),
    "lives.history": (b"\xc1", b"\xdd\xff\xff\xff\xff"),
    "lives.error": (b"\xc1",),
    "lives.node": ("\x1b[31m",),
}
ENTRIES = (
    ("progress", "job-0", "job-0"),
    ("expires", "job-0", ""),
    ("expires", "9" * 30, ""),
    ("expires", "999999", ""),
)
"""Kind, id and list of entries that no store operation wrote."""


GOOD = 20
COMPLETED, FAILED, HELD, TERMINAL = 4, 5, (2, 3), (4, 5, 6)


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def spoil(db: sqlite3.Connection, job_id: str, column: str, sql: str, *values: object) -> None:
    """Set a column, named with its table, of one job."""
    table, _, column = column.partition(".")
    ((batch,),) = db.execute("SELECT pack FROM callboard_packs WHERE id = ?", (job_id,))
    if table == "lives":
        db.execute("INSERT OR IGNORE INTO callboard_lives (pack, place, due_ms) VALUES (?, 0, 1)", (batch,))
    db.execute(f"UPDATE callboard_{table} SET {column} = {sql} WHERE pack = ?", (*values, batch))  # noqa: S608 - ours


class Planted:
    """Jobs in a file, with hostile values in their rows.

    Attributes:
        good: ids of those that were left alone.
        bodies: by id: what was planted in place of the arguments.
        unreadable: ids of those whose options can't be read.
        others: by id: what else was planted.
    """

    def __init__(self, path) -> None:
        hostile = [("packs.bodies", body) for body in BODIES.values()]
        hostile += [(column, value) for column, values in COLUMNS.items() for value in values]
        ids = [f"job-{n}" for n in range(len(hostile) + GOOD)]
        with closing(open_sqlite(str(path), clock=SystemClock())) as store:
            store.push([NewJob(one, "send_email", "emails", msgpack.packb({"a": {"to": one}})) for one in ids])
        self.path, self.good = path, ids[len(hostile) :]
        self.bodies = dict(zip(ids, BODIES.values(), strict=False))
        self.unreadable = [
            one
            for one, (column, value) in zip(ids, hostile, strict=False)
            if column == "packs.options" and value in UNREADABLE
        ]
        self.others = {
            one: f"{column.partition('.')[2]}={value!r}"[:80]
            for one, (column, value) in zip(ids, hostile, strict=False)
            if one not in self.bodies
        }
        with closing(sqlite3.connect(path)) as db:
            for one, (column, value) in zip(ids, hostile, strict=False):
                spoil(db, one, column, "?", value)
            spoil(db, "job-0", "lives.flags", "4")
            db.executemany(
                "INSERT INTO callboard_notes (kind, id, line, version, place, data) VALUES (?, ?, ?, 1, 1, x'c1')",
                ENTRIES,
            )
            db.commit()

    def of(self, what: str) -> str:
        """The job in which that was planted."""
        return next(one for one, planted in self.others.items() if planted.startswith(what))

    def states(self) -> dict[str, int]:
        """Of each job."""
        with closing(sqlite3.connect(self.path, timeout=10)) as db:
            return dict(db.execute(f"SELECT id, state FROM {JOBS}"))  # noqa: S608 - ours


@pytest.mark.slow
def test_hostile_rows_fail_alone_and_the_node_and_other_jobs_go_on(place):
    planted = Planted(place.folder / "callboard.db")
    with place.node("--queue", "emails:4") as node:

        def done(ids):
            states = planted.states()
            return all(states[one] in TERMINAL for one in ids)

        eventually(lambda: done(planted.good), 20.0, "the good ones have ended")
        eventually(lambda: done(planted.bodies), 20.0, "those of bad arguments have ended")
        eventually(lambda: done(planted.unreadable), 20.0, "those without options have ended")
        eventually(lambda: not any(planted.states()[one] in HELD for one in planted.others), 20.0, "no other is held")
        shown = [place.run("job", planted.of(what)) for what in ("name='\\x1b[31m", "history=b'\\xdd", "node='\\x1b")]
        kinds = {row["id"]: row["error_kind"] for row in place.run("failed", "list", "--json", "--limit", "99").json}
        assert "progress can't be read" in place.ok("job", "job-0")
        assert node.process.poll() is None
        assert [event for event in node.events if event["event"].startswith(("supervisor.actor", "child.died"))] == []
    sent = (place.folder / "sent.txt").read_text().splitlines()
    assert {f"{one} 1" for one in planted.good} <= set(sent)
    assert {kinds[one] for one in planted.unreadable} == {"DamagedRow"}
    assert not {line.split()[0] for line in sent}.intersection(planted.unreadable), "none of them has run"
    with closing(sqlite3.connect(planted.path)) as db:
        assert db.execute("SELECT id FROM callboard_notes WHERE kind = 'expires'").fetchall() == []
    states = planted.states()
    assert {states[one] for one in planted.good} == {COMPLETED}
    assert {one: state for one, state in states.items() if one in planted.bodies and state != FAILED} == {}
    assert [done.code for done in shown] == [0, 0, 0]
    assert "\x1b" not in "".join(done.out + done.err for done in shown)


NOT_UTF8 = "CAST(x'41ff' AS TEXT)"
OF_JOBS = ("packs.id", "packs.name", "packs.unique_key", "lives.node", "packs.queue")
ROWS = {
    "callboard_queues (queue)": NOT_UTF8,
    "callboard_keys (unique_key, id)": f"{NOT_UTF8}, {NOT_UTF8}",
    "callboard_notes (kind, id, version, line, place, data)": "), (".join(
        f"'{kind}', {NOT_UTF8}, 1, '', 0, x'c1'" for kind in ("cron", "desired", "draining", "minute")
    ),
    "callboard_sessions (node, boot_id, host, pid, version, socket, started_ms, counter, ttl_s, opened_ms)": (
        f"{NOT_UTF8}, {NOT_UTF8}, {NOT_UTF8}, 1, {NOT_UTF8}, {NOT_UTF8}, 0, 1, 1.0, 0"
    ),
    "callboard_notes (id, kind, version, line, place, data)": ", 1, '', 1 << 50, x'c1'), (".join(
        (f"{NOT_UTF8}, 'lock'", f"{NOT_UTF8}, 'member'", "'term', 'term', 1, '', 1 << 50, x'c1'")
    ),
}
COMMANDS = (
    ("status",),
    ("status", "--json"),
    ("jobs",),
    ("jobs", "--json"),
    ("failed", "list"),
    ("failed", "list", "--json"),
    ("schedule", "list"),
    ("doctor",),
    ("events", "--last", "5"),
)


@pytest.mark.slow
def test_texts_that_are_not_utf8_fail_alone_and_every_command_works(place):
    path, spoiled = place.folder / "callboard.db", {f"spoiled-{column[6:]}": column for column in OF_JOBS}
    good = [f"good-{number}" for number in range(GOOD)]
    with closing(open_sqlite(str(path), clock=SystemClock())) as store:
        store.push(
            [
                NewJob(one, "send_email", "emails", msgpack.packb({"a": {"to": one}}), unique=one)
                for one in (*spoiled, *good)
            ]
        )
    with closing(sqlite3.connect(path)) as db:
        for one, column in spoiled.items():
            spoil(db, one, column, NOT_UTF8)
        spoil(db, "spoiled-queue", "waits.line", NOT_UTF8)
        for table, values in ROWS.items():
            db.execute(f"INSERT INTO {table} VALUES ({values})")  # noqa: S608 - ours
        db.commit()
    with place.node("--queue", "emails:4") as node:
        ends = [*good, "spoiled-unique_key", "spoiled-node"]
        place.until("the others have run", lambda s: queue_of(s, "emails")["completed"] == len(ends))
        place.until("what can't be read has failed", lambda s: queue_of(s, "emails")["failed"] == 2)
        done = {command: place.run(*command) for command in COMMANDS}
        assert {command: one for command, one in done.items() if one.code or "Traceback" in one.err} == {}
        failed = {row["id"]: (row["name"], row["error_kind"]) for row in done["failed", "list", "--json"].json}
        assert failed == {r"A\xff": ("send_email", "DamagedRow"), "spoiled-name": (r"A\xff", "DamagedRow")}
        assert r"is not UTF-8 (A\xff)" in place.ok("failed", "show", r"A\xff")
        assert "no node serves queue" in place.ok("why", "spoiled-queue")
        place.ok("failed", "forget", r"A\xff", "spoiled-name")
        assert place.run("failed", "list", "--json").json == []
        assert [
            event for event in node.events if event["event"].startswith(("supervisor.actor", "dispatcher.term_e"))
        ] == []
    with closing(sqlite3.connect(path)) as db:
        left = [key for (key,) in db.execute("SELECT CAST(unique_key AS BLOB) FROM callboard_keys")]
    assert left == [b"spoiled-queue"], "the keys of jobs that have ended are free"


def test_programs_see_the_other_jobs_beside_one_with_an_absurd_time_or_result(tmp_path):
    url, ids = f"sqlite:///{tmp_path}/jobs.db", ("a", "b", "c", "d")
    with closing(callboard.connect(url)) as queue:
        queue.store.push([NewJob(one, "n", "q", b"\x80") for one in ids])
        with closing(sqlite3.connect(tmp_path / "jobs.db")) as db:
            db.execute("DELETE FROM callboard_waits WHERE pack < 4")
            db.executemany(
                "INSERT INTO callboard_ends (pack, first, till, state, finished_ms) VALUES (?, 0, 1, ?, ?)",
                [(1, FAILED, LARGE), (2, FAILED, LARGE), (3, COMPLETED, 1)],
            )
            spoil(db, "c", "ends.results", "x'c1', results_until_ms = ?", LARGE)
            spoil(db, "d", "packs.pushed_ms", "?", -LARGE)
            db.commit()
        assert {job.id: job.failed_at.year for job in queue.failed.list()} == {"a": 9999, "b": 9999}
        assert {job.id: job.result for job in queue.jobs()} == dict.fromkeys(ids)


@pytest.mark.parametrize(
    ("column", "number"),
    [
        ("epoch", LARGE),
        ("epoch", -1),
        ("term_number", 2**63 - 1),
        ("seq", 2**63 - 1),
        ("seq", LARGE),
        ("boot_s", 1e308),
        ("wall_s", 1e308),
        ("wall_s", -math.inf),
        ("wall_s", 1e18),
    ],
)
def test_an_absurd_number_in_the_stores_own_row_is_a_clear_error(tmp_path, column, number):
    path = str(tmp_path / "jobs.db")
    with closing(open_sqlite(path, clock=SystemClock())) as store:
        epoch = store.begin_term(TermClaim("c", "sqlite", 1, "boot"))
        session = store.open_session(NodeInfo("n", "boot"), 5.0, (PoolReport("q", (QueueShare("q"),), 1, 1),))
        store.push([NewJob("a", "n", "q", b"\x80")])
        with closing(sqlite3.connect(path)) as db:
            db.execute(f"UPDATE callboard_store SET {column} = ?", (number,))  # noqa: S608 - ours
            db.commit()
        with pytest.raises(StoreError, match=r"callboard (never )?writes.* restore the (store|file) from a copy"):
            store.assign(epoch, Plan((Assignment(session, "q", "q", 1),)))
