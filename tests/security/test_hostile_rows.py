"""S6: what somebody wrote into a SQL store's rows ends on the failed list or is refused; nodes live, other jobs run.

Redis, whose rows are bytes of ours, has tests/integration/test_redis_hostile.py; the clusters' rows and keys have
theirs in tests/integration/test_cluster_sqlite.py and tests/conformance.
"""

from __future__ import annotations

import math
import sqlite3
import struct
from contextlib import closing

import msgpack
import pytest
from clikit import Place, queue_of
from kit import eventually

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

LARGE = 2**62
BODIES = {
    "empty": b"", "no msgpack": b"\xc1\xc1", "cut": b"\x81\xa1", "a number": b"\x07", "a list": b"\x93\x01\x02\x03",
    "a bomb": b"\xdd\xff\xff\xff\xff", "nested": b"\x91" * 5_000,
    "an extension": msgpack.packb(msgpack.ExtType(5, b"x")),
    "a pickle": b"cos\nsystem\n(S'true'\ntR.", "arguments that are no map": b"\x81\xa1a\xc3",
    "too large": b"\xc6" + bytes(2 << 20),
}
"""Not among them: arguments that the job does not take. Newer code may, so these wait (test_rolling_deploy.py)."""
COLUMNS = {
    "name": ("os:system", "os.system", "../x", "\x1b[31mred\x1b[0m", "x" * 100_000, ""),
    "backoff": (bytes(32), b"\xff" * 32, struct.pack("<4d", math.nan, -1.0, math.inf, 9.0)),
    "timeout_s": (-1.0, 0.0, math.inf, 1e308),
    "max_attempts": (0, -5, LARGE),
    "attempts": (-LARGE, LARGE),
    "losses": (-1, LARGE),
    "doubts": (-LARGE, LARGE),
    "once": (99, -1),
    "has_failed_hook": (77,),
    "pushed_ms": (-LARGE, LARGE),
    "result_ttl_ms": (-LARGE, LARGE),
    "unique_until": (77,),
    "history": (b"\xc1", b"\xdd\xff\xff\xff\xff"),
    "error": (b"\xc1",),
    "progress_message": ("\x1b[31m" * 1_000,),
    "node": ("\x1b[31m",),
    "session": (LARGE,),
}


GOOD = 20
COMPLETED, FAILED, HELD, TERMINAL = 4, 5, (2, 3), (4, 5, 6)


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


class Planted:
    """Jobs in a file, with hostile values in their rows.

    Attributes:
        good: ids of those that were left alone.
        bodies: by id: what was planted in place of the arguments.
        others: by id: what else was planted.
    """

    def __init__(self, path) -> None:
        hostile = [("body", body) for body in BODIES.values()]
        hostile += [(column, value) for column, values in COLUMNS.items() for value in values]
        ids = [f"job-{n}" for n in range(len(hostile) + GOOD)]
        with closing(open_sqlite(str(path), clock=SystemClock())) as store:
            store.push([NewJob(one, "send_email", "emails", msgpack.packb({"a": {"to": one}})) for one in ids])
        self.path, self.good = path, ids[len(hostile):]
        self.bodies = {one: value for one, (column, value) in zip(ids, hostile, strict=False) if column == "body"}
        self.others = {one: f"{column}={value!r}"[:80] for one, (column, value) in zip(ids, hostile, strict=False)
                       if column != "body"}
        with closing(sqlite3.connect(path)) as db:
            for one, (column, value) in zip(ids, hostile, strict=False):
                db.execute(f"UPDATE callboard_jobs SET {column} = ? WHERE id = ?", (value, one))  # noqa: S608 - ours
            db.commit()

    def of(self, what: str) -> str:
        """The job in which that was planted."""
        return next(one for one, planted in self.others.items() if planted.startswith(what))

    def states(self) -> dict[str, int]:
        """Of each job."""
        with closing(sqlite3.connect(self.path, timeout=10)) as db:
            return dict(db.execute("SELECT id, state FROM callboard_jobs"))


def test_hostile_rows_fail_alone_and_the_node_and_other_jobs_go_on(place):
    planted = Planted(place.folder / "callboard.db")
    with place.node("--queue", "emails:4") as node:
        def done(ids):
            states = planted.states()
            return all(states[one] in TERMINAL for one in ids)

        eventually(lambda: done(planted.good), 20.0, "the good ones have ended")
        eventually(lambda: done(planted.bodies), 20.0, "those of bad arguments have ended")
        eventually(lambda: not any(planted.states()[one] in HELD for one in planted.others), 20.0, "no other is held")
        shown = [place.run("job", planted.of(what)) for what in ("name='\\x1b[31m", "history=b'\\xdd", "node='\\x1b")]
        assert node.process.poll() is None
        assert [event for event in node.events if event["event"].startswith(("supervisor.actor", "child.died"))] == []
    sent = (place.folder / "sent.txt").read_text().splitlines()
    assert {f"{one} 1" for one in planted.good} <= set(sent)
    states = planted.states()
    assert {states[one] for one in planted.good} == {COMPLETED}
    assert {one: state for one, state in states.items() if one in planted.bodies and state != FAILED} == {}
    assert [done.code for done in shown] == [0, 0, 0]
    assert "\x1b" not in "".join(done.out + done.err for done in shown)


