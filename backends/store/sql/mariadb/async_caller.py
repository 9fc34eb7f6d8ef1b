"""A caller's own connection to MariaDB that belongs to an event loop: aiomysql's or asyncmy's."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.sql.mariadb.connection import Rows

if TYPE_CHECKING:
    from callboard.backends.store.sql.caller_transaction import LoopConnection

CURSORS: Final = {"aiomysql": "aiomysql.cursors", "asyncmy": "asyncmy.cursors"}


def send(connection: LoopConnection, text: str) -> Rows:
    """Run a text without places."""
    cursors: Any = import_module(CURSORS[connection.driver])

    async def run() -> Rows:
        async with connection.raw.cursor(cursors.Cursor) as cursor:
            await cursor.execute(text)
            rows = list(await cursor.fetchall()) if cursor.description else []
            return Rows(len(rows) if cursor.description else cursor.rowcount, rows, cursor.lastrowid or 0)

    found: Rows = connection.wait(run)
    return found
