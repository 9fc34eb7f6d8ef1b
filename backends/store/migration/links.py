"""A migration's interface to a SQL database, and its SQLite implementation. See also `postgresql.py`, `mariadb.py`."""

from __future__ import annotations

import sqlite3
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.backends.store.sql.sqlite.errors import translate
from callboard.backends.store.sql.sqlite.schema import version
from callboard.backends.store.sql.sqlite.uris import uri_of
from callboard.backends.store.sql.statements import PREFIX
from callboard.core.errors import StoreError

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence
    from contextlib import AbstractContextManager

    from callboard.backends.store.sql.versions import Versions

WAIT_S: Final = 60.0
"""The longest wait for another migration's batch or an older program's transaction."""


class Denied(StoreError):
    """Raised when the database user lacks a privilege."""


def denied(name: str, text: str, cause: BaseException) -> Denied:
    """Return the error for a missing privilege, with both remedies."""
    return Denied(
        f"job store {name}: this user lacks a right ({text}); run `callboard migrate` as the tables' owner, "
        "or have the owner run what `callboard migrate --sql` prints, and then run it again",
        cause=cause,
    )


class Link(Protocol):
    """One connection. Statements use `?` for values and `callboard_` as the table prefix.

    Attributes:
        name: The database's name in messages.
        prefix: The actual table prefix.
        schema: The tables' own schema, on PostgreSQL.
        text: The placeholder for a bytes value that is compared with a text column.
        locking_suffix: A suffix that makes a SELECT wait for uncommitted rows, in case `await_readers` could not.
    """

    name: str
    dialect: str
    prefix: str
    schema: str
    text: str
    locking_suffix: str

    def turn(self, *, writes: bool = True) -> AbstractContextManager[None]:
        """Open a transaction. Writing ones are serialised. Driver errors are translated to store errors."""
        ...

    def ask(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement and return its rows."""
        ...

    def many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Run a statement for each row."""
        ...

    def alter(self, statements: Sequence[str]) -> None:
        """Run DDL statements. MariaDB commits, and continues in a new transaction with the migration lock held."""
        ...

    def await_readers(self) -> None:
        """Wait for the end of all transactions that have read the store's row. On MariaDB that commits, too."""
        ...

    def columns(self, table: str) -> set[str]:
        """Return the columns of a table named without its prefix, or an empty set if it is missing."""
        ...

    def now_ms(self) -> int:
        """Return the store's time."""
        ...

    def versions(self) -> Versions:
        """Return the stored schema versions."""
        ...

    def close(self) -> None:
        """Close the connection."""
        ...


class SqliteLink:
    """A `Link` to a file that exists."""

    dialect = "sqlite"
    schema = locking_suffix = ""
    text = "CAST(? AS TEXT)"

    def __init__(self, path: str, prefix: str) -> None:
        self.name, self.prefix = path, prefix
        try:
            self._connection = sqlite3.connect(uri_of(path), uri=True, timeout=WAIT_S, isolation_level=None)
        except sqlite3.Error as error:
            raise translate(error, path) from error
        self._connection.text_factory = _reversible_text

    @contextmanager
    def turn(self, *, writes: bool = True) -> Generator[None]:
        """Open a transaction. SQLite itself serialises writers."""
        try:
            self._connection.execute("BEGIN IMMEDIATE" if writes else "BEGIN")
            with self._connection:
                yield
        except sqlite3.Error as error:
            raise translate(error, self.name) from error

    def ask(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement and return its rows."""
        return self._connection.execute(statement.replace(PREFIX, self.prefix), values).fetchall()

    def many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Run a statement for each row."""
        self._connection.executemany(statement.replace(PREFIX, self.prefix), rows)

    def alter(self, statements: Sequence[str]) -> None:
        """Run DDL statements within the transaction."""
        for statement in statements:
            self.ask(statement)

    def await_readers(self) -> None:
        """Do nothing: a write transaction has already waited for all other writers."""

    def columns(self, table: str) -> set[str]:
        """Return a table's columns, or an empty set if it is missing."""
        return {name for (name,) in self.ask("SELECT name FROM pragma_table_info(?)", self.prefix + table)}

    def now_ms(self) -> int:
        """Return the wall-clock time, which the store's clock follows."""
        return time.time_ns() // 1_000_000

    def versions(self) -> Versions:
        """Return the stored schema versions."""
        return version(self._connection, self.name, self.prefix, shared=True)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


def _reversible_text(data: bytes) -> str:
    """Decode text reversibly even if it is invalid UTF-8, since it may become a batch's cursor."""
    return data.decode("utf-8", "surrogateescape")
