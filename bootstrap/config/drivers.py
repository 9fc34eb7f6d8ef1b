"""Addresses from the variables QUEUE_*, as `callboard.driver` reads them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from callboard.backends.job_secrets import variable
from callboard.config.addresses import TABLE, Unnamed, canonical_url, with_table
from callboard.config.environment_keys import DATABASE_CONNECTION, OF_REDIS
from callboard.config.stores import MEMORY_MAX_JOBS
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.text.typed import bare, bare_address

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

DRIVERS: Final = ("default", "memory", "database", "redis")
PORT_MAX = 65_535


def check_driver(name: str) -> None:
    """Raise UnknownOption if no driver has this name."""
    if name not in DRIVERS:
        raise UnknownOption(
            f"no driver is named {name!r}{did_you_mean(name, DRIVERS)}; the drivers are "
            f"{', '.join(DRIVERS)}; for another queue use driver(queue={name!r})"
        )


def queue_name(driver: str) -> str:
    """Return the queue for jobs that name none, for the driver "redis" or "database". Empty if it is not set."""
    return bare(variable("QUEUE_REDIS_QUEUE" if driver == "redis" else "QUEUE_DATABASE_QUEUE"))


def memory_max_jobs() -> int:
    """Return the capacity of the memory driver's store. Raises InvalidArgument."""
    text = bare(variable("QUEUE_MEMORY_MAX_JOBS")) or str(MEMORY_MAX_JOBS)
    if not text.isdecimal() or int(text) < 1:
        raise InvalidArgument(f"QUEUE_MEMORY_MAX_JOBS must be a whole number above 0, not {text!r}")
    return int(text)


def database_address(default_address: Callable[[], str]) -> str:
    """Return the address from QUEUE_DATABASE_CONNECTION and _TABLE. It is an `Unnamed` if its file is unnamed.

    Raises:
        UsageError: A variable is invalid.
    """
    given = bare(variable(DATABASE_CONNECTION)) or "default"
    url = default_address() if given == "default" else bare_address(given)
    found = canonical_url(with_table(url, bare(variable("QUEUE_DATABASE_TABLE")) or TABLE))
    return Unnamed(found) if isinstance(url, Unnamed) else found


def redis_address(environ: Mapping[str, str]) -> str:
    """Build an address from QUEUE_REDIS_HOST, _PORT, _PASSWORD and _DB (by default localhost, 6379, none and 0).

    A host that begins with `/` is a Unix socket. For TLS or a user name, use an address (`rediss://...`) instead.

    Raises:
        InvalidArgument: The port or the database is not a valid number, or the password is in quotes.
    """
    host = bare(environ.get("QUEUE_REDIS_HOST", "")) or "localhost"
    port = _number(environ, "QUEUE_REDIS_PORT", 6379, 1, PORT_MAX)
    database = _number(environ, "QUEUE_REDIS_DB", 0, 0, 1 << 20)
    password = environ.get(OF_REDIS, "")
    if password.startswith(("'", '"')) and bare(password) != password.strip():
        raise InvalidArgument(
            f"{OF_REDIS} is in quotes, which would count as a part of it: remove them; if they belong to the "
            "password, connect by an address, with %22 or %27 for each"
        )
    secret = f":{quote(password, safe='')}@" if password else ""
    if host.startswith("/"):
        return f"unix://{secret}{quote(host)}?db={database}"
    if ":" in host and not host.startswith("["):
        host = f"[{host}]"  # an IPv6 address
    return f"redis://{secret}{host}:{port}/{database}"


def _number(environ: Mapping[str, str], name: str, default: int, low: int, high: int) -> int:
    text = bare(environ.get(name, "")) or str(default)
    if not text.isascii() or not text.isdecimal() or not low <= int(text) <= high:
        raise InvalidArgument(f"{name} must be a whole number from {low:,} to {high:,}, not {text!r}")
    return int(text)
