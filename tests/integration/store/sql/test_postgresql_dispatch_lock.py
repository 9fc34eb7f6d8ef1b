"""On PostgreSQL, a few pushes wait for the lock of assignments, and none holds it for longer than it must."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial

import psycopg
import pytest
from dispatchkit import READY, RUNNING, dispatches, leave
from kit import eventually
from storekit import WAIT_S, job
from storeplaces import PLACES, rigs

from callboard.backends.store.sql import SqlStoreOptions, open_postgresql
from callboard.backends.store.sql.postgresql import dispatch
from callboard.backends.store.sql.postgresql.dispatch import WAIT_BURST_S, WAIT_SHARE, WAITERS_MAX, WaitBudget

LOCK = "SELECT pg_advisory_xact_lock('callboard_hands'::regclass::oid::integer, -1)"
WAITERS = "SELECT pid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"
SLOTS = 8
PATIENT_MS = 3_000


@pytest.fixture
def rig(tmp_path):
    """A store whose waiting leader has left a dispatch rule."""
    with ExitStack() as cleanup:
        rig = rigs(PLACES["postgresql"], tmp_path, cleanup)
        rig.session = rig.node(capacity=SLOTS)
        cleanup.enter_context(dispatches(rig, rig.session))
        leave(rig, rig.session, most=SLOTS)
        yield rig


@pytest.fixture
def db(rig):
    with psycopg.connect(rig.place.address, autocommit=True) as connection:
        yield connection


@pytest.fixture
def new_store(rig):
    """A client with new connections. Those of the rig are kept from test to test."""
    with closing(open_postgresql(rig.place.address, options=SqlStoreOptions(), time_ms=rig.store._time_ms)) as store:
        yield store


@pytest.fixture
def asked(rig, monkeypatch):
    """The number of waiters that each direct dispatch has allowed."""
    database, seen = rig.store._database, []
    write_all = database.write_all

    def recording(calls, after=(), *, dry_run=()):
        if dry_run:
            seen.append(calls[0][1][-1])
        return write_all(calls, after, dry_run=dry_run)

    monkeypatch.setattr(database, "write_all", recording)
    return seen


@contextmanager
def pushes_wait(db, monkeypatch, *pushes):
    """Hold the lock while each of these pushes waits for it, and yield their sessions' pids."""
    monkeypatch.setattr(dispatch, "SHORT_WAIT_MS", PATIENT_MS)
    with ThreadPoolExecutor(len(pushes)) as threads:
        with db.transaction():
            db.execute(LOCK)
            futures = [threads.submit(push) for push in pushes]
            eventually(lambda: db.execute(WAITERS).rowcount == len(pushes), WAIT_S, "the pushes wait")
            yield [pid for (pid,) in db.execute(WAITERS)]
        for future in futures:
            future.result(WAIT_S)


def pushes_of_programs(rig, count):
    return [partial(rig.another().push, [job(f"j{n}")]) for n in range(count)]


MEANWHILE = {
    "nothing": "SELECT 1",
    "a new term": "UPDATE callboard_store SET epoch = epoch + 1",
    "a pause": "UPDATE callboard_queues SET paused = 1",
    "a backlog": "UPDATE callboard_queues SET idle = 0",
    "the end of the leader's wait": "UPDATE callboard_bell SET waiting = 0",
    "no rules": "UPDATE callboard_queues SET standing = NULL",
    "the session's end": "UPDATE callboard_sessions SET ended_ms = 1",
    "no room": "INSERT INTO callboard_held SELECT session, 'q', 0, 100 FROM callboard_sessions",
}


@pytest.mark.parametrize("change", MEANWHILE)
def test_a_push_waits_for_the_lock_and_sees_what_has_changed(rig, db, change, monkeypatch):
    with pushes_wait(db, monkeypatch, lambda: rig.push("a")):
        db.execute(MEANWHILE[change])
    assert rig.state("a") is (RUNNING if change == "nothing" else READY)


