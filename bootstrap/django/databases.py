"""Conversion of Django's database settings to store addresses."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlencode

from django import db

from callboard.core.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

connections: Any = db.connections


def address_of(alias: str) -> str:
    """Return the store address for a Django database. Raises UsageError if it can't hold a store."""
    connection = connections[alias]
    address = _ADDRESSES.get(connection.vendor)
    if address is None:
        raise UsageError(f"the database {alias!r} is on {connection.display_name}, which can't hold jobs: name another "
                         'store in settings.py, such as CALLBOARD = {"STORE": "redis://..."}')
    return address(connection)


def in_memory(connection: Any) -> bool:
    """Return True for an in-memory SQLite database, which no other connection can share."""
    return connection.vendor == "sqlite" and bool(connection.is_in_memory_db())


def _sqlite(connection: Any) -> str:
    if in_memory(connection):
        raise UsageError(f"the database {connection.alias!r} is in memory, where no node finds its jobs: name a file, "
                         "or another store")
    return f"sqlite:///{Path(connection.settings_dict['NAME']).absolute()}"


def _postgresql(connection: Any) -> str:
    """Build an address from those of Django's connection parameters that libpq knows."""
    from psycopg.pq import Conninfo  # noqa: PLC0415 - an extra

    known = {one.keyword.decode() for one in Conninfo.get_defaults()}
    given = {name: value for name, value in connection.get_connection_params().items()
             if name in known and value not in (None, "")}
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        given["options"] = f"{given.get('options', '')} -c role={role}".strip()
    return _url("postgresql", given, "dbname", "password")


def _mysql(connection: Any) -> str:
    given = dict(connection.get_connection_params())
    ssl = given.get("ssl") or {}
    found = {
        "user": given.get("user"), "password": given.get("password", given.get("passwd")), "host": given.get("host"),
        "port": given.get("port"), "database": given.get("database", given.get("db")),
        "socket": given.get("unix_socket"), "ssl_mode": str(given.get("ssl_mode") or "").lower(),
        **{f"ssl_{name}": ssl.get(name) for name in ("ca", "cert", "key")},
    }
    return _url("mysql", {name: value for name, value in found.items() if value}, "database", "password")


def _url(scheme: str, given: Mapping[str, Any], database: str, password: str) -> str:
    """Assemble an address. A host that is a socket folder or a list goes into the query string."""
    left = {name: str(value) for name, value in given.items()}
    login = quote(left.pop("user", ""), safe="")
    if secret := left.pop(password, ""):
        login += f":{quote(secret, safe='')}"
    place = f"{login}@" if login else ""
    host = left.get("host", "")
    if host and "/" not in host and "," not in host:
        place += f"[{host}]" if ":" in host else host
        place += f":{left.pop('port')}" if "port" in left else ""
        del left["host"]
    address = f"{scheme}://{place}/{quote(left.pop(database, ''), safe='')}"
    return f"{address}?{urlencode(left, quote_via=quote)}" if left else address


_ADDRESSES: Final[dict[str, Callable[[Any], str]]] = {
    "sqlite": _sqlite, "postgresql": _postgresql, "mysql": _mysql}
"""Address builders by Django's vendor name."""
