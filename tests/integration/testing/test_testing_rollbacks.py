"""callboard.testing: a push in a transaction of SQLAlchemy's is gone when that is rolled back, as on the real store."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from sqlalchemy import create_engine, event, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import callboard
from callboard import testing

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sqlalchemy.engine import Engine


@callboard.job(name="rollback_note")
def log_call(number: int) -> None:
    """Does nothing."""


@pytest.fixture
def queue() -> callboard.Queue:
    return testing.memory_queue()


@pytest.fixture
def engine() -> Iterator[Engine]:
    made = create_engine("sqlite://")
    event.listen(made, "connect", lambda raw, _: setattr(raw, "isolation_level", None))  # else sqlite3 begins late
    event.listen(made, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
    yield made
    made.dispose()


def there(queue: callboard.Queue) -> list[int]:
    return [job.arguments["number"] for job in testing.pushed(queue)]


@pytest.mark.parametrize("made", [Session, lambda engine: scoped_session(sessionmaker(engine))])
def test_a_session_that_is_rolled_back_leaves_no_job(queue: callboard.Queue, engine: Engine, made: type[Session]):
    session = made(engine)
    queue.push(log_call.bind(1), connection=session)
    assert there(queue) == [1]
    session.rollback()
    assert (there(queue), testing.drain(queue).runs) == ([], [])
    queue.push(log_call.bind(2), connection=session)
    session.commit()
    session.execute(text("SELECT 1"))
    session.rollback()  # of a later transaction
    queue.push(log_call.bind(3), connection=session)
    session.close()
    assert there(queue) == [2]


def test_a_savepoint_takes_its_own_pushes_back(queue: callboard.Queue, engine: Engine):
    with Session(engine) as session, session.begin():
        queue.push(log_call.bind(1), connection=session)
        with session.begin_nested() as outer:
            with session.begin_nested():
                queue.push(log_call.bind(2), connection=session)
            queue.push(log_call.bind(3), connection=session)
            outer.rollback()
        with session.begin_nested():
            queue.push(log_call.bind(4), connection=session)
    assert there(queue) == [1, 4]


def test_an_async_rollback_leaves_no_job(queue: callboard.Queue):
    async def requests() -> None:
        engine = create_async_engine("sqlite+aiosqlite://")
        try:
            async with AsyncSession(engine) as session:
                await queue.apush(log_call.bind(1), connection=session)
                assert there(queue) == [1]
                await session.rollback()
                await queue.apush(log_call.bind(2), connection=session)
                async with session.begin_nested() as savepoint:
                    await queue.apush_many([log_call.bind(3)], connection=session)
                    await savepoint.rollback()
                await session.commit()
            async with engine.connect() as connection:  # it ends without a commit
                await queue.alater(60, log_call.bind(4), connection=connection)
        finally:
            await engine.dispose()

    asyncio.run(requests())
    assert there(queue) == [2]


def test_a_session_within_the_test_s_own_transaction(queue: callboard.Queue, engine: Engine):
    """As SQLAlchemy's manual has it for test suites."""
    with engine.connect() as connection:
        around = connection.begin()
        session = Session(connection, join_transaction_mode="create_savepoint")
        queue.push(log_call.bind(1), connection=session)
        session.commit()
        queue.push(log_call.bind(2), connection=session)
        session.rollback()
        assert there(queue) == [1]
        session.close()
        queue.push(log_call.bind(3), connection=connection)
        around.rollback()
    assert there(queue) == []
