"""Text conversion to and from the driver."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from psycopg.adapt import Loader
from psycopg.pq import Format

from callboard.backends.store.sql.damaged import readable

if TYPE_CHECKING:
    from typing import LiteralString

    import psycopg

_TEXTS: Final = ("text", "varchar", "bpchar")


class _TextLoader(Loader):
    """A text loader that accepts invalid UTF-8."""

    format = Format.TEXT

    def load(self, data: Any) -> str:
        return readable(bytes(data))


class _BinaryTextLoader(_TextLoader):
    format = Format.BINARY


def read_unchecked(raw: psycopg.Connection[Any]) -> None:
    """Turn off encoding validation for a SQL_ASCII database.

    Such a database stores any bytes as text, but rejects a whole result that contains invalid UTF-8, unless the client
    uses SQL_ASCII too. Other databases can't contain such text.
    """
    if raw.pgconn.parameter_status(b"server_encoding") != b"SQL_ASCII":
        return
    raw.execute("SET client_encoding TO 'SQL_ASCII'")
    for kind in _TEXTS:
        raw.adapters.register_loader(kind, _TextLoader)
        raw.adapters.register_loader(kind, _BinaryTextLoader)


def trusted_sql(statement: str) -> LiteralString:
    """Mark SQL as a trusted literal. It must come from the .sql files or from validated names."""
    return cast("LiteralString", statement)  # type: ignore[redundant-cast]  # redundant for mypy, but not for pyright
