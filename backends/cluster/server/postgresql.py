"""The `store` cluster on PostgreSQL. Its transactions send NOTIFY when they commit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.cluster.base import guarded
from callboard.backends.cluster.kv import TIMEOUT_S
from callboard.backends.cluster.subscriptions import POLL_S
from callboard.backends.store.sql.options import SqlStoreOptions
from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.backends.store.sql.postgresql.store import PostgresqlStore
from callboard.backends.store.sql.statements import PREFIX

from .backend import Link, ServerCluster

if TYPE_CHECKING:
    from callboard.backends.store.sql.postgresql.database import Database

CONNECT_TIMES: Final = 2.5
"""The connect timeout as a multiple of the reply timeout. Connecting takes up to six round trips."""


class _Link(Link, PostgresqlStore):
    """`Link` of PostgreSQL."""

    _database: Database

    def __init__(self, address: PostgresqlAddress, prefix: str, timeout_s: float) -> None:
        super().__init__(address, SqlStoreOptions(busy_s=timeout_s, table_prefix=prefix))
        self.pool.resize(1)
        self._database.set_up = lambda _connection: None  # key-value entries use no sequence
        self._database.silent_s = timeout_s


class PostgresqlCluster(ServerCluster):
    """The cluster in a PostgreSQL database."""

    def __init__(self, url: str, *, prefix: str = PREFIX, timeout_s: float = TIMEOUT_S, poll_s: float = POLL_S) -> None:
        """Connect, and create the tables if necessary.

        Args:
            url: postgresql://USER:PASSWORD@HOST:PORT/DATABASE, as for the job store.
            prefix: The prefix of table names, as for the job store.
            timeout_s: The statement timeout, which should be well below a term's TTL.
            poll_s: The poll interval, which bounds the delay after a lost notification.

        Raises:
            InvalidArgument: The address can't be read.
            ClusterUnavailable: The server can't be reached, or this user can't make the tables.
        """
        address = PostgresqlAddress(url, CONNECT_TIMES * timeout_s)
        with guarded():
            link = _Link(address, prefix, timeout_s)
        super().__init__(address.name, link, poll_s)
