"""Session settings, with support for transaction poolers.

Behind PgBouncer's `pool_mode = transaction` and similar poolers, session settings would leak to the next client. There,
they are set locally in each transaction.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import psycopg

from callboard.core.errors import StoreUnavailable

from .text import ours

if TYPE_CHECKING:
    from collections.abc import Mapping

    from .address import PostgresqlAddress

VERSION_MIN: Final = 13
_TURNS: Final = 8
_PID: Final = "SELECT pg_backend_pid()"
_SYNCED: Final = (
    "set_config('synchronous_commit', "
    "CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END")


def refuse_old(raw: psycopg.Connection[Any], address: PostgresqlAddress) -> None:
    """Reject a server that lacks features which the statements need.

    Raises:
        StoreUnavailable: The server is too old.
    """
    if raw.pgconn.server_version < VERSION_MIN * 10_000:
        raise StoreUnavailable(f"job store {address.name}: the server is PostgreSQL "
                               f"{raw.pgconn.server_version // 10_000}; callboard needs {VERSION_MIN} or later")


def settle(raw: psycopg.Connection[Any], address: PostgresqlAddress, settings: Mapping[str, str]) -> str:
    """Configure a new connection.

    Returns:
        "" if the settings apply to the whole session, or else the SQL that sets them in each transaction.

    Raises:
        psycopg.Error: The server can't be reached.
        StoreUnavailable: The server is too old.
    """
    refuse_old(raw, address)
    if address.shares_sessions is not True:
        # A pooler reports a made-up pid, so this matches only on a direct connection.
        direct = f"{_set(settings, for_transaction=False)} WHERE pg_backend_pid() = {raw.pgconn.backend_pid}"
        if raw.execute(ours(direct), prepare=False).rowcount:
            return ""
    if address.shares_sessions is None:
        address.shares_sessions = _shares(raw, address)
    if not address.shares_sessions:
        raw.execute(ours(_set(settings, for_transaction=False)), prepare=False)
        return ""
    return _set({name: value for name, value in settings.items() if not name.startswith("tcp_")}, for_transaction=True)


def _set(settings: Mapping[str, str], *, for_transaction: bool) -> str:
    local = "true" if for_transaction else "false"
    each = "".join(f"set_config('{name}', '{value}', {local}), " for name, value in settings.items())
    return f"SELECT {each}{_SYNCED}, {local})"


def _shares(raw: psycopg.Connection[Any], address: PostgresqlAddress) -> bool:
    """Return True if connected clients share server sessions.

    An idle pooler gives a second client the most recently used session. A busy one changes the session each time.
    """
    with address.connect(psycopg.Connection, autocommit=True, prepare_threshold=None) as other:
        own = None
        for _ in range(_TURNS):
            before, own = own, _pid(raw)
            if before not in {None, own} or own == _pid(other):
                return True
    return False


def _pid(raw: psycopg.Connection[Any]) -> int:
    row = raw.execute(_PID, prepare=False).fetchone()
    return int(row[0]) if row else 0
