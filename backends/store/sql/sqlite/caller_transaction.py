"""Transactional enqueue on a caller's sqlite3 or aiosqlite connection."""

from __future__ import annotations

import sqlite3
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from callboard.backends.store.sql.caller_transaction import LoopConnection, driver_connection
from callboard.backends.store.sql.dialect import ImmediateConnection, Rows
from callboard.core.errors import InvalidArgument

from .database import retry_busy
from .errors import lacks_tables, translate

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence


class LoopSqlite:
    """An aiosqlite adapter with the parts of `sqlite3.Connection` and its cursor that a push needs."""

    row_factory: Any = None

    def __init__(self, connection: LoopConnection) -> None:
        self._connection = connection
        self.isolation_level: str | None = connection.raw.isolation_level

    @property
    def in_transaction(self) -> bool:
        return bool(self._connection.raw.in_transaction)

    def cursor(self) -> LoopSqlite:
        """Return the adapter itself, since results are fully fetched."""
        return self

    def execute(self, statement: str, values: Sequence[Any] = ()) -> Rows:
        """Run a statement."""
        return self._run("execute", statement, values)

    def executemany(self, statement: str, rows: Sequence[Sequence[Any]]) -> Rows:
        """Run a statement for each row."""
        return self._run("executemany", statement, rows)

    def _run(self, how: str, *what: Any) -> Rows:
        async def run() -> Rows:
            async with self._connection.raw.cursor() as cursor:
                cursor.row_factory = None
                await getattr(cursor, how)(*what)
                return Rows(list(await cursor.fetchall()) if cursor.description else [], cursor.rowcount)

        found: Rows = self._connection.wait(run)
        return found


class CallerConnection(ImmediateConnection):
    """A `Connection` on the caller's connection, independent of its row factory."""

    def __init__(self, raw: sqlite3.Connection | LoopSqlite) -> None:
        self._cursor = raw.cursor()
        self._cursor.row_factory = None

    def run(self, statement: str, values: Sequence[Any] = (), /) -> sqlite3.Cursor | Rows:
        return self._cursor.execute(statement, values)

    def many(self, statement: str, rows: Sequence[tuple[Any, ...]], /) -> int:
        return self._cursor.executemany(statement, rows).rowcount


@contextmanager
def visit(given: object, path: str, claim: str, busy_s: float) -> Generator[CallerConnection]:
    """Join the caller's transaction within a savepoint, which is rolled back on any error.

    Args:
        given: The caller's connection.
        path: The store's file.
        claim: A no-op write to the store's tables.
        busy_s: The maximum wait for the write lock.

    Raises:
        InvalidArgument: `given` is not a SQLite connection, or is in autocommit mode with no transaction.
    """
    raw = _raw_of(given)
    try:
        if not raw.in_transaction:
            if raw.isolation_level is None or getattr(raw, "autocommit", None) is True:
                raise InvalidArgument("the connection is in no transaction, and in autocommit mode: begin one first")
            retry_busy(lambda: raw.execute("BEGIN IMMEDIATE"), path, busy_s)
        caller = CallerConnection(raw)
        caller.run("SAVEPOINT callboard_push")
        try:
            _take_write_lock(caller, path, claim, busy_s)
            yield caller
        except BaseException:
            caller.run("ROLLBACK TO callboard_push")
            caller.run("RELEASE callboard_push")
            raise
        caller.run("RELEASE callboard_push")
    except sqlite3.Error as error:
        raise translate(error, path) from error


def _take_write_lock(caller: CallerConnection, path: str, claim: str, busy_s: float) -> None:
    """Take the write lock before any read. A transaction that has read can't write after another one commits."""

    def write() -> None:
        try:
            caller.do(claim)
        except sqlite3.Error as error:
            if not lacks_tables(error):  # the wrong database, which the next read reports
                raise

    retry_busy(write, path, busy_s)


def _raw_of(given: object) -> sqlite3.Connection | LoopSqlite:
    if not isinstance(given, LoopConnection):
        return cast("sqlite3.Connection", driver_connection(given, lambda one: isinstance(one, sqlite3.Connection)))
    if given.driver != "aiosqlite":
        raise InvalidArgument(f"this {given.driver} connection is not a connection to the job store's database")
    return LoopSqlite(given)
