"""A transactional step does what the same function does in a plain transaction: the scenarios of `transactionkit`."""

from __future__ import annotations

import asyncio
import os
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, asynccontextmanager, closing
from uuid import uuid4

import aiosqlite
import asyncpg
import psycopg
import pytest
import servers
import transactionkit
from sqlalchemy import Column, Integer, NullPool, create_engine, event, text
from sqlalchemy.orm import DeclarativeBase, sessionmaker
from storeplaces import PLACES, rigs
from transactionkit import COUNT, INSERT, LIBRARIES, STORES, App, compare, mail, url_of

import callboard
from callboard.core.kv.kinds import STEP
from callboard.core.records import Outcome, OutcomeKind

TABLE = [(store, library) for library, stores in LIBRARIES.items() for store in stores]
WAIT_S = 120
pytestmark = pytest.mark.filterwarnings("ignore:Duplicate entry")  # aiomysql reports each row that INSERT IGNORE skips


@pytest.fixture(scope="module")
def pooler():
    """It has one server connection, so a transaction that needs a second one never ends."""
    with servers.postgresql() as server, servers.pgbouncer(server, size=1) as found:
        yield found


@pytest.fixture
def place(request, store, tmp_path):
    if store == "pgbouncer":
        bouncer, name = request.getfixturevalue("pooler"), f"d{uuid4().hex}"
        with psycopg.connect(bouncer.options.behind.url, autocommit=True) as admin:
            admin.execute(f"CREATE DATABASE {name}")
        direct = bouncer.options.behind.url_of(name)
        yield store, bouncer.url_of(direct), direct
        return
    with ExitStack() as cleanup:
        address = rigs(PLACES[store], tmp_path, cleanup).place.address
        yield store, address, address


@pytest.fixture
def app(place, library):
    with ExitStack() as cleanup:
        yield App(cleanup, *place, library)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("store", "library"),
    [pytest.param(*row, marks=[pytest.mark.slow] * (row[0] == "pgbouncer" or row[1] != "session")) for row in TABLE],
)
def test_step_and_plain_transaction_have_the_same_outcome(app):
    compare(app)


