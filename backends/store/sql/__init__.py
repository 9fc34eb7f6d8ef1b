"""The job store on SQL databases.

Tables, columns and statements have short names of their own:

- `packs`: job batches. A single job is a batch of one. A job's `place` is its index in its batch.
- `waits`, `hands`, `ends`: waiting, assigned and ended jobs. Each row is a range ("run") of one batch, from `first` up
  to but excluding `till`. `hand` is the assignment number.
- `line`, `place` in `waits` and `notes`: a wait list and the position in it.
- `lives`: a job's attempts, flags and history, where they differ from the defaults.
- `plain`: an assignment whose jobs have no unique key, limit or row in `lives`, and so complete in bulk.
- `notes`: key-value entries. `news`: the change feed. `bells`: notifications.
- `gate`: a job's limit keys and tenant. `standing`: a queue's direct dispatch target.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .administration import Tables, migrate_tables, migration_sql, tables_of
from .options import SqlStoreOptions
from .sqlite.store import open_sqlite
from .store import SqlStore

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = [
    "SqlStore", "SqlStoreOptions", "Tables", "migrate_tables", "migration_sql", "open_mariadb", "open_postgresql",
    "open_sqlite", "tables_of",
]


def open_postgresql(
    url: str, *, options: SqlStoreOptions | None = None, time_ms: Callable[[int], int] | None = None
) -> SqlStore:
    """Import the driver and open the store; see `postgresql.store.open_postgresql`."""
    from .postgresql import store  # noqa: PLC0415 - psycopg is optional

    return store.open_postgresql(url, options=options or SqlStoreOptions(), time_ms=time_ms)


def open_mariadb(
    url: str, *, options: SqlStoreOptions | None = None, time_ms: Callable[[int], int] | None = None
) -> SqlStore:
    """Import the driver and open the store; see `mariadb.store.open_mariadb`."""
    from .mariadb import store  # noqa: PLC0415 - PyMySQL is optional

    return store.open_mariadb(url, options=options or SqlStoreOptions(), time_ms=time_ms)
