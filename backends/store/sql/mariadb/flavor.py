"""The differences between the sessions of MariaDB and MySQL."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

_VERSION: Final = re.compile(r"(\d{1,4})\.(\d{1,4})\.(\d{1,4})")
_STRICT: Final = "STRICT_ALL_TABLES,NO_BACKSLASH_ESCAPES,ANSI_QUOTES,NO_ENGINE_SUBSTITUTION,ERROR_FOR_DIVISION_BY_ZERO"
_IDLE: Final = ("idle_transaction_timeout", "idle_write_transaction_timeout", "idle_readonly_transaction_timeout")


class Timeouts(NamedTuple):
    """The server's limits for a statement (0: none), a lock wait, and a client that is idle in a transaction."""

    statement_s: float
    lock_s: int
    idle_s: int


class Flavor(NamedTuple):
    """A kind of server.

    Attributes:
        name: The name of its dialect.
        title: The name shown in messages.
        version_min: The oldest version that callboard is tested with.
        collation: The collation that compares texts byte by byte, trailing spaces included.
        settings: The session variables that only this kind needs.
    """

    name: str
    title: str
    version_min: tuple[int, ...]
    collation: str
    settings: Mapping[str, str]

    def timeout_settings(self, timeouts: Timeouts) -> dict[str, str]:
        """Return the session variables that set these timeouts."""
        locks = dict.fromkeys(("innodb_lock_wait_timeout", "lock_wait_timeout"), str(timeouts.lock_s))
        if self is MYSQL:
            return locks | {
                "max_execution_time": str(round(timeouts.statement_s * 1000)),
                "net_write_timeout": str(timeouts.idle_s),
            }
        return locks | {"max_statement_time": f"{timeouts.statement_s:g}"} | dict.fromkeys(_IDLE, str(timeouts.idle_s))

    def idle_guard(self, timeouts: Timeouts) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the statements that go with the beginning of each transaction, and with its end.

        MySQL has a timeout only for idle connections, so that one is short while a transaction is open.
        """
        if self is MYSQL:
            return (f"SET wait_timeout = {timeouts.idle_s}",), ("SET wait_timeout = DEFAULT",)
        return (), ()


MARIADB: Final = Flavor(
    "mariadb",
    "MariaDB",
    (10, 11),
    "utf8mb4_nopad_bin",
    {
        "sql_mode": f"'{_STRICT},SIMULTANEOUS_ASSIGNMENT'",
        "in_predicate_conversion_threshold": "0",  # else long lists of keys become temporary tables
    },
)
MYSQL: Final = Flavor(
    "mysql",
    "MySQL",
    (8, 0, 28),
    "utf8mb4_0900_bin",
    {
        "sql_mode": f"'{_STRICT}'",
        "range_optimizer_max_mem_size": "0",  # else long lists of keys become table scans
    },
)


def flavor_of(version: str, store: str) -> Flavor:
    """Return the kind of server that reports this `@@version`.

    Raises:
        StoreUnavailable: The version is too old.
    """
    flavor = MARIADB if "mariadb" in version.lower() else MYSQL
    found = _VERSION.match(version)
    if found is None or tuple(map(int, found.groups())) < flavor.version_min:
        raise StoreUnavailable(
            f"job store {store}: the server is {flavor.title} {version[:60]}; callboard needs "
            f"{flavor.title} {'.'.join(map(str, flavor.version_min))} or later"
        )
    return flavor