@pytest.mark.slow
@pytest.mark.parametrize("store", STORES)
def test_step_and_plain_transaction_have_the_same_outcome_in_django(place):
    """Django's settings are those of a whole process."""
    done = subprocess.run(
        [sys.executable, transactionkit.__file__],
        input="\n".join(place),
        text=True,
        timeout=WAIT_S,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(("store", "library"), [("sqlite", "session")])
def test_failed_callback_refuses_the_job_and_the_step_stays_done(app):
    async def book(db, _app):
        await db(INSERT)
        db.on_commit(lambda: 1 / 0)

    job = app.ended(app.push_step(app.step(book, max_attempts=3)))
    assert (job.state, app.take_rows()) == ("failed", 1)
    assert "ZeroDivisionError" in job.error
    app.queue.failed.retry(job.id)
    assert (app.ended(job.id).state, app.take_rows()) == ("completed", 0)


@pytest.mark.slow
@pytest.mark.parametrize(("store", "library"), [("sqlite", "async engine"), ("pgbouncer", "async psycopg")])
def test_steps_that_wait_leave_a_thread_to_the_one_that_runs(app, monkeypatch):
    monkeypatch.setattr("callboard.backends.store_threads.FEW", 1)
    monkeypatch.setattr("callboard.backends.store_threads.MORE", 0)
    step = app.step(lambda db, _: db("INSERT INTO seats SELECT count(*) FROM seats"))

    async def gather():
        await asyncio.gather(*(callboard.current_job().astep(str(number), step) for number in range(6)))

    assert (app.ended(app.push(gather)).error, app.take_rows()) == ("", 6)


@pytest.mark.slow
@pytest.mark.parametrize(("store", "library"), [row for row in TABLE if row[1].endswith(("psycopg", "mysql"))])
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_commit_by_the_function_is_refused_and_a_rollback_is_not(app, end):
    async def book(db, _app):
        await db(INSERT)
        await db(end)
        await db("INSERT INTO seats VALUES (8)")

    job = app.ended(app.push_step(app.step(book, max_attempts=3)))
    assert "leave the commit" in str(job.error) if end == "COMMIT" else job.error == ""
    assert app.take_rows() == 1


@pytest.mark.slow
@pytest.mark.parametrize("store", STORES)
@pytest.mark.parametrize("library", ["engine"])
@pytest.mark.parametrize("pruned", [False, True])
def test_run_that_is_overtaken_after_its_snapshot_commits_nothing(app, place, pruned):
    async def book(db, _app):
        if paused:
            if app.store != "sqlite":  # the driver's own cursor takes no lock
                await db("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
                db.connection.connection.cursor().execute(COUNT)
            app.finish(Outcome(paused.pop().held, OutcomeKind.SNOOZED))
            assert app.ended(job_id).state == "completed"
            app.rig.clock.advance(90 * 86_400 * pruned)
            app.rig.store.prune(app.rig.epoch, 100)
        await db(INSERT.replace("7", str(next(numbers))))

    numbers = iter(range(9))
    app.begin = create_engine(url_of(place[2]), poolclass=NullPool).begin  # two runs need two connections
    job_id = app.push_step(app.step(book))
    paused = [app.take()]
    app.execute(paused[0])
    assert (next(numbers), app.take_rows()) == (2, 1)
    assert bool(app.rig.store.read_entries([], lengths_of=STEP).lengths) != pruned


class Base(DeclarativeBase):
    pass


class Seat(Base):
    __tablename__ = "seats"
    n = Column(Integer, primary_key=True)


class Audit(Base):
    __tablename__ = "audits"
    n = Column(Integer, primary_key=True)


@pytest.mark.parametrize(("store", "library"), [("sqlite", "session")])
@pytest.mark.parametrize("writes", [False, True])
def test_session_with_two_databases_refuses_a_write_to_the_other(app, tmp_path, writes):
    async def book(db, _app):
        db.connection.get(Audit, 1)
        db.connection.add_all([Audit(n=1)] * writes + [Seat(n=1)])
        with pytest.raises(callboard.InvalidArgument, match=r"session\.connection"):
            app.queue.push(mail.bind(), connection=db.connection)

    audits = create_engine(f"sqlite:///{tmp_path}/audits.db", poolclass=NullPool)
    Audit.__table__.create(audits)
    app.begin = sessionmaker(binds={Audit: audits, Seat: app.others}).begin
    job = app.ended(app.push_step(app.step(book)))
    assert ("audits.db" in job.error) == writes
    assert app.take_rows() == (not writes)


@pytest.mark.parametrize(("store", "library"), [("mariadb", "session")])
def test_listener_before_the_commit_sees_pending_objects_and_current_rows(app):
    def before_commit(session):
        app.other(INSERT)
        seen.extend([len(session.new), session.connection().scalar(text(COUNT))])

    async def book(db, _app):
        event.listen(db.connection, "before_commit", before_commit)
        db.connection.add(Seat(n=1))

    seen = []
    assert (app.ended(app.push_step(app.step(book))).error, seen) == ("", [1, 1])


@pytest.mark.parametrize(("store", "library"), [("postgresql", "psycopg")])
def test_connection_is_left_without_hooks(app):
    with psycopg.connect(app.address, autocommit=True) as connection:
        app.begin, before = connection.transaction, dict(vars(connection))
        assert app.ended(app.push_step(app.step(lambda db, _: db(INSERT)))).error == ""
        assert (vars(connection).keys(), connection.cursor_factory) == (before.keys(), psycopg.Cursor)


@pytest.mark.parametrize(("store", "library"), [("sqlite", "async session")])
@pytest.mark.parametrize(("during", "outcome"), [("flush", ("fallback", 0)), ("commit", ("booked", 1))])
def test_cancelled_step_has_either_its_rows_or_its_fallback(app, during, outcome):
    @asynccontextmanager
    async def begin(inner=app.begin):
        async with inner() as session:
            yield session
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    async def book(db, _app):
        db.connection.add(Seat(n=1))
        if during == "flush":
            event.listen(db.connection.sync_session, "before_flush", lambda *_: asyncio.current_task().cancel())
        return "booked"

    async def order():
        try:
            return await asyncio.ensure_future(callboard.current_job().astep("book", step))
        except asyncio.CancelledError:
            return "fallback"

    app.begin = begin
    step = app.step(book)
    assert (app.ended(app.push(order)).result, app.take_rows()) == outcome


@pytest.mark.ci
@pytest.mark.parametrize(
    ("store", "library"), [("sqlite", "engine"), ("sqlite", "async engine"), ("postgresql", "async engine")]
)
def test_driver_without_hooks_commits_only_its_last_attempt(app):
    @asynccontextmanager
    async def by_aiosqlite():
        async with aiosqlite.connect(app.address) as connection:
            yield connection
            await connection.commit()

    @asynccontextmanager
    async def by_asyncpg():
        async with asyncpg.create_pool(app.address, min_size=0) as pool, pool.acquire() as one, one.transaction():
            yield one

    async def book(db, _app):
        await db.wait(db.connection.execute(INSERT))
        return 1 // next(attempts)

    attempts = iter(range(2))
    with ExitStack() as cleanup:
        app.begin = (
            by_asyncpg
            if app.store != "sqlite"
            else by_aiosqlite
            if app.is_async
            else lambda: cleanup.enter_context(closing(sqlite3.connect(app.address)))
        )
        job = app.ended(app.push_step(app.step(book, max_attempts=2, retry_after=0)))
    assert (job.error, job.result, app.take_rows()) == ("", 1, 1)
