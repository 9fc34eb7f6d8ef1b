"""A push in a PostgreSQL transaction is one statement, aborts no other transaction, and notifies after the commit."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from contextlib import ExitStack, closing

import psycopg
import pytest
from kit import eventually
from servers import shared
from sqlalchemy import event, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

import callboard
from callboard.backends.store.sql import SqlStoreOptions, open_postgresql
from callboard.backends.store.sql.postgresql.async_caller import LoopCaller
from callboard.backends.store.sql.tx import FAR_JOBS
from callboard.core.errors import QueueFull
from callboard.core.records import NewJob

WAIT_S = 20.0
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
ONE_STATEMENT = ["SAVEPOINT", "WITH", "RELEASE"]
PUSHES = {
    "plain": lambda queue, db, _: queue.push(receipt.bind(), connection=db),
    "id": lambda queue, db, n: queue.push(receipt.bind(), id=f"order:{n}", connection=db),
    "delay": lambda queue, db, _: queue.later(60, receipt.bind(), connection=db),
    "tenant": lambda queue, db, _: queue.push(receipt.bind(), tenant="acme", limit="mail", connection=db),
    "unique": lambda queue, db, n: queue.push(receipt.bind(), unique=f"order:{n}", connection=db),
    "expires": lambda queue, db, _: queue.push(receipt.bind(), expires=60, connection=db),
    "tags": lambda queue, db, _: queue.push(receipt.bind(), tags=["orders"], connection=db),
    "many": lambda queue, db, _: queue.push_many([receipt.bind()] * 20, connection=db),
    "new queue": lambda queue, db, _: queue.push(receipt.bind(), queue="new", connection=db),
}


@callboard.job(name="neighbours_receipt")
def receipt() -> None:
    """Nothing."""


def job(job_id, **options):
    return NewJob(job_id, "app.work", "q", b"\x80", **options)


def prepare(url):
    open_postgresql(url).close()


@pytest.fixture
def url():
    with shared.database("postgresql", prepare) as found:
        with closing(callboard.connect(found)) as queue:  # the queues are known, but not to the test's own store
            queue.push(receipt.bind())
            queue.store.push([job("first")])
        yield found


@pytest.fixture
def queue(url):
    with closing(callboard.connect(url)) as found:
        yield found


def begin(url, level):
    connection = psycopg.connect(url)
    connection.isolation_level = psycopg.IsolationLevel[level.replace(" ", "_")]
    return connection


@pytest.mark.ci
@pytest.mark.parametrize("kind", PUSHES)
def test_serializable_pushes_all_commit(url, kind):
    """Each is a new program's first push, which has to count the queue's jobs."""
    with ExitStack() as stack:
        callers = [stack.enter_context(begin(url, "SERIALIZABLE")) for _ in range(3)]
        for number, caller in enumerate(callers):
            PUSHES[kind](stack.enter_context(closing(callboard.connect(url))), caller, number)
        read = (
            callers[0]
            .execute(
                "SELECT DISTINCT relation::regclass::text FROM pg_locks WHERE mode = 'SIReadLock' "
                "AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
            )
            .fetchall()
        )
        assert {name.removesuffix("_pkey") for (name,) in read} <= {"callboard_store", "callboard_queues"}
        for caller in callers:
            caller.commit()
        (jobs,) = callers[0].execute("SELECT sum(jobs) FROM callboard_packs").fetchone()
    assert jobs == 2 + 3 * (20 if kind == "many" else 1)


@pytest.mark.ci
@pytest.mark.parametrize("level", LEVELS)
def test_one_statement_at_each_level(url, queue, level, monkeypatch):
    sent, execute = [], psycopg.Cursor.execute
    with begin(url, level) as caller:
        queue.push(receipt.bind(), connection=caller)
        caller.commit()
        queue.store._bound._far.clear()
        monkeypatch.setattr(
            psycopg.Cursor,
            "execute",
            lambda self, query, *more, **named: sent.append(query.split()[0]) or execute(self, query, *more, **named),
        )
        queue.push(receipt.bind(), connection=caller)  # it begins the transaction
        assert sent == ONE_STATEMENT
        caller.rollback()
    assert queue.store.counts([queue.name])[0].ready == 2


@pytest.mark.ci
@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_one_statement_with_asyncio(url, queue, driver, level, monkeypatch):
    sent, run = [], LoopCaller.run
    monkeypatch.setattr(LoopCaller, "run", lambda self, query, *more: sent.append(query) or run(self, query, *more))

    async def main():
        engine = create_async_engine(url.partition("?")[0].replace("://", f"+{driver}://"), isolation_level=level)
        event.listen(engine.sync_engine, "before_cursor_execute", lambda *given: sent.append(given[2]))
        async with AsyncSession(engine) as session:
            for order, end in enumerate((session.commit, session.rollback, session.commit)):
                await session.execute(text("SELECT 2"))
                sent.clear()
                await queue.apush(receipt.bind(), connection=session, unique=f"order:{order}", expires=60)
                await end()
        await engine.dispose()

    asyncio.run(main())
    assert [query.split()[0] for query in sent] == ONE_STATEMENT
    assert queue.store.counts([queue.name])[0].ready == 3


@pytest.mark.ci
@pytest.mark.parametrize("level", LEVELS)
def test_an_id_that_is_newer_than_the_snapshot_is_a_repeat(url, queue, level):
    with begin(url, level) as caller:
        caller.execute("SELECT 1")
        queue.store.push([job("a")])
        assert [queue.store.push([job(one)], connection=caller).new for one in "abb"] == [0, 1, 0]
    assert queue.store.counts(["q"])[0].ready == 3


def test_an_own_repeated_id_goes_before_a_unique_key(url, queue):
    store = queue.store
    store.push([job("holder", unique="held")])
    with begin(url, "SERIALIZABLE") as caller:
        store.push([job("a")], connection=caller)
        for key in ("held", "free"):
            assert store.push([job("a", unique=key)], connection=caller)[:2] == (("a",), 0)
        assert store.push([job("b", unique="held")], connection=caller)[:2] == (("holder",), 0)
        assert store.push([job("c", unique="free")], connection=caller)[:2] == (("c",), 1)


@pytest.mark.ci
@pytest.mark.parametrize("level", LEVELS)
def test_the_bound_counts_the_transactions_own_jobs(url, level):
    with closing(open_postgresql(url, options=SqlStoreOptions(queue_max_jobs=3))) as store, begin(url, level) as caller:
        assert [store.push([job(one)], connection=caller).new for one in "ab"] == [1, 1]
        with pytest.raises(QueueFull):
            store.push([job("c")], connection=caller)


def test_a_count_from_outside_adds_the_uncommitted_jobs(url):
    options = SqlStoreOptions(queue_max_jobs=FAR_JOBS + 4)
    with closing(open_postgresql(url, options=options)) as store, begin(url, "SERIALIZABLE") as caller:
        store.push([job("a"), job("b"), job("c")], connection=caller)
        store._bound._far.clear()
        store._count_outside([job("d")])
        assert not store._bound.is_far("q")


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["plain", "unique"])
def test_the_transaction_itself_notifies_nobody(url, queue, kind, monkeypatch):
    monkeypatch.setattr(queue.store._commits, "watch", lambda *_: None)
    channel = queue.store._notifier.channel
    with psycopg.connect(url, autocommit=True) as listener, psycopg.connect(url) as caller:
        listener.execute(f'LISTEN "{channel}"')
        PUSHES[kind](queue, caller, 0)
        caller.commit()
        caller.execute("SELECT pg_notify(%s, 'last')", [channel])
        caller.commit()
        assert [one.payload for one in listener.notifies(timeout=WAIT_S, stop_after=1)] == ["last"]


def test_only_a_commit_is_notified(url, queue):
    store = queue.store
    with psycopg.connect(url, autocommit=True) as listener, psycopg.connect(url) as slow, psycopg.connect(url) as quick:
        listener.execute(f'LISTEN "{store._notifier.channel}"')
        store.push([job("slow", delay_s=1.0)], connection=slow)
        store.push([job("undone", delay_s=1.0)], connection=quick)
        quick.rollback()
        store.push([job("quick"), job("quick too")], connection=quick)
        quick.commit()
        for topic in (":leader", ":due"):
            assert [one.payload for one in listener.notifies(timeout=WAIT_S, stop_after=1)] == [topic]
            slow.commit()
    eventually(lambda: store._commits._thread is None, WAIT_S, "nothing is left to watch")


@pytest.mark.slow
def test_a_program_that_ends_after_its_commit_notifies(url, queue):
    program = (
        "import sys, psycopg, callboard\n"
        "from callboard.backends.store.sql.postgresql import commit_watcher\n"
        "commit_watcher.PAUSE_MIN_S = 600\n"
        "queue = callboard.connect(sys.argv[1])\n"
        "with psycopg.connect(sys.argv[1]) as db:\n"
        "    queue.push(callboard.job(name='brief')(lambda: None).bind(), connection=db)\n"
    )
    queue.store.listen("leader", (notified := threading.Event()).set)
    subprocess.run([sys.executable, "-c", program, url], check=True, timeout=WAIT_S)
    assert notified.wait(WAIT_S)
