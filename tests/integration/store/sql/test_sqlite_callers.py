"""push(connection=) in a SQLite file: transactions of the caller's that are begun in other ways than ours."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest
from sqlitekit import edit, job, opened

from callboard.core.errors import InvalidArgument, StoreUnavailable
from callboard.core.records import JobState


@pytest.fixture
def path(tmp_path):
    return tmp_path / "jobs.db"


@pytest.fixture
def store(path):
    with closing(opened(path)) as store:
        yield store


def test_a_connection_whose_commit_does_nothing_is_refused_and_locks_nobody_out(path, store):
    with closing(sqlite3.connect(path, autocommit=True)) as connection:
        with pytest.raises(InvalidArgument, match="begin one first"):
            store.push([job("a")], connection=connection)
        assert store.push([job("b")]).new == 1


def test_a_connection_that_is_always_in_a_transaction_will_do(path, store):
    with closing(sqlite3.connect(path, autocommit=False)) as connection:
        store.push([job("a")], connection=connection)
        connection.rollback()
        store.push([job("b")], connection=connection)
        connection.commit()
    assert [one.id for one in store.jobs(JobState.READY, None, 10)] == ["b"]


# A plain BEGIN, which takes no lock: Django's atomic() sends it ------------------------------------------------------


def writing(path):
    """Somebody who has written, and has not committed yet."""
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    other.execute("UPDATE callboard_store SET epoch = 7")
    return other


def begun(path, *, timeout=0.0):
    """In a transaction that has done nothing yet."""
    connection = sqlite3.connect(path, isolation_level=None, timeout=timeout)
    connection.execute("BEGIN")
    return connection


def at_write(connection, number, operation):
    """Act when this connection begins to write, or tries to, for the nth time."""
    left = [operation, *[lambda: None] * (number - 1)]
    connection.set_trace_callback(
        lambda text: left.pop()() if left and text.startswith(("BEGIN", "UPDATE", "INSERT")) else None
    )


@pytest.mark.parametrize("number", [1, 3])
def test_a_transaction_that_has_done_nothing_waits_for_its_turn(path, store, number):
    with closing(writing(path)) as other, closing(begun(path)) as connection:
        at_write(connection, number, other.commit)
        store.push([job("a")], connection=connection)
        connection.execute("COMMIT")
    assert store.job("a").state is JobState.READY


def test_a_connection_that_begins_with_the_push_waits_for_its_turn(path, store):
    with closing(writing(path)) as other, closing(sqlite3.connect(path, timeout=0.0)) as connection:
        at_write(connection, 3, other.commit)
        store.push([job("a")], connection=connection)
        connection.commit()
    assert store.job("a").state is JobState.READY


@pytest.mark.parametrize("committed", [True, False])
def test_transaction_with_a_stale_read_gets_advice_on_how_to_begin(path, store, committed):
    with closing(begun(path)) as connection:
        assert connection.execute("SELECT epoch FROM callboard_store").fetchone() == (0,)
        with closing(writing(path)) as other:
            if committed:
                other.commit()
            at_write(connection, 2, other.commit)
            with pytest.raises(StoreUnavailable, match=r"read before others wrote.*BEGIN IMMEDIATE.*transaction_mode"):
                store.push([job("a")], connection=connection)
        assert connection.execute("SELECT epoch FROM callboard_store").fetchone() == (0,), "its transaction goes on"
        connection.execute("ROLLBACK")
    assert store.job("a") is None


def test_a_transaction_that_read_while_another_wrote_in_vain_goes_on(path, store):
    with closing(begun(path)) as connection:
        connection.execute("SELECT epoch FROM callboard_store").fetchone()
        with closing(writing(path)) as other:
            at_write(connection, 2, other.rollback)
            store.push([job("a")], connection=connection)
        connection.execute("COMMIT")
    assert store.job("a").state is JobState.READY


def test_another_database_is_refused_as_ever(tmp_path, store):
    edit(tmp_path / "other.db", "CREATE TABLE orders (id INTEGER)")
    with closing(begun(tmp_path / "other.db")) as connection, pytest.raises(InvalidArgument, match="another database"):
        store.push([job("a")], connection=connection)
