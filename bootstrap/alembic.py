"""callboard's tables in an application whose database Alembic manages.

import callboard.alembic

callboard.alembic.migrate(op.get_bind())  # in a revision
context.configure(..., include_name=callboard.alembic.include_name)  # in env.py
"""

from __future__ import annotations

from sqlalchemy.engine import Connection

from callboard.backends.store.sql.creation import table_names
from callboard.backends.store.sql.statements import checked_schema
from callboard.backends.store.sql.within_migration import migrate_within
from callboard.config.addresses import table_prefix
from callboard.core.errors import InvalidArgument

__all__ = ["include_name", "migrate"]


def migrate(connection: Connection, *, schema: str | None = None, table: str = "callboard") -> None:
    """Create callboard's tables on a migration's own connection. Tables that are current stay as they are.

    On PostgreSQL the tables commit or roll back with the migration, and the roles `anon` and `authenticated` lose
    their rights on them.

    Args:
        connection: What `op.get_bind()` returns, with a sync or an async driver.
        schema: The value of `schema=` in the address of a PostgreSQL store. The schema is created if it is missing.
        table: The value of `table=` in the store's address.

    Raises:
        InvalidArgument: `connection` is no `Connection`, as in Alembic's offline mode, or `schema` is invalid.
        UnknownOption: `table` is invalid.
        QueueError: The tables are of a newer version, or of one that only `callboard migrate` upgrades.
    """
    if not isinstance(connection, Connection):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise InvalidArgument(
            f"migrate needs SQLAlchemy's Connection, not {type(connection).__name__}: in a revision, pass "
            "op.get_bind(); with an AsyncConnection, write `await connection.run_sync(migrate)`; for Alembic's "
            "offline mode, skip the call and run what `callboard migrate --sql` prints"
        )
    migrate_within(connection, table_prefix(table), checked_schema(schema) if schema else "")


def include_name(name: str | None, type_: str, parent_names: object, *, table: str = "callboard") -> bool:  # noqa: ARG001 - Alembic passes it
    """Return False for callboard's tables, so that autogenerate does not drop them. This is Alembic's hook.

    Args:
        name: The name of an object in the database.
        type_: Its kind, such as "table".
        parent_names: Not used.
        table: The value of `table=` in the store's address.
    """
    return type_ != "table" or name not in table_names(table_prefix(table))
