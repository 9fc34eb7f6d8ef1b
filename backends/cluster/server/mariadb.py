"""The `store` cluster on MariaDB and MySQL."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.cluster.base import guarded
from callboard.backends.cluster.kv import TIMEOUT_S
from callboard.backends.cluster.subscriptions import POLL_S
from callboard.backends.store.pool import Pool
from callboard.backends.store.sql.mariadb.address import parse_address
from callboard.backends.store.sql.mariadb.connection import connect_hurried
from callboard.backends.store.sql.mariadb.schema import prepare
from callboard.backends.store.sql.mariadb.store import MariadbStore
from callboard.backends.store.sql.options import SqlStoreOptions
from callboard.backends.store.sql.statements import PREFIX

from .backend import Link, ServerCluster

if TYPE_CHECKING:
    from callboard.backends.store.sql.mariadb.address import MariadbAddress
    from callboard.backends.store.sql.mariadb.database import Database

MIGRATION_S: Final = 15.0
"""The longest wait, when opening, for another process that creates the tables."""


class _Link(Link, MariadbStore):
    """`Link` of MariaDB."""

    _database: Database
    _watches_callers = False

    @staticmethod
    def _set_up(database: Database, address: MariadbAddress, busy_s: float) -> None:
        database.pool = Pool(address.name, partial(connect_hurried, address, busy_s), busy_s, most=1)


class MariadbCluster(ServerCluster):
    """The cluster in a MariaDB or MySQL database."""

    def __init__(self, url: str, *, prefix: str = PREFIX, timeout_s: float = TIMEOUT_S, poll_s: float = POLL_S) -> None:
        """Connect, and create the tables if necessary.

        Args:
            url: mariadb://USER:PASSWORD@HOST:PORT/DATABASE, as for the job store.
            prefix: The prefix of table names, as for the job store.
            timeout_s: The statement timeout, which should be well below a term's TTL.
            poll_s: The poll interval, which bounds the delay after a lost notification.

        Raises:
            InvalidArgument: The address can't be read.
            ClusterUnavailable: The server can't be reached, or this user can't make the tables.
        """
        address = parse_address(url)
        with guarded():
            server = prepare(address, MIGRATION_S, prefix)
            link = _Link(address, server, SqlStoreOptions(busy_s=timeout_s, table_prefix=prefix))
        super().__init__(address.name, link, poll_s)
