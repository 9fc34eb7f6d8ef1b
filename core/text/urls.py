"""Addresses as URLs, from a driver's parameters or from libpq's form `host=db dbname=shop`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlencode

if TYPE_CHECKING:
    from collections.abc import Mapping

_PAIR: Final = re.compile(r"([a-z_]+)\s*=\s*(?:'((?:\\.|[^\\'])*)'|(?!')((?:\\.|[^\\\s])*))(?:\s+|\Z)")
_PASSWORD: Final = re.compile(r"(ssl)?password\b")
_FREE_TEXT: Final = frozenset({"password", "sslpassword", "options"})


def url_of_keywords(text: str) -> str | None:
    """Convert libpq's form to a URL. Return None for other text."""
    given: dict[str, str] = {}
    position = 0
    while found := _PAIR.match(text, position):
        if "=" in (found[3] or "") and found[1] not in _FREE_TEXT:  # `host=db;password=…` must not be shown as a host
            return None
        if found[1] == "options" and _PASSWORD.match(found[3] or ""):  # nor `options= password=…` as an option
            return None
        given[found[1]] = re.sub(r"\\(.)", r"\1", found[2] or found[3] or "")
        position = found.end()
    if position < len(text) or not given.keys() & {"dbname", "service", "user", "host", "hostaddr"}:
        return None
    return url_of("postgresql", given, "dbname")


def url_of(scheme: str, given: Mapping[str, Any], database: str) -> str:
    """Assemble an address. A host that is a socket or a list goes into the query string."""
    left = {name: str(value) for name, value in given.items()}
    login = quote(left.pop("user", ""), safe="")
    if secret := left.pop("password", ""):
        login += f":{quote(secret, safe='')}"
    place = f"{login}@" if login else ""
    host = left.get("host", "")
    if host and "/" not in host and "," not in host and not host.startswith("@"):  # `@` begins an abstract socket
        place += f"[{host}]" if ":" in host else host
        place += f":{left.pop('port')}" if "port" in left else ""
        del left["host"]
    address = f"{scheme}://{place}/{quote(left.pop(database, ''), safe='')}"
    return f"{address}?{urlencode(left, quote_via=quote)}" if left else address
