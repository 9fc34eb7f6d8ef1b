"""A caller's own connection of aiosqlite's, as the standard library's looks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.backends.store.sql.rows import Rows

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.store.sql.caller_transaction import LoopConnection


class LoopSqlite:
    """What of `sqlite3.Connection` a push within a transaction needs; its own cursor, too."""

    row_factory: Any = None

    def __init__(self, connection: LoopConnection) -> None:
        """Look at this one."""
        self._connection = connection
        self.isolation_level: str | None = connection.raw.isolation_level

    @property
    def in_transaction(self) -> bool:
        """Whether one has begun."""
        return bool(self._connection.raw.in_transaction)

    def cursor(self) -> LoopSqlite:
        """Itself: nothing is left in a cursor."""
        return self

    def execute(self, statement: str, values: Sequence[Any] = ()) -> Rows:
        """Run a statement."""
        return self._run("execute", statement, values)

    def executemany(self, statement: str, rows: Sequence[Sequence[Any]]) -> Rows:
        """Run a statement for each row."""
        return self._run("executemany", statement, rows)

    def _run(self, how: str, *what: Any) -> Rows:
        async def run() -> Rows:
            async with self._connection.raw.cursor() as cursor:
                cursor.row_factory = None
                await getattr(cursor, how)(*what)
                return Rows(list(await cursor.fetchall()) if cursor.description else [], cursor.rowcount)

        found: Rows = self._connection.wait(run)
        return found