def test_only_a_few_pushes_of_all_programs_wait(rig, db, monkeypatch):
    pushes = pushes_of_programs(rig, WAITERS_MAX)
    with pushes_wait(db, monkeypatch, *pushes) as waiters:
        rig.push("late")
        assert {pid for (pid,) in db.execute(WAITERS)} == set(waiters), "it has not outwaited the others"
        assert rig.state("late") is READY


def test_pushes_that_have_waited_do_not_share_a_slot(rig, db, monkeypatch):
    leave(rig, rig.session, most=2)
    pushes = pushes_of_programs(rig, 3)
    with pushes_wait(db, monkeypatch, *pushes):
        pass
    assert (rig.counts().running, rig.counts().ready) == (2, 1)


@pytest.mark.parametrize("ends", ["with the lock", "in a timeout"])
def test_after_a_long_wait_a_programs_pushes_do_not_wait(rig, db, asked, ends, monkeypatch):
    monkeypatch.setattr(dispatch, "WAIT_BURST_S", 0.0)
    monkeypatch.setattr(dispatch, "WAIT_SHARE", 1e-9)
    if ends == "with the lock":
        with pushes_wait(db, monkeypatch, lambda: rig.push("a")):
            pass
    else:
        with db.transaction():
            db.execute(LOCK)
            rig.push("a")
    leave(rig, rig.session, most=SLOTS)
    rig.push("b")
    assert asked == [WAITERS_MAX, 0]


def test_a_push_that_does_not_wait_spends_nothing(rig, asked, monkeypatch):
    monkeypatch.setattr(dispatch, "WAIT_SHARE", 1e-9)
    monkeypatch.setattr(dispatch, "WAIT_BURST_S", 0.0)
    rig.push("a")
    rig.push("b")
    assert asked == [WAITERS_MAX, WAITERS_MAX]


def test_endless_waits_get_their_share_of_the_time_after_a_burst():
    budget, waited_s, step_s, steps = WaitBudget(), 0.0, 0.001, 10_000
    for step in range(steps):
        if not budget.is_spent(step * step_s):
            budget.spend(step_s, (step + 1) * step_s)
            waited_s += step_s
    assert waited_s == pytest.approx(WAIT_BURST_S + WAIT_SHARE * steps * step_s, abs=2 * step_s)


def test_a_try_without_a_free_slot_locks_no_row(rig, db):
    """Its commit would wait for the disk, with the lock, and before the commit that stores the job."""
    db.execute(MEANWHILE["no room"])
    lockers = "SELECT t.xmax::text, q.xmax::text FROM callboard_store t, callboard_queues q"
    before = db.execute(lockers).fetchall()
    assert not rig.store._plain_dispatcher.push(job("a"), rig.store._guard_values())
    assert db.execute(lockers).fetchall() == before


def test_only_a_connections_first_push_runs_its_statement_before_it_has_the_lock(rig, new_store, db, monkeypatch):
    monkeypatch.setattr(dispatch, "WAIT_SHARE", 1e9)
    has_run = "SELECT 1 FROM pg_locks WHERE pid = %s AND relation = 'callboard_hands'::regclass"
    for job_id, is_first in (("a", True), ("b", False)):
        with pushes_wait(db, monkeypatch, partial(new_store.push, [job(job_id)])) as (pid,):
            assert bool(db.execute(has_run, [pid]).rowcount) is is_first
    assert (rig.counts().running, rig.counts().ready) == (2, 0)
    assert db.execute("SELECT queue FROM callboard_queues").fetchall() == [("q",)]


def test_a_connection_that_opens_in_the_background_has_the_statements_of_a_push(new_store):
    new_store.push([job("a")])
    database = new_store._database
    prepared = "SELECT name FROM pg_prepared_statements WHERE statement LIKE '%callboard.assigns%' ORDER BY name"
    with database.plain() as used, database.plain() as further:
        names = used.execute(prepared).fetchall()
        assert len(names) == 2, "the dry run and the push share their plans"
        assert further.execute(prepared).fetchall() == names
