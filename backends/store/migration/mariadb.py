"""A migration's connection to MariaDB."""

from __future__ import annotations

from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Any

from pymysql.err import MySQLError

from callboard.backends.store.sql.mariadb import literals
from callboard.backends.store.sql.mariadb.address import parse_address
from callboard.backends.store.sql.mariadb.connection import MESSAGE_CHARS
from callboard.backends.store.sql.mariadb.errors import DENIED, code_of, translate
from callboard.backends.store.sql.mariadb.schema import connect_patiently, turn, versions_at
from callboard.backends.store.sql.statements import PREFIX

from .links import WAIT_S, denied

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

    from callboard.backends.store.sql.versions import Versions


class MariadbLink:
    """A `links.Link`. It closes after an error, which is the only sure way to release the migration lock."""

    dialect = "mariadb"
    schema = ""
    locking_suffix = " LOCK IN SHARE MODE"
    text = "CONVERT(? USING utf8mb4) COLLATE utf8mb4_nopad_bin"

    def __init__(self, url: str, prefix: str) -> None:
        self._address = parse_address(url)
        self.name, self.prefix = self._address.name, prefix
        try:
            self._raw = connect_patiently(self._address, WAIT_S)
        except (MySQLError, OSError) as error:
            raise translate(error, self.name) from error

    @contextmanager
    def turn(self, *, writes: bool = True) -> Generator[None]:
        """Open a transaction. The migration lock outlasts the implicit commits of DDL."""
        try:
            with turn(self._raw, self._address, WAIT_S, self.prefix) if writes else nullcontext():
                self._send("START TRANSACTION")
                yield
                self._send("COMMIT")
        except (MySQLError, OSError) as error:
            self.close()
            if code_of(error) in DENIED:
                raise denied(self.name, str(error.args[-1]), error) from error
            raise translate(error, self.name) from error

    def ask(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement and return its rows."""
        return self._send(literals.statement(statement.replace(PREFIX, self.prefix)).filled(values))

    def many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Run a statement for each row, many in one message."""
        for text in literals.statement(statement.replace(PREFIX, self.prefix)).for_rows(rows, MESSAGE_CHARS):
            self._send(text)

    def alter(self, statements: Sequence[str]) -> None:
        """Run DDL statements, and begin a new transaction."""
        for statement in (*statements, "START TRANSACTION"):
            self._send(statement.replace(PREFIX, self.prefix))

    def await_readers(self) -> None:
        """Wait for the store table's readers by locking it. Users without that privilege rely on `locking_suffix`."""
        try:
            self.alter(["LOCK TABLES callboard_store WRITE", "UNLOCK TABLES"])
        except MySQLError as error:
            if code_of(error) not in DENIED:
                raise
            self.alter([])

    def columns(self, table: str) -> set[str]:
        """Return a table's columns, or an empty set if it is missing."""
        return {
            name
            for (name,) in self.ask(
                "SELECT column_name FROM information_schema.columns WHERE table_schema = database() AND table_name = ?",
                self.prefix + table,
            )
        }

    def now_ms(self) -> int:
        """Return the server's time."""
        return int(self.ask("SELECT timestampdiff(MICROSECOND, '1970-01-01', utc_timestamp(3)) DIV 1000")[0][0])

    def versions(self) -> Versions:
        """Return the stored schema versions."""
        return versions_at(self._raw, self.name, self.prefix)

    def close(self) -> None:
        """Close the connection."""
        with suppress(MySQLError):  # it is closed already
            self._raw.close()

    def _send(self, text: str) -> list[tuple[Any, ...]]:
        with self._raw.cursor() as cursor:
            cursor.execute(text)
            return list(cursor.fetchall())
