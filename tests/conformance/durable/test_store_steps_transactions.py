"""A step's rows and its result commit together, with each library on each SQL store."""

from __future__ import annotations

import itertools
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from durable_rig import Days
from sqlalchemy import NullPool, create_engine, make_url, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import sessionmaker
from storeplaces import PLACES, rigs

import callboard
from callboard import current_job, testing
from callboard.core.kv.kinds import STEP
from callboard.core.records import Outcome, OutcomeKind

DRIVERS = {"sqlite": ("pysqlite", "aiosqlite"), "postgresql": ("psycopg", "asyncpg"), "mysql": ("pymysql", "aiomysql")}
INSERT = "INSERT INTO bookings (trip) VALUES (7)"
_numbers = itertools.count()


class Shop(Days):
    def __init__(self, rig):
        super().__init__(rig)
        self.engine, self.calls = create_engine(self.url(), poolclass=NullPool), 0

    def url(self, driver=0):
        address = self.rig.place.address.replace("mariadb://", "mysql://")
        url = make_url(address if "://" in address else f"sqlite:///{address}")
        return url.set(drivername=f"{url.drivername}+{DRIVERS[url.drivername][driver]}")

    def sql(self, statement):
        with self.engine.begin() as db:
            found = db.execute(text(statement))
            return found.scalar() if found.returns_rows else None

    def book(self, db, fails=0):
        self.calls += 1
        db.execute(text(INSERT))
        if self.calls <= fails:
            raise ConnectionError
        return self.calls

    def push(self, function, transaction, *args, awaited=False, **options):
        step = callboard.step(function, transaction=transaction, retry_after=0, **options)

        async def work():
            return await current_job().astep("book", step, *args)

        self.job = callboard.job(
            work if awaited else lambda: current_job().step("book", step, *args),
            name=f"transactions.{next(_numbers)}",
            max_attempts=2,
            retry_after=0,
        )
        self.id = self.queue.push(self.job.bind())

    def end(self):
        self.work()
        job = self.queue.job(self.id)
        return job.result if job.state == "completed" else str(job.error), self.sql("SELECT count(*) FROM bookings")


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "mysql"])
def shop(request, tmp_path):
    with ExitStack() as cleanup:
        made = Shop(rigs(PLACES[request.param], tmp_path, cleanup))
        made.sql("CREATE TABLE bookings (id SERIAL PRIMARY KEY, trip INT)")
        yield made
        made.sql("DROP TABLE bookings")


@pytest.mark.ci
@pytest.mark.parametrize("how", ["engine", "session", "in an async job"])
def test_failed_attempt_leaves_no_row_and_pruning_leaves_no_entry(shop, how):
    begin = sessionmaker(shop.engine).begin if how == "session" else shop.engine.begin
    shop.push(shop.book, begin, 1, awaited=how == "in an async job")
    assert shop.end() == (2, 1)
    shop.rig.clock.advance(90 * 86_400)
    shop.rig.store.prune(shop.rig.epoch, 100)
    assert not shop.rig.store.read_entries([], lengths_of=STEP).lengths


@pytest.mark.commit("postgresql")
def test_an_async_transaction(shop):
    async def book(db):
        return await db.run_sync(shop.book, 1)

    shop.push(book, create_async_engine(shop.url(1), poolclass=NullPool).begin, awaited=True)
    assert shop.end() == (2, 1)


@pytest.mark.parametrize("shop", ["postgresql"], indirect=True)
def test_psycopg(shop):
    async def book(db):
        return (await db.execute(INSERT)).rowcount

    address = shop.rig.place.address
    with psycopg.connect(address, autocommit=True) as own:
        for rows, begin in enumerate((lambda: psycopg.connect(address), own.transaction), 1):
            shop.push(lambda db: db.execute(INSERT).rowcount, begin)
            assert shop.end() == (1, rows)
    shop.push(book, lambda: psycopg.AsyncConnection.connect(address), awaited=True)
    assert shop.end() == (1, 3)


@pytest.mark.parametrize("error", [SystemExit, ConnectionError], ids=["the run dies", "the answer is lost"])
def test_committed_step_is_not_repeated(shop, error):
    @contextmanager
    def begin():
        with shop.engine.begin() as db:
            yield db
        raise error

    shop.push(shop.book, begin, max_attempts=1)
    assert shop.end() == (1, 1)


