"""An application on each database library, and scenarios that it runs both plainly and as a transactional step.

A scenario is an async function. With a blocking library it never suspends, so it needs no event loop.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from uuid import uuid4

import psycopg
import pymysql
from durable_rig import Days
from sqlalchemy import NullPool, column, create_engine, event, make_url, table, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import scoped_session, sessionmaker
from storekit import Place
from storeplaces import rigs

import callboard
from callboard.backends.store.sql import open_mariadb, open_postgresql, open_sqlite

POSTGRESQL, MYSQL = ("postgresql", "pgbouncer"), ("mariadb", "mysql")
SERVERS = (*POSTGRESQL, *MYSQL)
STORES = ("sqlite", *SERVERS)
LIBRARIES = {
    **dict.fromkeys(("engine", "session", "scoped", "binds", "flask", "async engine", "async session"), STORES),
    **dict.fromkeys(("psycopg", "async psycopg"), POSTGRESQL),
    **dict.fromkeys(("pymysql", "async aiomysql"), MYSQL),
}
SESSIONS = ("session", "scoped", "binds", "flask", "async session")
INSERT, COUNT = "INSERT INTO seats (n) VALUES (7)", "SELECT count(*) FROM seats"
_DRIVERS = {
    "sqlite": ("pysqlite", "aiosqlite", "aiosqlite"),
    "postgresql": ("psycopg", "psycopg", "asyncpg"),
    "mysql": ("pymysql", "aiomysql", "aiomysql"),
}
_OPTIONS = {
    "psycopg": {"prepare_threshold": None},
    "pymysql": {"ssl_disabled": True},  # TLS costs 0.1 s to set up
    "asyncpg": {
        "statement_cache_size": 0,
        "prepared_statement_cache_size": 0,
        "prepared_statement_name_func": lambda: uuid4().hex,
    },
}
_SEATS = table("seats", column("n"))
_numbers = itertools.count()


def url_of(address, driver=0):
    url = make_url(address.replace("mariadb://", "mysql://") if "://" in address else f"sqlite:///{address}")
    return url.set(drivername=f"{url.drivername}+{_DRIVERS[url.drivername][driver]}")


def run_blocking(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("a blocking library has suspended")


class Library:
    """One way to begin a transaction."""

    def __init__(self, store, address, library):
        self.store, self.address, self.library = store, address, library
        self.is_async = library.startswith("async")
        self.begin = self._async_begin() if self.is_async else self._begin()

    def _login(self):
        url = url_of(self.address)
        return {"host": url.host, "port": url.port, "user": url.username, "password": url.password}

    def _begin(self):
        url = url_of(self.address)
        options = _OPTIONS.get(url.get_driver_name(), {})
        engine = create_engine(url, poolclass=NullPool, connect_args=options)

        @contextmanager
        def by_pymysql():
            connection = pymysql.connect(**self._login(), database=url.database, **options)
            with closing(connection):
                yield connection
                connection.commit()

        if self.library in {"flask", "django"}:
            return self._flask(url, options) if self.library == "flask" else self._django(url)
        return {
            "engine": engine.begin,
            "session": sessionmaker(engine).begin,
            "pymysql": by_pymysql,
            "scoped": scoped_session(sessionmaker(engine)).begin,
            "binds": sessionmaker(binds={_SEATS: engine}).begin,
            "psycopg": lambda: psycopg.connect(self.address, **options),
        }[self.library]

    def _async_begin(self):
        url = url_of(self.address, 2 if self.library == "async session" else 1)
        options = _OPTIONS.get(url.get_driver_name(), {})
        engine = create_async_engine(url, poolclass=NullPool, connect_args=options)

        @asynccontextmanager
        async def by_aiomysql():
            async with sys.modules["aiomysql"].connect(**self._login(), db=url.database) as connection:
                yield connection
                await connection.commit()

        return {
            "async engine": engine.begin,
            "async session": async_sessionmaker(engine).begin,
            "async psycopg": lambda: psycopg.AsyncConnection.connect(self.address, **options),
            "async aiomysql": by_aiomysql,
        }[self.library]

    def _flask(self, url, options):
        import flask  # noqa: PLC0415 - few tests need them
        import flask_sqlalchemy  # noqa: PLC0415

        app = flask.Flask("seats")
        app.config.update(
            SQLALCHEMY_DATABASE_URI=url, SQLALCHEMY_ENGINE_OPTIONS={"poolclass": NullPool, "connect_args": options}
        )
        db = flask_sqlalchemy.SQLAlchemy(app)

        @contextmanager
        def begin():
            with app.app_context(), db.session.begin() as transaction:
                yield transaction

        return begin

    def _django(self, url):
        from django import conf, setup  # noqa: PLC0415 - it changes how the whole process runs jobs
        from django.db import transaction  # noqa: PLC0415

        pymysql.install_as_MySQLdb()
        conf.settings.configure(
            DATABASES={
                "default": {
                    "ENGINE": f"django.db.backends.{url.get_backend_name().replace('sqlite', 'sqlite3')}",
                    "NAME": url.database,
                    **{name.upper(): value for name, value in self._login().items()},
                    "OPTIONS": {"isolation_level": "repeatable read", **_OPTIONS["pymysql"]}
                    if self.store in MYSQL
                    else {},
                }
            }
        )
        setup()
        return transaction.atomic

    def step(self, scenario, **options):
        async def awaiting(connection):
            return await scenario(Db(self, connection), self)

        return callboard.step(
            awaiting if self.is_async else lambda connection: run_blocking(awaiting(connection)),
            transaction=self.begin,
            **{"max_attempts": 1, **options},
        )


class App(Days, Library):
    """`address` is that of the store and the library. `direct` leads other clients past a pooler."""

    def __init__(self, cleanup, store, address, direct, library):
        opener = open_postgresql if store in POSTGRESQL else open_mariadb
        Days.__init__(
            self,
            rigs(
                lambda _, clock, __: Place(
                    store,
                    lambda: (
                        open_sqlite(address, clock=clock)
                        if store == "sqlite"
                        else opener(address, time_ms=lambda _: round(clock.wall * 1000))
                    ),
                    shared=True,
                ),
                Path(),
                cleanup,
            ),
        )
        Library.__init__(self, store, address, library)
        self.others = create_engine(url_of(direct), connect_args=_OPTIONS["pymysql"] if store in MYSQL else {})
        cleanup.callback(self.others.dispose)
        self.other("CREATE TABLE seats (n INT PRIMARY KEY)")
        cleanup.callback(self.other, "DROP TABLE seats")

    def other(self, statement):
        """Commit a statement as another client."""
        with self.others.begin() as db:
            found = db.execute(text(statement))
            return found.scalar() if found.returns_rows else None

    def push(self, function, **options):
        job = callboard.job(function, name=f"seats.{next(_numbers)}", max_attempts=1, **options)
        return self.queue.push(job.bind())

    def push_step(self, step, **options):
        async def awaiting():
            return await callboard.current_job().astep("book", step)

        return self.push(awaiting if self.is_async else lambda: callboard.current_job().step("book", step), **options)

    def ended(self, job_id):
        self.work()
        return self.queue.job(job_id)

    def take_rows(self):
        rows = self.other(COUNT)
        self.other("DELETE FROM seats")
        return rows


class Db:
    """The connection that a step gets, with the same methods for each library."""

    def __init__(self, app, connection):
        self.app, self.connection = app, connection
        self.bind = {"bind_arguments": {"clause": _SEATS}} if app.library == "binds" else {}

    async def wait(self, value):
        return await value if hasattr(value, "__await__") else value

    async def __call__(self, statement):
        if not hasattr(self.connection, "cursor"):
            found = await self.wait(self.connection.execute(text(statement), **self.bind))
            return found.scalar() if found.returns_rows else None
        cursor = await self.wait(self.connection.cursor())
        await self.wait(cursor.execute(statement))
        return (await self.wait(cursor.fetchall()))[0][0] if cursor.description else None

    @asynccontextmanager
    async def savepoint(self):
        begin = getattr(self.connection, "begin_nested", getattr(self.connection, "transaction", self.app.begin))
        if self.app.is_async:
            async with begin():
                yield
        else:
            with begin():
                yield

    def on_commit(self, callback):
        if self.app.library == "django":
            self.connection.on_commit(callback)
        else:
            session = getattr(self.connection, "sync_session", self.connection)
            event.listen(session, "after_commit", lambda _: callback(), once=True)

    async def enqueue(self):
        """Push in each way, and send, within the transaction."""

        async def call(method, *args, **options):
            method = getattr(self.app.queue, "a" * self.app.is_async + method)
            return await self.wait(method(*args, connection=self.connection, **options))

        key = uuid4().hex
        holder = await call("push", mail.bind(), unique=key, tags=["seat"])
        assert await call("push", mail.bind(), unique=key) == holder
        self.app.pushed = [
            holder,
            await call("push", mail.bind()),
            *await call("push_many", [mail.bind()] * 2),
            *await call("push_many", [mail.bind()] * 2, ids=[f"{key}.1", f"{key}.2"]),
            await call("push", mail.bind(), eta=datetime.fromtimestamp(self.app.rig.clock.wall, UTC)),
        ]
        assert await call("send", self.app.receiver, key)


@callboard.job(name="seats.mail", queue="mail")
def mail():
    """Nothing."""


SCENARIOS = []


def scenario(outcome, rows, stores=STORES, libraries=(*LIBRARIES, "django")):
    return lambda function: SCENARIOS.append((function, (outcome, rows), stores, libraries))


@scenario(1, 1)
async def commits(db, _app):
    await db(INSERT)
    return await db(COUNT)


@scenario(None, 0)
async def runs_no_statement(_db, _app):
    pass


@scenario("IntegrityError", 0)
async def violates_a_constraint(db, _app):
    await db(INSERT)
    await db(INSERT)


@scenario(1, 1, libraries=[one for one in (*LIBRARIES, "django") if not one.endswith("mysql")])
async def rolls_back_to_a_savepoint(db, _app):
    with suppress(KeyError):
        async with db.savepoint():
            await db(INSERT)
            raise KeyError
    await db(INSERT)
    return await db(COUNT)


@scenario([1, 1], 2, SERVERS)
async def takes_its_snapshot_after_its_lock(db, app):
    await db("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    if app.store in MYSQL:
        await db("SELECT one FROM callboard_store FOR UPDATE")
    else:
        await db("/* first */ LOCK TABLE seats IN ROW SHARE MODE")
    app.other(INSERT)
    first = await db(COUNT)
    app.other("INSERT INTO seats VALUES (8)")
    return [first, await db(COUNT)]


@scenario(1, 1, MYSQL)
async def takes_its_snapshot_after_its_pushes(db, app):
    await db.enqueue()
    app.other(INSERT)
    return await db(COUNT)


@scenario(1, 1, SERVERS)
async def sets_read_committed(db, app):
    await db("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    await db(COUNT)
    app.other(INSERT)
    return await db(COUNT)


@scenario("serializable", 1, POSTGRESQL, (*SESSIONS, "psycopg", "async psycopg"))
async def asks_its_library_for_serializable(db, app):
    await db.wait(
        db.connection.connection(execution_options={"isolation_level": "SERIALIZABLE"}, **db.bind)
        if app.library in SESSIONS
        else db.connection.set_isolation_level(psycopg.IsolationLevel.SERIALIZABLE)
    )
    await db(INSERT)
    await db.enqueue()
    return await db("SHOW transaction_isolation")


@scenario(0, 0, SERVERS)
async def is_read_only(db, _app):
    await db("SET TRANSACTION READ ONLY")
    return await db(COUNT)


@scenario("information_schema", 1, POSTGRESQL)
async def sets_the_search_path(db, _app):
    await db("SET LOCAL search_path TO information_schema")
    await db("INSERT INTO public.seats VALUES (7)")
    await db.enqueue()
    return await db("SHOW search_path")


@scenario("pg_monitor", 0, POSTGRESQL)
async def sets_a_role(db, _app):
    await db("SET LOCAL ROLE pg_monitor")
    await db.enqueue()
    return await db("SELECT current_user")


@scenario("information_schema", 1, MYSQL, LIBRARIES)
async def uses_another_database(db, _app):
    await db(INSERT)
    await db("USE information_schema")
    await db.enqueue()
    return await db("SELECT database()")


@scenario(1, 1, ["sqlite"], LIBRARIES)
async def sets_a_pragma_and_begins(db, _app):
    await db("PRAGMA foreign_keys = ON")
    await db("BEGIN IMMEDIATE")
    await db(INSERT)
    await db.enqueue()
    return await db("PRAGMA foreign_keys")


@scenario(None, 2, libraries=(*SESSIONS, "django"))
async def calls_back_after_the_commit(db, app):
    await db(INSERT)
    db.on_commit(lambda: app.other("INSERT INTO seats SELECT n + 1 FROM seats"))


@scenario("ZeroDivisionError", 1, libraries=("session", "flask", "django"))
async def has_a_callback_that_fails(db, _app):
    await db(INSERT)
    db.on_commit(lambda: 1 / 0)


def compare(app):
    """Run each scenario plainly and as a step of a strict job. Both must have the expected outcome and rows."""
    app.receiver = app.queue.push(mail.bind())
    for function, (outcome, rows), stores, libraries in SCENARIOS:
        if app.store not in stores or app.library not in libraries:
            continue
        step, name, error, app.pushed = app.step(function), function.__name__, None, []
        try:
            plain = asyncio.run(step()) if app.is_async else step()
        except Exception as raised:
            if outcome not in [kind.__name__ for kind in type(raised).__mro__]:
                raise
            plain, error = outcome, f"{type(raised).__name__}: {str(raised).splitlines()[0]}"
        assert (plain, app.take_rows()) == (outcome, rows), (name, plain)
        job = app.ended(app.push_step(step, strict=True))
        assert error in job.error if error else (job.error, job.result) == ("", plain), (name, job.error, job.result)
        assert app.take_rows() == rows, name
        assert set(app.rig.store.job_states(app.pushed)) == set(app.pushed), name


if __name__ == "__main__":
    with ExitStack() as stack:
        compare(App(stack, *sys.stdin.read().split("\n"), "django"))
