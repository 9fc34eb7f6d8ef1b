"""apush(connection=): jobs are part of a transaction of asyncio's, with each driver, whatever holds its connection."""

from __future__ import annotations

import asyncio
import threading
from contextlib import asynccontextmanager

import asyncpg
import pytest
from servers import shared
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

import callboard
from callboard.backends.store.sql.async_push import within
from callboard.backends.store_threads import threads_of
from callboard.core.errors import InvalidArgument, QueueFull

WAIT_S = 20.0
DRIVERS = {
    "aiosqlite": "sqlite",
    "psycopg": "postgresql",
    "asyncpg": "postgresql",
    "aiomysql": "mariadb",
    "mysql": "mysql",
}
"""The store of each; "mysql" is aiomysql on MySQL."""


@callboard.job(name="async_push_note")
def log_call(text: str) -> None:
    """Nothing."""


def prepare(url):
    callboard.connect(url).close()


class Place:
    """A store, and how asyncio programs of the user's connect to its database."""

    def __init__(self, driver, url):
        self.driver = "aiomysql" if driver == "mysql" else driver
        self.queue = callboard.connect(url)
        self.url = url.partition("?")[0].replace(
            f"{DRIVERS[driver]}://",
            {
                "aiosqlite": "sqlite+aiosqlite://",
                "psycopg": "postgresql+psycopg://",
                "asyncpg": "postgresql+asyncpg://",
                "aiomysql": "mysql+aiomysql://",
            }[self.driver],
        )

    @asynccontextmanager
    async def engine(self, **options):
        engine = create_async_engine(self.url, **options)
        try:
            yield engine
        finally:
            await engine.dispose()

    def names(self):
        return sorted(job.arguments["text"] for job in self.queue.jobs())


@pytest.fixture(params=DRIVERS)
def place(request, tmp_path):
    kind = DRIVERS[request.param]
    if kind == "sqlite":
        place = Place(request.param, f"sqlite:///{tmp_path}/jobs.db")
        yield place
        place.queue.close()
        return
    with shared.database(kind, prepare) as url:
        place = Place(request.param, url)
        yield place
        place.queue.close()


@pytest.mark.ci
def test_push_follows_the_sessions_commit_or_rollback(place):
    async def main():
        async with place.engine() as engine, AsyncSession(engine) as session:
            await session.execute(text("CREATE TABLE orders (id INTEGER PRIMARY KEY)"))
            await session.commit()
            for name, ends in ("undone", session.rollback), ("done", session.commit):
                await session.execute(text("INSERT INTO orders VALUES (1)"))
                await place.queue.apush(log_call.bind(name), connection=session)
                assert name not in place.names(), "not committed yet"
                await ends()
            await place.queue.apush(log_call.bind("first"), connection=session)  # it begins the transaction
            await place.queue.alater(60, log_call.bind("later"), connection=session)
            await place.queue.apush_many([log_call.bind("a"), log_call.bind("b")], connection=session)
            await session.rollback()
            await place.queue.apush(log_call.bind("first"), connection=session)
            await session.commit()
            assert (await session.execute(text("SELECT count(*) FROM orders"))).scalar() == 1

    asyncio.run(main())
    assert place.names() == ["done", "first"]


@pytest.mark.ci
def test_a_connection_and_the_drivers_own_do_as_well(place):
    async def main():
        async with place.engine() as engine, engine.connect() as connection:
            await place.queue.apush(log_call.bind("undone"), connection=connection)
            await connection.rollback()
            await place.queue.apush(log_call.bind("by connection"), connection=connection)
            await connection.commit()
            await connection.exec_driver_sql("SELECT 1")
            raw = (await connection.get_raw_connection()).driver_connection
            await place.queue.apush(log_call.bind("by driver"), connection=raw)
            await connection.commit()

    asyncio.run(main())
    assert place.names() == ["by connection", "by driver"]


@pytest.mark.ci
def test_ids_and_keys_are_as_in_any_push(place):
    held = place.queue.push(log_call.bind("held"), unique="k")
    place.queue.push(log_call.bind("known"), id="known")

    async def main():
        async with place.engine() as engine, AsyncSession(engine) as session:
            assert await place.queue.apush(log_call.bind("x"), unique="k", connection=session) == held
            assert await place.queue.apush(log_call.bind("x"), id="known", connection=session) == "known"
            await place.queue.apush(log_call.bind("new"), unique="k2", tags=["t"], delay=5, connection=session)
            await session.commit()

    asyncio.run(main())
    assert place.names() == ["held", "known", "new"]


@pytest.mark.ci
def test_a_refused_push_leaves_the_transaction_as_it_was(place):
    callboard.Client(place.queue.url).limit("default", max_depth=3)

    async def main():
        async with place.engine() as engine, AsyncSession(engine) as session:
            await place.queue.apush(log_call.bind("a"), connection=session)
            with pytest.raises(QueueFull):
                await place.queue.apush_many([log_call.bind("more")] * 9, connection=session)
            await place.queue.apush(log_call.bind("b"), connection=session)
            await session.commit()

    asyncio.run(main())
    assert place.names() == ["a", "b"]


