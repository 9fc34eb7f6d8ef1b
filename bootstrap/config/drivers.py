"""Addresses from the variables QUEUE_*, as `callboard.driver` reads them."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import quote

from callboard.config.environment_keys import OF_REDIS
from callboard.core.errors import InvalidArgument
from callboard.core.text.typed import bare

if TYPE_CHECKING:
    from collections.abc import Mapping

PORT_MAX = 65_535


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
