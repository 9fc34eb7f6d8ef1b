"""What a migration needs of a SQL database, and SQLite's way. The servers' are in `postgresql.py` and `mariadb.py`."""

from __future__ import annotations

import sqlite3
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.backends.store.sql.sqlite.errors import translate
from callboard.backends.store.sql.sqlite.schema import version
from callboard.backends.store.sql.statements import PREFIX
from callboard.core.errors import StoreError

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence
    from contextlib import AbstractContextManager

    from callboard.backends.store.sql.versions import Versions

WAIT_S: Final = 60.0
"""For another migration's batch, or a transaction of an older program."""


class Denied(StoreError):
    """Raised when the database's user lacks a right."""


def denied(name: str, said: str, cause: BaseException) -> Denied:
    """The error, with both remedies."""
    return Denied(f"job store {name}: this user lacks a right ({said}); run `callboard migrate` as the tables' owner, "
                  "or have the owner run what `callboard migrate --sql` prints, and then run it again", cause=cause)


class Link(Protocol):
    """One connection. In statements values are `?`, and names of tables begin with `callboard_`.

    Attributes:
        name: for messages.
        prefix: what the tables' names begin with there.
        schema: of their own, on PostgreSQL.
        text: stands for a value that is compared with a column of texts, and is given as bytes.
        surely: ends a SELECT that has to wait for rows which are not committed yet, where `outwait` may not have.
    """

    name: str
    dialect: str
    prefix: str
    schema: str
    text: str
    surely: str

    def turn(self, *, writes: bool = True) -> AbstractContextManager[None]:
        """A transaction; of those that write there is one at a time. The driver's errors leave it as ours."""
        ...

    def ask(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement; its rows."""
        ...

    def many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Run a statement for each row."""
        ...

    def alter(self, statements: Sequence[str]) -> None:
        """Change tables. On MariaDB that commits, and the turn goes on in a new transaction."""
        ...

    def outwait(self) -> None:
        """Wait for the end of all transactions that have read the store's row. On MariaDB that commits, too."""
        ...

    def columns(self, table: str) -> set[str]:
        """Of a table, named without its prefix; none where it is not there."""
        ...

    def now_ms(self) -> int:
        """The store's time."""
        ...

    def versions(self) -> Versions:
        """What the database says of itself."""
        ...

    def close(self) -> None:
        """Close the connection."""
        ...


class SqliteLink:
    """A `Link` to a file that exists."""

    dialect = "sqlite"
    schema = surely = ""
    text = "CAST(? AS TEXT)"

    def __init__(self, path: str, prefix: str) -> None:
        """Open it."""
        self.name, self.prefix = path, prefix
        try:
            self._connection = sqlite3.connect(f"{Path(path).absolute().as_uri()}?mode=rw", uri=True, timeout=WAIT_S,
                                               isolation_level=None)
        except sqlite3.Error as error:
            raise translate(error, path) from error
        self._connection.text_factory = _as_it_is

    @contextmanager
    def turn(self, *, writes: bool = True) -> Generator[None]:
        """The file has one writer at a time."""
        try:
            self._connection.execute("BEGIN IMMEDIATE" if writes else "BEGIN")
            with self._connection:
                yield
        except sqlite3.Error as error:
            raise translate(error, self.name) from error

    def ask(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement; its rows."""
        return self._connection.execute(statement.replace(PREFIX, self.prefix), values).fetchall()

    def many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Run a statement for each row."""
        self._connection.executemany(statement.replace(PREFIX, self.prefix), rows)

    def alter(self, statements: Sequence[str]) -> None:
        """Change tables, within the transaction."""
        for statement in statements:
            self.ask(statement)

    def outwait(self) -> None:
        """Who has the turn has waited for all writers."""

    def columns(self, table: str) -> set[str]:
        """Of a table; none where it is not there."""
        return {name for (name,) in self.ask("SELECT name FROM pragma_table_info(?)", self.prefix + table)}

    def now_ms(self) -> int:
        """The wall's time, which the file's clock follows."""
        return time.time_ns() // 1_000_000

    def versions(self) -> Versions:
        """What the file says of itself."""
        return version(self._connection, self.name, self.prefix, shared=True)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


def _as_it_is(data: bytes) -> str:
    """A text that gives its bytes back, even where they are not UTF-8: a batch may end at it."""
    return data.decode("utf-8", "surrogateescape")
