"""Opening a database: find its schema's version by a plain read, and make its tables where it has none."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

import psycopg

from callboard.backends.store import refusals
from callboard.backends.store.sql.creation import schema_statements
from callboard.backends.store.sql.statements import named
from callboard.backends.store.sql.versions import Versions, has_tables, readable_versions

from .errors import translate
from .session import refuse_old
from .text import ours

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager
    from typing import Any

    from .address import PostgresqlAddress

Connect: TypeAlias = "Callable[[], AbstractContextManager[psycopg.Connection[Any]]]"
"""Gives a connection, in no transaction."""
LONG_TIMEOUTS: Final = (
    "SET LOCAL lock_timeout = '30s'; SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0"
)
"""Work on whole tables outlasts the timeouts that a database sets for its application."""
TAKE_TURN: Final = (
    f"SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {LONG_TIMEOUTS}; "
    "SELECT pg_advisory_xact_lock(7241990613255041)"  # any number that nobody else uses
)
"""What a transaction begins with that changes tables: who comes second waits, and sees what the first one did."""


def prepare(address: PostgresqlAddress, prefix: str, connect: Connect | None = None) -> None:
    """Make the database's tables, where it has none; another process may be doing the same.

    Args:
        address: the database.
        prefix: what the tables' names begin with.
        connect: for the look at the version; otherwise a connection is made for it alone.

    Raises:
        StoreUnavailable: Raised when it can't be reached.
        StoreError: Raised when this user may not make the tables; the message says what to do.
        SchemaTooOld: Raised when `callboard migrate` has to carry it over.
        SchemaTooNew: Raised when a newer callboard migrated it.
    """
    if has_tables(address.name, version(address, prefix, connect)):
        return
    try:
        with connect_plainly(address) as connection, connection.transaction():
            _create(connection, address, prefix)
    except psycopg.errors.InsufficientPrivilege as error:
        raise refusals.may_not_create(address.name, error) from error
    except psycopg.Error as error:
        raise translate(error, address.name) from error


def version(address: PostgresqlAddress, prefix: str, connect: Connect | None = None) -> Versions:
    """What the database says of itself. Arguments as for `prepare`."""
    try:
        with (connect or partial(connect_plainly, address))() as connection:
            refuse_old(connection, address)
            return versions_at(connection, address, prefix)
    except psycopg.Error as error:
        raise translate(error, address.name) from error


def connect_plainly(address: PostgresqlAddress) -> psycopg.Connection[Any]:
    """A connection that prepares nothing: that belongs to a session, which a pooler may give to others meanwhile."""
    return address.connect(psycopg.Connection, autocommit=True, prepare_threshold=None)


def versions_at(connection: psycopg.Connection[Any], address: PostgresqlAddress, prefix: str) -> Versions:
    """As `version`, on this connection. Raises psycopg.Error."""
    names = named(prefix, address.schema)
    look = partial(connection.execute, prepare=False)
    if look(ours(f"SELECT to_regclass('{names}schema')")).fetchone() == (None,):
        return Versions()
    has = look(ours(f"SELECT version_num FROM {names}schema")).fetchall()  # noqa: S608 - a checked name
    needs = look(ours(f"SELECT schema_version FROM {names}store")).fetchall()  # noqa: S608 - as above
    return readable_versions(address.name, [row[0] for row in has], [row[0] for row in needs])


def _create(connection: psycopg.Connection[Any], address: PostgresqlAddress, prefix: str) -> None:
    connection.execute(TAKE_TURN)
    # A read of the catalogue also renews its caches, which do not know what was made while this waited.
    schemas = connection.execute("SELECT 1 FROM pg_namespace WHERE nspname = %s", (address.schema,)).fetchall()
    if address.schema:
        if not schemas:  # one that is there needs no right to make schemas
            connection.execute(ours(f"CREATE SCHEMA {address.schema}"))
        connection.execute(ours(f"SET LOCAL search_path TO {address.schema}"))
    if not has_tables(address.name, versions_at(connection, address, prefix)):
        connection.execute(ours(";\n".join(schema_statements("postgresql", prefix))))
