"""A caller's own connection to the database of a MariaDB or MySQL store."""

from __future__ import annotations

from contextlib import contextmanager, suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.sql.caller_transaction import LoopConnection, driver_connection
from callboard.backends.store.sql.mariadb.connection import MESSAGE_CHARS, Rows
from callboard.backends.store.sql.mariadb.errors import code_of, translate
from callboard.backends.store.sql.mariadb.literals import statement
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

CURSORS: Final = {"aiomysql": "aiomysql.cursors", "asyncmy": "asyncmy.cursors"}
_NO_SAVEPOINT: Final = 1305
_DRIVERS: Final = {"pymysql": "pymysql.cursors", "MySQLdb": "MySQLdb.cursors"}


def send(connection: LoopConnection, text: str) -> Rows:
    """Run a text without places."""
    cursors: Any = import_module(CURSORS[connection.driver])

    async def run() -> Rows:
        async with connection.raw.cursor(cursors.Cursor) as cursor:
            await cursor.execute(text)
            rows = list(await cursor.fetchall()) if cursor.description else []
            return Rows(len(rows) if cursor.description else cursor.rowcount, rows, cursor.lastrowid or 0)

    found: Rows = connection.wait(run)
    return found


class CallerConnection:
    """It runs the dialect's statements one by one, whatever the caller made of its rows; see the protocol."""

    def __init__(self, raw: Any) -> None:
        """Run on this one: PyMySQL's or mysqlclient's."""
        self._raw = raw
        cursors: Any = import_module(_DRIVERS[_driver_of(raw)])
        self._cursor = raw.cursor(cursors.Cursor)

    def run(self, text: str, values: Sequence[object] = (), /) -> Rows:
        """Run a statement; what its last part gave. No value has a semicolon in it: see `literals`."""
        return [self.send(part) for part in statement(text).filled(values).split(";")][-1]

    def do(self, text: str, values: Sequence[object] = (), /) -> None:
        """The same, for what nobody needs an answer of."""
        self.run(text, values)

    def ask(self, text: str, values: Sequence[object], sink: Callable[[list[Any]], None], /) -> None:
        """The same, and its rows go to `sink`."""
        sink(self.run(text, values).fetchall())

    def many(self, text: str, rows: Sequence[tuple[object, ...]], /) -> int:
        """Run a statement over rows."""
        return sum(self.send(part).rowcount for part in statement(text).for_rows(rows, MESSAGE_CHARS)) if rows else 0

    def later(self, text: str, values: Sequence[object], sink: Callable[[list[Any]], None], /) -> None:
        """Not here: nobody tells us of the caller's commit."""

    def begins_by_itself(self) -> bool:
        """Whether the driver knows that each statement is part of a transaction."""
        return not self._raw.get_autocommit()

    def join(self) -> None:
        """Set a savepoint. Raises InvalidArgument if the connection is in no transaction."""
        self.send("SAVEPOINT callboard_push")  # never released: the next one of its name takes its place
        if self.begins_by_itself():
            return
        try:
            self.undo()  # MySQL has no @@in_transaction, but a savepoint lasts only within one
        except Exception as error:
            if code_of(error) != _NO_SAVEPOINT:
                raise
            raise InvalidArgument(
                "the connection is in no transaction, and in autocommit mode: begin one first") from None

    def undo(self) -> None:
        """Roll back to the savepoint."""
        self.send("ROLLBACK TO SAVEPOINT callboard_push")

    def send(self, text: str) -> Rows:
        """Run a text without places."""
        self._cursor.execute(text)
        rows = list(self._cursor.fetchall()) if self._cursor.description else []
        return Rows(len(rows) if self._cursor.description else self._cursor.rowcount, rows, self._cursor.lastrowid or 0)


class LoopCaller(CallerConnection):
    """The same on a connection that belongs to an event loop."""

    def __init__(self, connection: LoopConnection) -> None:
        """Run on this one."""
        self._connection = connection

    def begins_by_itself(self) -> bool:
        """The server is asked."""
        return False

    def send(self, text: str) -> Rows:
        """Run a text without places."""
        return send(self._connection, text)


def _caller_of(given: object) -> CallerConnection:
    if not isinstance(given, LoopConnection):
        return CallerConnection(driver_connection(given, lambda one: bool(_driver_of(one))))
    if given.driver not in CURSORS:
        raise InvalidArgument(f"a connection of {given.driver} is no connection to the job store's database")
    return LoopCaller(given)


def _driver_of(one: object) -> str:
    """PyMySQL or mysqlclient; "" where it is none of their connections."""
    for kind in type(one).__mro__:
        driver = kind.__module__.partition(".")[0]
        if driver in _DRIVERS and kind.__name__ == "Connection":
            return driver
    return ""


@contextmanager
def visit(given: object, name: str) -> Generator[CallerConnection]:
    """The caller's transaction; what we did in it is undone where an error comes out.

    Raises:
        InvalidArgument: Raised when it is no connection of PyMySQL's or mysqlclient's, or is in no transaction and
            begins none by itself.
    """
    caller = _caller_of(given)
    try:
        caller.join()
        try:
            yield caller
        except BaseException:
            with suppress(Exception):  # a deadlock has undone all of it
                caller.undo()
            raise
    except Exception as error:
        if any(kind.__name__ == "MySQLError" for kind in type(error).__mro__):
            raise translate(error, name) from error
        raise
