"""Sequences that stand behind their rows.

PostgreSQL's logical replication copies rows, and no sequence: after a switch-over to such a replica, or when only the
tables were restored, numbers would be given again.
"""

from __future__ import annotations

import logging
from contextlib import closing
from typing import TYPE_CHECKING, Final

import psycopg

from .connection import PostgresqlConnection
from .dialect import postgresql_dialect
from .errors import translate

if TYPE_CHECKING:
    from collections.abc import Mapping

    from .address import PostgresqlAddress

_LOG: Final = logging.getLogger(__name__)
WAIT_S: Final = 30.0
HANDS_AHEAD: Final = 1_000_000
"""A leader does not see each hand that is given; some more than it has seen are left out."""


def catch_up(connection: PostgresqlConnection, statements: Mapping[str, str], last_hand: int = 0) -> None:
    """Set the sequences on, where they are behind.

    Args:
        connection: a connection in no transaction.
        statements: the dialect's.
        last_hand: the highest that this process has given as leader; its later ones must be higher.

    Raises:
        psycopg.Error: Raised when this user may not change a sequence that is behind.
    """
    look = statements["sequences.behind"], (last_hand, HANDS_AHEAD)
    if not connection.run(*look).fetchall():
        return
    with connection.raw.transaction():
        connection.run(statements["sequences.lock"])
        for name, last in connection.run(*look).fetchall():
            connection.run(statements["sequences.set"], (name, last))
            _LOG.warning("the sequence %s was behind its rows, as after a switch-over to a logical replica: it goes on "
                         "after %d", name, last)


def catch_up_at(address: PostgresqlAddress, prefix: str) -> None:
    """The same on a connection for it alone; raises as `schema.prepare`."""
    try:
        with closing(PostgresqlConnection(address, WAIT_S)) as connection:
            catch_up(connection, postgresql_dialect(prefix, address.schema).statements)
    except psycopg.Error as error:
        raise translate(error, address.name) from error
