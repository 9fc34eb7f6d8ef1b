"""The tables and columns that an old SQL store lacks. Its nodes would not mind them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from callboard.backends.store.sql.creation import schema_statements

if TYPE_CHECKING:
    from .links import Link

_ABOUT: Final = re.compile(r"(?:CREATE TABLE(?: IF NOT EXISTS)?|INTO|ON|SEQUENCE) callboard_(\w+)")
_TABLES: Final = ("news", "notes")
"""Those of today's that the first release did not have."""
_COLUMNS: Final = {
    "sqlite": (("jobs", "remembered", "BLOB"),),
    "postgresql": (("jobs", "remembered", "bytea"), ("queues", "standing", "text"), ("sessions", "heard_ms", "bigint")),
    "mariadb": (("jobs", "remembered", "LONGBLOB"), ("jobs", "given", "BIGINT"),
                ("queues", "standing", "VARCHAR(1000)"), ("sessions", "heard_ms", "BIGINT")),
}


def additions(link: Link) -> list[str]:
    """The statements that are missing, by a look at the tables: an administrator may have run them."""
    lacking = {table for table in _TABLES if not link.columns(table)}
    tables = [statement for statement in schema_statements(link.dialect)
              if (about := _ABOUT.search(statement)) and about[1] in lacking]
    return [*tables, *(f"ALTER TABLE callboard_{table} ADD COLUMN {column} {kind}"
                       for table, column, kind in _COLUMNS[link.dialect] if column not in link.columns(table))]
