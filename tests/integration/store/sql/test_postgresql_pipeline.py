"""Statements that go to PostgreSQL in one round trip: errors, interruptions and large values."""

from __future__ import annotations

from contextlib import closing

import psycopg
import pytest
from servers import shared

from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.backends.store.sql.postgresql.connection import PostgresqlConnection

WAIT_S = 60.0
DIVIDE, ECHO = "SELECT 6 / $1::bigint", "SELECT $1::bytea"


def empty(url):
    """These statements need no tables."""


@pytest.fixture(scope="module")
def url():
    with shared.database("postgresql", empty) as made:
        yield made


@pytest.fixture
def connection(url):
    with closing(PostgresqlConnection(PostgresqlAddress(url, WAIT_S), WAIT_S)) as made:
        yield made


def values(connection, *calls):
    return [rows.fetchone()[0] for rows in connection.run_each(calls)]


def test_statements_before_and_behind_an_error_work_after_the_rollback(connection):
    with pytest.raises(psycopg.errors.DivisionByZero):
        connection.begin("BEGIN", "SELECT 1", [(DIVIDE, (0,)), (ECHO, (b"a",))])
    connection.roll_back()
    assert values(connection, (DIVIDE, (2,)), (ECHO, (b"a",)), (ECHO, (b"b",))) == [3, b"a", b"b"]


def test_a_value_that_can_not_be_sent_leaves_no_doubt_about_the_commit(connection):
    with pytest.raises(psycopg.DataError):
        connection.commit_all([("SELECT $1::text", ("\0",))], ())
    assert connection.sound


def test_an_error_behind_the_commit_does_not_undo_it(connection):
    assert connection.commit_all([(DIVIDE, (3,))], [(DIVIDE, (0,))]) == [[(2,)], []]
    assert connection.sound


def test_an_interrupted_round_trip_closes_the_connection(connection):
    def interrupt():
        raise SystemExit

    connection.begin("BEGIN", "SELECT 1")
    connection.meanwhile = interrupt
    with pytest.raises(SystemExit):
        connection.commit()
    assert not connection.open


@pytest.mark.ci
def test_requests_and_results_that_both_exceed_the_sockets_buffers_arrive(connection):
    blobs = [bytes([number]) * (4 << 20) for number in range(6)]
    assert values(connection, *((ECHO, (blob,)) for blob in blobs)) == blobs
