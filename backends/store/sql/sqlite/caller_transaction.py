"""A caller's own connection to the file of a SQLite store."""

from __future__ import annotations

import sqlite3
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from callboard.backends.store.sql.caller_transaction import LoopConnection, driver_connection
from callboard.backends.store.sql.rows import Rows
from callboard.core.errors import InvalidArgument

from .database import patiently
from .errors import lacks_tables, translate

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence


class LoopSqlite:
    """What of `sqlite3.Connection` a push within a transaction needs; its own cursor, too."""

    row_factory: Any = None

    def __init__(self, connection: LoopConnection) -> None:
        """Look at this one."""
        self._connection = connection
        self.isolation_level: str | None = connection.raw.isolation_level

    @property
    def in_transaction(self) -> bool:
        """Whether one has begun."""
        return bool(self._connection.raw.in_transaction)

    def cursor(self) -> LoopSqlite:
        """Itself: nothing is left in a cursor."""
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


class CallerConnection:
    """It runs the dialect's statements, whatever the caller made of its rows; see the protocol."""

    def __init__(self, raw: sqlite3.Connection | LoopSqlite) -> None:
        """Run on this one."""
        self._cursor = raw.cursor()
        self._cursor.row_factory = None

    def run(self, statement: str, values: Sequence[Any] = (), /) -> sqlite3.Cursor | Rows:
        """Run a statement."""
        return self._cursor.execute(statement, values)

    def do(self, statement: str, values: Sequence[Any] = (), /) -> None:
        """Run a statement whose answer nobody needs."""
        self._cursor.execute(statement, values)

    def ask(self, statement: str, values: Sequence[object], sink: Callable[[list[Any]], None], /) -> None:
        """The same, and its rows go to `sink`."""
        sink(self.run(statement, values).fetchall())

    def many(self, statement: str, rows: Sequence[tuple[Any, ...]], /) -> int:
        """Run a statement for each row."""
        return self._cursor.executemany(statement, rows).rowcount

    def later(self, statement: str, values: Sequence[object], sink: Callable[[list[Any]], None], /) -> None:
        """Not here, as for our own connections."""
        raise NotImplementedError


@contextmanager
def visit(given: object, path: str, claim: str, busy_s: float) -> Generator[CallerConnection]:
    """The caller's transaction; what we did in it is undone where an error comes out.

    Args:
        given: the caller's connection.
        path: the store's file.
        claim: a write to the store's tables that changes nothing.
        busy_s: how long to wait for the transaction's turn to write.

    Raises:
        InvalidArgument: Raised when it is no connection to SQLite, or is in no transaction and begins none by itself.
    """
    raw = _raw_of(given)
    try:
        if not raw.in_transaction:
            if raw.isolation_level is None or getattr(raw, "autocommit", None) is True:  # from Python 3.12 on
                raise InvalidArgument("the connection is in no transaction, and in autocommit mode: begin one first")
            patiently(lambda: raw.execute("BEGIN IMMEDIATE"), path, busy_s)
        caller = CallerConnection(raw)
        caller.run("SAVEPOINT callboard_push")
        try:
            _take_turn(caller, path, claim, busy_s)
            yield caller
        except BaseException:
            caller.run("ROLLBACK TO callboard_push")
            caller.run("RELEASE callboard_push")
            raise
        caller.run("RELEASE callboard_push")
    except sqlite3.Error as error:
        raise translate(error, path) from error


def _take_turn(caller: CallerConnection, path: str, claim: str, busy_s: float) -> None:
    """Write before anything is read: a transaction that has read can't write any more once others have written."""
    def write() -> None:
        try:
            caller.do(claim)
        except sqlite3.Error as error:
            if not lacks_tables(error):  # another database: who looks next says so
                raise

    patiently(write, path, busy_s)


def _raw_of(given: object) -> sqlite3.Connection | LoopSqlite:
    if not isinstance(given, LoopConnection):
        return cast("sqlite3.Connection", driver_connection(given, lambda one: isinstance(one, sqlite3.Connection)))
    if given.driver != "aiosqlite":
        raise InvalidArgument(f"a connection of {given.driver} is no connection to the job store's database")
    return LoopSqlite(given)
