"""Opening a database: read its schema version, and create the tables if they are missing."""

from __future__ import annotations

import logging
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import psycopg

from callboard.backends.store import refusals
from callboard.backends.store.sql.creation import SCHEMA_LOCK, schema_statements
from callboard.backends.store.sql.statements import named
from callboard.backends.store.sql.versions import Versions, has_tables, readable_versions
from callboard.core.errors import StoreError

from .connection import PostgresqlConnection, refuse_old
from .dialect import postgresql_dialect
from .errors import translate
from .grants import revocations_query
from .text import trusted_sql

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractContextManager
    from typing import Any

    from .address import PostgresqlAddress


type Connect = Callable[[], AbstractContextManager[psycopg.Connection[Any]]]
"""A source of connections that are not in a transaction."""
LONG_TIMEOUTS: Final = (
    "SET LOCAL lock_timeout = '30s'; SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0"
)
"""Work on whole tables outlasts the timeouts that a database sets for its application."""
TAKE_TURN: Final = f"SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {LONG_TIMEOUTS}; {SCHEMA_LOCK}"
"""The start of a schema change. A second process waits, and then sees the changes of the first."""
_LOG: Final = logging.getLogger(__name__)
WAIT_S: Final = 30.0
ASSIGNMENT_MARGIN: Final = 1_000_000
"""The safety margin of assignment numbers to skip, because a leader does not see every assignment."""


def prepare(address: PostgresqlAddress, prefix: str, connect: Connect | None = None) -> None:
    """Create the tables if they are missing. Safe to call from several processes at once.

    Args:
        address: The database.
        prefix: The table name prefix.
        connect: Provides the connection for the version check. By default a new one is opened.

    Raises:
        StoreUnavailable: The database can't be reached.
        StoreError: This user may not create the tables.
        SchemaTooOld: The tables need `callboard migrate`.
        SchemaTooNew: A newer callboard migrated the tables.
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
    """Read the database's schema versions. Arguments as for `prepare`."""
    try:
        with (connect or partial(connect_plainly, address))() as connection:
            refuse_old(connection, address)
            return versions_at(connection, address, prefix)
    except psycopg.Error as error:
        raise translate(error, address.name) from error


def connect_plainly(address: PostgresqlAddress) -> psycopg.Connection[Any]:
    """Connect without prepared statements, which belong to a session that a pooler may reassign."""
    return address.connect(psycopg.Connection, autocommit=True, prepare_threshold=None)


def versions_at(connection: psycopg.Connection[Any], address: PostgresqlAddress, prefix: str) -> Versions:
    """Read the schema versions on this connection. Raises psycopg.Error."""
    names = named(prefix, address.schema)
    query = partial(connection.execute, prepare=False)
    if query(trusted_sql(f"SELECT to_regclass('{names}schema')")).fetchone() == (None,):
        return Versions()
    has = query(trusted_sql(f"SELECT version_num FROM {names}schema")).fetchall()  # noqa: S608 - a checked name
    needs = query(trusted_sql(f"SELECT schema_version FROM {names}store")).fetchall()  # noqa: S608 - as above
    for table, rows in (("schema", has), ("store", needs)):
        if not rows and query(trusted_sql(f"SELECT row_security_active('{names}{table}')")).fetchone() == (True,):
            raise StoreError(
                f"job store {address.name}: row-level security hides its rows from this role; connect as the tables' "
                "owner, or give the role BYPASSRLS or a policy on each table"
            )
    return readable_versions(address.name, [row[0] for row in has], [row[0] for row in needs])


def _create(connection: psycopg.Connection[Any], address: PostgresqlAddress, prefix: str) -> None:
    connection.execute(TAKE_TURN)
    # Reading the catalogue also refreshes its caches, which miss objects created during the lock wait.
    schemas = connection.execute("SELECT 1 FROM pg_namespace WHERE nspname = %s", (address.schema,)).fetchall()
    if address.schema:
        if not schemas:  # an existing schema needs no privilege to create schemas
            connection.execute(trusted_sql(f"CREATE SCHEMA {address.schema}"))
        connection.execute(trusted_sql(f"SET LOCAL search_path TO {address.schema}"))
    if not has_tables(address.name, versions_at(connection, address, prefix)):
        connection.execute(trusted_sql(";\n".join(schema_statements("postgresql", prefix))))
        _revoke(connection, address, prefix)


# The grants to `anon` and `authenticated`; see grants.py.


def revoke_at(address: PostgresqlAddress, prefix: str) -> None:
    """Revoke the grants on existing tables.

    Raises:
        StoreUnavailable: The database can't be reached.
        StoreError: This user may not revoke them.
    """
    try:
        with connect_plainly(address) as connection:
            if _revocations(connection, address, prefix):
                with connection.transaction():
                    connection.execute(TAKE_TURN)
                    _revoke(connection, address, prefix)
    except psycopg.Error as error:
        raise translate(error, address.name) from error


def revocations_at(address: PostgresqlAddress, prefix: str) -> list[str]:
    """Return the statements that `revoke_at` would run. Raises StoreUnavailable."""
    try:
        with connect_plainly(address) as connection:
            return _revocations(connection, address, prefix)
    except psycopg.Error as error:
        raise translate(error, address.name) from error


def _revocations(connection: psycopg.Connection[Any], address: PostgresqlAddress, prefix: str) -> list[str]:
    return [statement for (statement,) in connection.execute(trusted_sql(revocations_query(prefix, address.schema)))]


def _revoke(connection: psycopg.Connection[Any], address: PostgresqlAddress, prefix: str) -> None:
    if not (statements := _revocations(connection, address, prefix)):
        return
    with suppress(psycopg.errors.InsufficientPrivilege), connection.transaction():
        connection.execute(trusted_sql(";\n".join(statements)))
    if left := _revocations(connection, address, prefix):  # REVOKE only warns of a grant that another role has made
        raise StoreError(
            f"job store {address.name}: the role anon or authenticated, which a REST API may serve to every browser, "
            "has rights on its tables, and this user can't revoke them. Have the role that granted them, usually the "
            f"tables' owner, run what `callboard migrate --sql` prints, such as: {left[0]}"
        )


# Repair of sequences that lag behind their tables. Logical replication copies rows but not sequences. After a
# switchover to such a replica, or a restore of only the tables, numbers would be issued twice.


def catch_up(connection: PostgresqlConnection, statements: Mapping[str, str], last_assignment: int = 0) -> None:
    """Advance the sequences that lag.

    Args:
        connection: A connection that is not in a transaction.
        statements: The dialect's statements.
        last_assignment: The highest assignment number that this process issued as leader. Later ones must be higher.

    Raises:
        psycopg.Error: This user may not change a lagging sequence.
    """
    query = statements["sequences.behind"], (last_assignment, ASSIGNMENT_MARGIN)
    if not connection.run(*query).fetchall():
        return
    with connection.raw.transaction():
        connection.run(statements["sequences.lock"])
        for name, last in connection.run(*query).fetchall():
            connection.run(statements["sequences.set"], (name, last))
            _LOG.warning(
                "the sequence %s was behind its rows, as after a switch-over to a logical replica: it goes on after %d",
                name,
                last,
            )


def catch_up_at(address: PostgresqlAddress, prefix: str) -> None:
    """Run `catch_up` on a new connection. Raises as `schema.prepare`."""
    try:
        with closing(PostgresqlConnection(address, WAIT_S)) as connection:
            catch_up(connection, postgresql_dialect(prefix, address.schema).statements)
    except psycopg.Error as error:
        raise translate(error, address.name) from error