NOT_UTF8 = "CAST(x'41ff' AS TEXT)"
OF_JOBS = ("id", "name", "unique_key", "node", "progress_message", "queue")
ROWS = {
    "callboard_queues (queue)": NOT_UTF8,
    "callboard_keys (unique_key, id)": f"{NOT_UTF8}, {NOT_UTF8}",
    "callboard_notes (kind, id, version, line, place, data)": "), (".join(
        f"'{kind}', {NOT_UTF8}, 1, '', 0, x'c1'" for kind in ("cron", "desired", "draining", "minute")),
    "callboard_sessions (node, boot_id, host, pid, version, socket, started_ms, counter, ttl_s, opened_ms)":
        f"{NOT_UTF8}, {NOT_UTF8}, {NOT_UTF8}, 1, {NOT_UTF8}, {NOT_UTF8}, 0, 1, 1.0, 0",
    "callboard_notes (id, kind, version, line, place, data)": ", 1, '', 1 << 50, x'c1'), (".join(
        (f"{NOT_UTF8}, 'lock'", f"{NOT_UTF8}, 'member'", "'term', 'term', 1, '', 1 << 50, x'c1'")),
}
COMMANDS = (("status",), ("status", "--json"), ("jobs",), ("jobs", "--json"), ("failed", "list"),
            ("failed", "list", "--json"), ("schedule", "list"), ("doctor",), ("events", "--last", "5"))


def test_texts_that_are_not_utf8_fail_alone_and_every_command_works(place):
    path, spoiled = place.folder / "callboard.db", {f"spoiled-{column}": column for column in OF_JOBS}
    good = [f"good-{number}" for number in range(GOOD)]
    with closing(open_sqlite(str(path), clock=SystemClock())) as store:
        store.push([NewJob(one, "send_email", "emails", msgpack.packb({"a": {"to": one}}), unique=one)
                    for one in (*spoiled, *good)])
    with closing(sqlite3.connect(path)) as db:
        for one, column in spoiled.items():
            db.execute(f"UPDATE callboard_jobs SET {column} = {NOT_UTF8} WHERE id = ?", (one,))  # noqa: S608 - ours
        for table, values in ROWS.items():
            db.execute(f"INSERT INTO {table} VALUES ({values})")  # noqa: S608 - ours
        db.commit()
    with place.node("--queue", "emails:4") as node:
        ends = [*good, "spoiled-unique_key", "spoiled-node", "spoiled-progress_message"]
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
        assert [event for event in node.events if event["event"].startswith(("supervisor.actor", "dispatcher.term_e"))
                ] == []
    with closing(sqlite3.connect(path)) as db:
        left = [key for (key,) in db.execute("SELECT CAST(unique_key AS BLOB) FROM callboard_keys")]
    assert left == [b"spoiled-queue"], "the keys of jobs that have ended are free"


def test_programs_see_the_other_jobs_beside_one_with_an_absurd_time_or_result(tmp_path):
    url, ids = f"sqlite:///{tmp_path}/jobs.db", ("a", "b", "c", "d")
    with closing(callboard.connect(url)) as queue:
        queue.store.push([NewJob(one, "n", "q", b"\x80") for one in ids])
        with closing(sqlite3.connect(tmp_path / "jobs.db")) as db:
            db.execute("UPDATE callboard_jobs SET state = 5, finished_ms = ? WHERE id IN ('a', 'b')", (LARGE,))
            db.execute("UPDATE callboard_jobs SET state = 4, result = x'c1', result_until_ms = ? WHERE id = 'c'",
                       (LARGE,))
            db.execute("UPDATE callboard_jobs SET pushed_ms = ? WHERE id = 'd'", (-LARGE,))
            db.commit()
        assert {job.id: job.failed_at.year for job in queue.failed.list()} == {"a": 9999, "b": 9999}
        assert {job.id: job.result for job in queue.jobs()} == dict.fromkeys(ids)


@pytest.mark.parametrize(("column", "number"), [
    ("epoch", LARGE), ("epoch", -1), ("term_number", 2**63 - 1), ("seq", 2**63 - 1), ("boot_s", 1e308),
    ("wall_s", 1e308), ("wall_s", -math.inf), ("wall_s", 1e18)])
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
