"""Creating a store's tables on an application's own SQLAlchemy connection, whichever driver that has."""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy

from callboard.core.errors import InvalidArgument

from .creation import SCHEMA_LOCK, schema_statements
from .mariadb.flavor import flavor_of
from .postgresql.grants import revocation_block
from .statements import named
from .versions import Versions, has_tables, readable_versions

if TYPE_CHECKING:
    from sqlalchemy.engine import Connection


def migrate_within(connection: Connection, prefix: str, schema: str) -> None:
    """Create the tables if they are missing, without a commit. `prefix` and `schema` are validated.

    Raises:
        InvalidArgument: A store can't be in this kind of database, or it has no schemas.
        SchemaTooOld: The tables are of an older version, which only `callboard migrate` upgrades.
        SchemaTooNew: A newer callboard migrated the tables.
    """
    kind, name = connection.dialect.name, connection.engine.url.database or ""
    if kind not in {"postgresql", "mysql", "mariadb", "sqlite"}:
        raise InvalidArgument(f"a job store can be on PostgreSQL, MySQL, MariaDB or SQLite, not on {kind}")
    if schema and kind != "postgresql":
        raise InvalidArgument(f"schema= is for PostgreSQL: on {kind}, the tables are in the connection's database")
    if kind == "postgresql":
        connection.exec_driver_sql(SCHEMA_LOCK)
    if not has_tables(name, _versions(connection, name, prefix, schema)):
        for statement in _creation(connection, name, prefix, schema):
            connection.exec_driver_sql(statement)
    if kind == "postgresql":
        connection.exec_driver_sql(revocation_block(prefix, schema))


def _versions(connection: Connection, name: str, prefix: str, schema: str) -> Versions:
    if not sqlalchemy.inspect(connection).has_table(f"{prefix}schema", schema or None):
        return Versions()
    names, query = named(prefix, schema), connection.exec_driver_sql
    has: list[object] = list(query(f"SELECT version_num FROM {names}schema").scalars())  # noqa: S608 - a checked name
    needs: list[object] = list(query(f"SELECT schema_version FROM {names}store").scalars())  # noqa: S608 - as above
    return readable_versions(name, has, needs) if has else Versions()  # on MySQL, a creation may have been cut short


def _creation(connection: Connection, name: str, prefix: str, schema: str) -> list[str]:
    """Return statements that create all tables or none, or that can be run again."""
    if connection.dialect.name == "postgresql":
        return [_postgresql_block(prefix, schema)]
    if connection.dialect.name == "sqlite":  # its driver begins no transaction for CREATE
        return ["SAVEPOINT callboard_tables", *schema_statements("sqlite", prefix), "RELEASE callboard_tables"]
    version = str(connection.exec_driver_sql("SELECT @@version").scalar())
    return schema_statements(flavor_of(version, name).name, prefix)


def _postgresql_block(prefix: str, schema: str) -> str:
    """Return one statement, which leaves the search path as it was for the rest of the migration."""
    statements = schema_statements("postgresql", prefix)
    if schema:
        statements = [
            # IF NOT EXISTS would need the privilege to create schemas
            f"IF to_regnamespace('{schema}') IS NULL THEN CREATE SCHEMA {schema}; END IF",
            f"SET LOCAL search_path TO {schema}",
            *statements,
            "PERFORM set_config('search_path', path_before, true)",
        ]
    body = ";\n".join(statements)
    return f"DO $$ DECLARE path_before text := current_setting('search_path'); BEGIN\n{body};\nEND $$"
