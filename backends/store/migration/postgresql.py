"""A migration's connection to PostgreSQL."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import psycopg

from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.backends.store.sql.postgresql.errors import first_line, translate
from callboard.backends.store.sql.postgresql.schema import LONG_TIMEOUTS, TAKE_TURN, connect_plainly, versions_at
from callboard.backends.store.sql.postgresql.text import trusted_sql
from callboard.backends.store.sql.statements import PREFIX

from .links import WAIT_S, denied

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence
    from typing import LiteralString

    from callboard.backends.store.sql.versions import Versions


class PostgresqlLink:
    """A `links.Link`. It keeps no state between transactions, so it works through a connection pooler."""

    dialect = "postgresql"
    locking_suffix = ""
    text = "convert_from(?, 'UTF8')"

    def __init__(self, url: str, prefix: str) -> None:
        self._address = PostgresqlAddress(url, WAIT_S)
        self.name, self.prefix, self.schema = self._address.name, prefix, self._address.schema
        try:
            self._connection = connect_plainly(self._address)
        except psycopg.Error as error:
            raise translate(error, self.name) from error

    @contextmanager
    def turn(self, *, writes: bool = True) -> Generator[None]:
        """Open a transaction in the tables' schema."""
        try:
            with self._connection.transaction():
                self._connection.execute(TAKE_TURN if writes else LONG_TIMEOUTS)
                if self.schema:
                    self._connection.execute(trusted_sql(f"SET LOCAL search_path TO {self.schema}"))
                yield
        except psycopg.errors.InsufficientPrivilege as error:
            raise denied(self.name, first_line(error), error) from error
        except psycopg.Error as error:
            raise translate(error, self.name) from error

    def ask(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement and return its rows."""
        cursor = self._connection.execute(self._ours(statement), values, binary=True)
        return cursor.fetchall() if cursor.description else []

    def many(self, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
        """Run a statement for each row, in one pipeline."""
        with self._connection.cursor() as cursor:
            cursor.executemany(self._ours(statement), rows)

    def alter(self, statements: Sequence[str]) -> None:
        """Run DDL statements within the transaction."""
        for statement in statements:
            self.ask(statement)

    def await_readers(self) -> None:
        """Lock the store table. Every transaction reads it first, so each has then ended or waits holding nothing."""
        self.ask("LOCK TABLE callboard_store IN ACCESS EXCLUSIVE MODE")

    def columns(self, table: str) -> set[str]:
        """Return a table's columns, or an empty set if it is missing."""
        return {
            name
            for (name,) in self.ask(
                "SELECT attname::text FROM pg_attribute "
                "WHERE attrelid = to_regclass(?) AND attnum > 0 AND NOT attisdropped",
                self.prefix + table,
            )
        }

    def now_ms(self) -> int:
        """Return the server's time."""
        return int(self.ask("SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint")[0][0])

    def versions(self) -> Versions:
        """Return the stored schema versions."""
        return versions_at(self._connection, self._address, self.prefix)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def _ours(self, statement: str) -> LiteralString:
        return trusted_sql(statement.replace(PREFIX, self.prefix).replace("?", "%s"))