@pytest.mark.ci
def test_the_loop_goes_on_while_a_push_waits_for_another_transaction(place):
    """Two tasks of one loop push the same id: the second waits for the first one's commit, which needs the loop."""

    async def push(engine, name, pushed, go):
        async with AsyncSession(engine) as session:
            await place.queue.apush(log_call.bind(name), id="one", connection=session)
            pushed.set()
            await go.wait()
            await session.commit()

    async def main():
        first, second, go = asyncio.Event(), asyncio.Event(), asyncio.Event()
        async with place.engine() as engine, asyncio.TaskGroup() as group:
            group.create_task(push(engine, "first", first, go))
            await first.wait()
            group.create_task(push(engine, "second", second, go))
            await asyncio.sleep(0.2)
            assert not second.is_set()
            go.set()

    asyncio.run(asyncio.wait_for(main(), WAIT_S))
    assert place.names() == ["first"]


def test_a_cancelled_push_leaves_the_connection_to_its_owner(place):
    async def main():
        async with place.engine() as engine, AsyncSession(engine) as holder, AsyncSession(engine) as session:
            await place.queue.apush(log_call.bind("held"), id="one", connection=holder)
            waits = asyncio.create_task(place.queue.apush(log_call.bind("late"), id="one", connection=session))
            await asyncio.sleep(0.2)
            waits.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waits
            if place.driver == "aiomysql":  # which closes a connection whose statement is cancelled
                await session.invalidate()
            await session.rollback()
            await holder.commit()
            await place.queue.apush(log_call.bind("after"), connection=session)
            await session.commit()

    asyncio.run(asyncio.wait_for(main(), WAIT_S))
    assert place.names() == ["after", "held"]


def test_unsuitable_connection_is_refused_with_alternatives(tmp_path):
    queue = callboard.connect(f"sqlite:///{tmp_path}/jobs.db")

    async def main():
        engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/jobs.db")
        async with AsyncSession(engine) as session:
            with pytest.raises(InvalidArgument, match=r"await queue\.apush\(.*connection=session\)"):
                queue.push(log_call.bind("x"), connection=session)
            with pytest.raises(InvalidArgument, match=r"await queue\.apush\(.*connection=session\)"):
                await session.run_sync(lambda inner: queue.push(log_call.bind("x"), connection=inner))
            await session.rollback()
            with pytest.raises(InvalidArgument, match="stores on SQL"):
                await callboard.connect("memory://async").apush(log_call.bind("x"), connection=session)
        await engine.dispose()
        with (
            Session(create_engine(f"sqlite:///{tmp_path}/jobs.db")) as plain,
            pytest.raises(InvalidArgument, match="not from apush"),
        ):
            await queue.apush(log_call.bind("x"), connection=plain)

    asyncio.run(main())
    assert queue.stats().total_jobs == 0
    queue.close()


def test_a_push_that_is_cancelled_again_and_again_ends_before_it_raises(place):
    """An anyio cancel scope, as in Starlette, cancels each await within it."""
    begun, release, ended = threading.Event(), threading.Event(), threading.Event()

    def push(_connection):
        begun.set()
        assert release.wait(WAIT_S)
        ended.set()

    async def main():
        async with place.engine() as engine, engine.connect() as connection:
            task = asyncio.create_task(within(connection, push, threads_of(place.queue.store)))
            assert await asyncio.to_thread(begun.wait, WAIT_S)
            for _ in range(10):
                task.cancel()
                await asyncio.sleep(0)
            raised_early = task.done()
            release.set()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert (raised_early, ended.is_set()) == (False, True)

    asyncio.run(main())


@pytest.mark.ci
@pytest.mark.parametrize("place", ["asyncpg"], indirect=True)
@pytest.mark.parametrize("cache_size", [0, 100])
def test_asyncpg_is_left_no_named_statement(place, cache_size):
    """Behind PgBouncer its name would clash with that of the next process."""

    async def main():
        db = await asyncpg.connect(place.url.replace("+asyncpg", ""), statement_cache_size=cache_size)
        try:
            async with db.transaction():
                await place.queue.apush(log_call.bind("a"), unique="k", tags=["t"], connection=db)
                await place.queue.apush_many([log_call.bind("b"), log_call.bind("c")], connection=db)
                # Without arguments this is a simple query, before which asyncpg closes no statements.
                return await db.execute("SELECT FROM pg_prepared_statements WHERE statement LIKE '%callboard%'")
        finally:
            await db.close()

    assert asyncio.run(main()) == "SELECT 0"
    assert place.names() == ["a", "b", "c"]


@pytest.mark.parametrize("place", ["psycopg", "aiomysql"], indirect=True)
def test_a_session_on_another_driver_is_refused_by_that_drivers_name(place):
    engine = create_engine("sqlite://")
    with Session(engine) as session, pytest.raises(InvalidArgument, match=r"sqlite3\.Connection.*psycopg 3"):
        place.queue.push(log_call.bind("x"), connection=session)
    engine.dispose()
