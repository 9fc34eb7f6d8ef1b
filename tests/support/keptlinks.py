"""Connections that outlive their stores: the next store of a test process takes what the last one left idle.

A new one costs PostgreSQL 20 ms of CPU, most of it to plan the same statements again. What is under test stays as it
is: a connection that was lost meanwhile is replaced, as after a restart of the server.
"""

from __future__ import annotations

import os
import threading
from collections import defaultdict
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

from servers.databases import Mariadb, Mysql, Postgresql

from callboard.backends.store.pool import Pool
from callboard.backends.store.sql.mariadb import database as mariadb
from callboard.backends.store.sql.postgresql import store as postgresql
from callboard.backends.store.sql.postgresql.database import Database

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from callboard.backends.store.sql.mariadb.connection import Driver
    from callboard.backends.store.sql.postgresql.connection import PostgresqlConnection

_MOST: Final = 3
"""Kept for one database: each process of a run has a few of them, and a server takes 200 connections."""
_kept: defaultdict[tuple[int, str, float], list[tuple[int, Any]]] = defaultdict(list)
"""By process (a fork must not use its parent's), address and settings; with their servers' numbers for them."""
_opening = threading.Lock()


@contextmanager
def kept_links() -> Iterator[None]:
    """For stores that are opened meanwhile."""
    with _opening, patch.object(postgresql, "Database", _Database), patch.object(mariadb, "Pool", _Pool):
        yield


def _take(idle: list[Any], kept: list[tuple[int, Any]], spared: set[int]) -> None:
    with suppress(IndexError):  # another thread may take the last one
        if not idle:
            number, connection = kept.pop()
            spared.discard(number)  # whoever leaves it in a transaction loses it
            idle.append(connection)


def _keep(idle: list[Any], kept: list[tuple[int, Any]], spared: set[int], number_of: Callable[[Any], int]) -> None:
    with suppress(IndexError):  # as above
        while len(kept) < _MOST:
            connection = idle.pop()
            number = number_of(connection)
            spared.add(number)
            kept.append((number, connection))


class _Database(Database):
    """PostgreSQL's."""

    @property
    def _kept(self) -> list[tuple[int, PostgresqlConnection]]:
        return _kept[os.getpid(), self._address.conninfo, self.pool._wait_s]

    def _borrow(self, loan) -> tuple[PostgresqlConnection, bool]:
        _take(self.pool._idle, self._kept, Postgresql.spared)
        return super()._borrow(loan)

    def close(self) -> None:
        _keep(self.pool._idle, self._kept, Postgresql.spared, lambda connection: connection.raw.info.backend_pid)
        super().close()


class _Pool(Pool):
    """MariaDB's and MySQL's."""

    @property
    def _spared(self) -> set[int]:
        return (Mysql if self._name.startswith("mysql") else Mariadb).spared

    @property
    def _kept(self) -> list[tuple[int, Driver]]:
        return _kept[os.getpid(), self._name, self._wait_s]

    def borrow(self, loan) -> tuple[Driver, bool]:
        _take(self._idle, self._kept, self._spared)
        return super().borrow(loan)

    def give_back(self, loan, *, sound: bool) -> None:
        if not sound:  # those have failed in the same way
            while self._kept:
                number, other = self._kept.pop()
                self._spared.discard(number)
                other.close()
        super().give_back(loan, sound=sound)

    def close(self) -> None:
        _keep(self._idle, self._kept, self._spared, lambda raw: raw.thread_id())
        super().close()