def test_changes_to_arguments_commit_with_the_result(shop):
    @contextmanager
    def begin():
        with shop.engine.begin() as db:
            yield db
        raise SystemExit

    @callboard.step(transaction=begin)
    def discount(db, order):
        order["cents"] -= shop.book(db)

    def checkout():
        callboard.current_job().step("discount", discount, order := {"cents": 500})
        return order["cents"]

    shop.id = shop.queue.push(callboard.job(checkout, name=f"transactions.{next(_numbers)}", retry_after=0).bind())
    assert shop.end() == (499, 1)


@pytest.mark.ci
@pytest.mark.commit("postgresql")
@pytest.mark.parametrize("pruned", [False, True])
def test_a_run_that_was_paused_before_its_transaction_writes_nothing(shop, pruned):
    def begin():
        if paused:
            shop.finish(Outcome(paused.pop().held, OutcomeKind.SNOOZED))
            assert shop.end() == (1, 1)
            shop.rig.clock.advance(90 * 86_400 * pruned)
            shop.rig.store.prune(shop.rig.epoch, 100)
        return shop.engine.begin()

    shop.push(shop.book, begin)
    paused = [shop.take()]
    assert b"StaleToken" in shop.execute(paused[0]).error
    assert (shop.calls, shop.sql("SELECT count(*) FROM bookings")) == (1, 1)


def test_step_that_cannot_be_exactly_once_is_refused(shop, tmp_path):
    def book(db, then):
        shop.book(db)
        return then()

    engine, other = shop.engine, create_engine(f"sqlite:///{tmp_path}/other.db", poolclass=NullPool)
    for begin, then, why in (
        (engine.execution_options(isolation_level="AUTOCOMMIT").begin, int, "autocommit"),
        (engine.connect, int, "has to commit when its block ends"),
        (other.begin, int, "its connection can't be used"),
        (lambda: engine, int, "needs a context manager"),
        (engine.begin, object, "its transaction is rolled back"),
        (engine.begin, lambda: bytes(70_000), "the limit is 65,536"),
        (engine.begin, lambda: current_job().step("inner", int), "call it before or after"),
    ):
        shop.push(book, begin, then)
        error, rows = shop.end()
        assert why in error
        assert rows == 0


@pytest.mark.parametrize("fails", [False, True])
def test_a_step_that_commits_by_itself_is_not_repeated(shop, fails):
    def book(db):
        shop.book(db)
        db.commit()
        assert not fails

    shop.push(book, shop.engine.connect)
    error, rows = shop.end()
    assert "leave the commit to the step's end" in error
    assert rows == 1


@pytest.mark.parametrize("shop", ["sqlite"], indirect=True)
def test_transaction_step_runs_in_tests_and_direct_calls_but_not_on_redis(shop, tmp_path):
    shop.push(shop.book, shop.engine.begin, 1)
    with testing.inline() as queue:
        assert queue.result(shop.job.push()) == 2
    assert callboard.step(shop.book, transaction=shop.engine.begin)() == 3
    with ExitStack() as cleanup:
        redis = Days(rigs(PLACES["redis"], tmp_path, cleanup))
        job_id = redis.queue.push(shop.job.bind())
        redis.work()
        assert "needs a SQL store" in str(redis.queue.job(job_id).error)
    assert shop.sql("SELECT count(*) FROM bookings") == 2
    with pytest.raises(callboard.InvalidArgument, match="without parentheses"):
        callboard.step(transaction=shop.engine.begin())


def test_rerun_keeps_the_commits_of_earlier_steps_and_repeats_later_ones(shop):
    @callboard.job(name=f"transactions.{next(_numbers)}")
    def trip():
        book = callboard.step(shop.book, transaction=shop.engine.begin)
        calls = [current_job().step(name, book) for name in ("flight", "hotel")]
        return calls, current_job().receive("end")

    shop.id = shop.queue.push(trip.bind())
    shop.work()
    shop.queue.rerun(shop.id, "hotel")
    shop.queue.send(shop.id, "end", 0)
    assert shop.end() == ([[1, 3], 0], 3)
