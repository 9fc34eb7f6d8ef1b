"""Transactional enqueue on a caller's MariaDB or MySQL connection."""

from __future__ import annotations

from contextlib import contextmanager, suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.sql.caller_transaction import LoopConnection, driver_connection
from callboard.backends.store.sql.dialect import ImmediateConnection, Rows
from callboard.backends.store.sql.mariadb.connection import MESSAGE_CHARS
from callboard.backends.store.sql.mariadb.errors import code_of, translate
from callboard.backends.store.sql.mariadb.literals import statement
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

CURSORS: Final = {"aiomysql": "aiomysql.cursors", "asyncmy": "asyncmy.cursors"}
_NO_SAVEPOINT: Final = 1305
_DRIVERS: Final = {"pymysql": "pymysql.cursors", "MySQLdb": "MySQLdb.cursors"}


class CallerConnection(ImmediateConnection):
    """A `Connection` on the caller's connection. It runs statements one by one, and ignores custom row types."""

    is_on_our_server = True

    def __init__(self, raw: Any) -> None:
        """Wrap a PyMySQL or mysqlclient connection."""
        self._raw = raw
        cursors: Any = import_module(_DRIVERS[_driver_of(raw)])
        self._cursor = raw.cursor(cursors.Cursor)

    def run(self, text: str, values: Sequence[object] = (), /) -> Rows:
        """Run a statement and return its last part's result. Values never contain a semicolon; see `literals`."""
        return [self.send(part) for part in statement(text).filled(values).split(";")][-1]

    def many(self, text: str, rows: Sequence[tuple[object, ...]], /) -> int:
        return sum(self.send(part).rowcount for part in statement(text).for_rows(rows, MESSAGE_CHARS)) if rows else 0

    def begins_by_itself(self) -> bool:
        """Return True if the driver knows that autocommit is off."""
        return not self._raw.get_autocommit()

    def first_database(self) -> str:
        """Return the database that the connection was opened with."""
        name = getattr(self._raw, "db", None) or ""
        return name.decode() if isinstance(name, bytes) else name

    @contextmanager
    def using(self, database: str, current: str) -> Generator[None]:
        """Switch to another database temporarily."""
        enter, leave = (f"USE `{name.replace('`', '``')}`" for name in (database, current))
        self.send(enter)
        try:
            yield
        finally:
            self.send(leave)

    def join(self) -> None:
        """Set a savepoint. Raises InvalidArgument if the connection is in no transaction."""
        self.send("SAVEPOINT callboard_push")  # never released: the next one of this name replaces it
        if self.begins_by_itself():
            return
        try:
            self.undo()  # MySQL has no @@in_transaction, but a savepoint lasts only within one
        except Exception as error:
            if code_of(error) != _NO_SAVEPOINT:
                raise
            raise InvalidArgument(
                "the connection is in no transaction, and in autocommit mode: begin one first"
            ) from None

    def undo(self) -> None:
        """Roll back to the savepoint."""
        self.send("ROLLBACK TO SAVEPOINT callboard_push")

    def send(self, text: str) -> Rows:
        """Run SQL without placeholders."""
        self._cursor.execute(text)
        rows = list(self._cursor.fetchall()) if self._cursor.description else []
        return Rows(rows, len(rows) if self._cursor.description else self._cursor.rowcount, self._cursor.lastrowid or 0)


class LoopCaller(CallerConnection):
    """A `CallerConnection` for asyncio drivers."""

    def __init__(self, connection: LoopConnection) -> None:
        self._connection, self._raw = connection, connection.raw

    def begins_by_itself(self) -> bool:
        """Return False, so that `join` asks the server."""
        return False

    def send(self, text: str) -> Rows:
        cursors: Any = import_module(CURSORS[self._connection.driver])

        async def run() -> Rows:
            async with self._raw.cursor(cursors.Cursor) as cursor:
                await cursor.execute(text)
                rows = list(await cursor.fetchall()) if cursor.description else []
                return Rows(rows, len(rows) if cursor.description else cursor.rowcount, cursor.lastrowid or 0)

        found: Rows = self._connection.wait(run)
        return found


def _caller_of(given: object) -> CallerConnection:
    if not isinstance(given, LoopConnection):
        return CallerConnection(driver_connection(given, lambda one: bool(_driver_of(one))))
    if given.driver not in CURSORS:
        raise InvalidArgument(f"this {given.driver} connection is not a connection to the job store's database")
    return LoopCaller(given)


def _driver_of(one: object) -> str:
    """Return the package name of a PyMySQL or mysqlclient connection, or "" for anything else."""
    for kind in type(one).__mro__:
        driver = kind.__module__.partition(".")[0]
        if driver in _DRIVERS and kind.__name__ == "Connection":
            return driver
    return ""


@contextmanager
def visit(given: object, name: str) -> Generator[CallerConnection]:
    """Join the caller's transaction within a savepoint, which is rolled back on any error.

    Raises:
        InvalidArgument: `given` is not a supported driver's connection, or is in autocommit mode with no transaction.
    """
    caller = _caller_of(given)
    try:
        caller.join()
        try:
            yield caller
        except BaseException:
            with suppress(Exception):  # a deadlock has already rolled back the whole transaction
                caller.undo()
            raise
    except Exception as error:
        if any(kind.__name__ == "MySQLError" for kind in type(error).__mro__):
            raise translate(error, name) from error
        raise
