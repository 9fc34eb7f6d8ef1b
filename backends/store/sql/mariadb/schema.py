"""Opening a database: check the server's settings, and create the tables if they are missing."""

from __future__ import annotations

from contextlib import closing, contextmanager
from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

from pymysql.constants import ER
from pymysql.err import MySQLError

from callboard.backends.store import refusals
from callboard.backends.store.sql.creation import schema_statements
from callboard.backends.store.sql.mariadb.connection import connect
from callboard.backends.store.sql.mariadb.errors import DENIED, code_of, translate
from callboard.backends.store.sql.mariadb.flavor import MYSQL, Flavor, Timeouts
from callboard.backends.store.sql.statements import PREFIX
from callboard.backends.store.sql.versions import Versions, has_tables, readable_versions
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Generator
    from typing import Any

    from callboard.backends.store.sql.mariadb.address import MariadbAddress
    from callboard.backends.store.sql.mariadb.connection import Driver

PACKET_MIN_BYTES: Final = 8 << 20
"""The minimum max_allowed_packet. A job body of 1 MiB doubles in size in a statement."""
MIGRATION_TIMEOUT_S: Final = 3_600
"""The read timeout for schema changes, which are slow on large tables."""
_SERVER: Final = (
    "SELECT @@version, @@max_allowed_packet, @@innodb_flush_log_at_trx_commit, @@log_bin, @@binlog_format, "
    "@@sync_binlog, @@max_connections, @@max_user_connections"
)


class Server(NamedTuple):
    """The server settings that matter to the store.

    Attributes:
        packet_max_bytes: The maximum message size.
        unsynced: The variable that lets commits return before they are on disk, or "" if commits are durable.
        galera: The server is a node of a multi-primary Galera cluster.
        connections_max: The server's connection limit, or the user's if that is lower.
    """

    flavor: Flavor
    version: str
    packet_max_bytes: int
    unsynced: str
    galera: bool
    connections_max: int = 0


def prepare(address: MariadbAddress, wait_s: float, prefix: str = PREFIX) -> Server:
    """Check the server and create missing tables. Safe to call from several processes at once.

    Args:
        address: An existing database.
        wait_s: The maximum wait for another process that is creating the tables.
        prefix: The table name prefix.

    Raises:
        StoreUnavailable: The server is unreachable or unsuitable.
        SchemaTooOld: The tables need `callboard migrate`.
        SchemaTooNew: A newer callboard migrated the tables.
        StoreError: The tables are not callboard's, or this user may not create them.
    """
    with _connected(address) as raw:
        server = _inspect(raw, address.name)
        if not has_tables(address.name, versions_at(raw, address.name, prefix)):
            _create(address, wait_s, prefix)
        return server


def version(address: MariadbAddress, prefix: str = PREFIX) -> Versions:
    """Read the database's schema versions. Arguments as for `prepare`."""
    with _connected(address) as raw:
        return versions_at(raw, address.name, prefix)


def flavor_at(address: MariadbAddress) -> Flavor:
    """Return the kind of server at an address. Raises StoreUnavailable."""
    with _connected(address) as raw:
        return raw.flavor


@contextmanager
def _connected(address: MariadbAddress) -> Generator[Driver]:
    try:
        with closing(connect(address)) as raw:
            yield raw
    except (MySQLError, OSError) as error:
        raise translate(error, address.name) from error


def _ask(raw: Driver, text: str) -> tuple[tuple[Any, ...], ...]:
    with raw.cursor() as cursor:
        cursor.execute(text)
        return tuple(cursor.fetchall())


def _inspect(raw: Driver, name: str) -> Server:
    ((version, packet_max_bytes, flush, log_bin, log_format, sync_binlog, *limits),) = _ask(raw, _SERVER)
    if packet_max_bytes < PACKET_MIN_BYTES:
        raise StoreUnavailable(
            f"job store {name}: the server takes messages of {packet_max_bytes:,} bytes only; set "
            f"its max_allowed_packet to {PACKET_MIN_BYTES >> 20}M or more"
        )
    if log_bin and log_format == "STATEMENT":
        raise StoreUnavailable(
            f"job store {name}: the server logs statements, which can't be done for READ COMMITTED; "
            "set its binlog_format to ROW or MIXED"
        )
    galera = any(value == "ON" for _, value in _ask(raw, "SHOW VARIABLES LIKE 'wsrep_on'"))
    unsynced = "" if flush == 1 else "innodb_flush_log_at_trx_commit"
    if raw.flavor is MYSQL and log_bin and sync_binlog != 1:  # its recovery rolls back what the binary log lacks
        unsynced = unsynced or "sync_binlog"
    return Server(
        raw.flavor, version, packet_max_bytes, unsynced, galera, min((one for one in limits if one > 0), default=0)
    )


def versions_at(raw: Driver, name: str, prefix: str) -> Versions:
    """Read the schema versions on this connection. Raises the driver's errors."""
    try:
        has = _ask(raw, f"SELECT version_num FROM {prefix}schema")  # noqa: S608 - a checked name
    except MySQLError as error:
        if code_of(error) == ER.NO_SUCH_TABLE:
            return Versions()
        raise
    if not has:
        return Versions()  # the creation of the tables is incomplete
    needs = _ask(raw, f"SELECT schema_version FROM {prefix}store")  # noqa: S608 - as above
    return readable_versions(name, [row[0] for row in has], [row[0] for row in needs])


def connect_patiently(address: MariadbAddress, wait_s: float) -> Driver:
    """Connect for schema changes, with no statement timeout and lock waits longer than `wait_s`."""
    lock_s = round(wait_s) + 30
    return connect(address, MIGRATION_TIMEOUT_S, Timeouts(0, lock_s, lock_s))


@contextmanager
def turn(raw: Driver, address: MariadbAddress, wait_s: float, prefix: str) -> Generator[None]:
    """Hold the lock for schema changes. After an error, closing the connection releases it."""
    lock = f"{prefix}{sha256(address.database.encode()).hexdigest()}"[:64]
    if _ask(raw, f"SELECT GET_LOCK('{lock}', {max(1, round(wait_s))})") != ((1,),):
        raise StoreUnavailable(
            f"job store {address.name}: another process has been changing its tables for "
            f"{wait_s:g} s; wait, and start again"
        )
    yield
    _ask(raw, f"DO RELEASE_LOCK('{lock}')")


def _create(address: MariadbAddress, wait_s: float, prefix: str) -> None:
    """Create the tables while other processes wait."""
    with closing(connect_patiently(address, wait_s)) as raw, turn(raw, address, wait_s, prefix):
        if has_tables(address.name, versions_at(raw, address.name, prefix)):
            return
        try:
            for statement in schema_statements(raw.flavor.name, prefix):
                _ask(raw, statement)
        except MySQLError as error:
            if code_of(error) in DENIED:
                raise refusals.may_not_create(address.name, error) from error
            raise
