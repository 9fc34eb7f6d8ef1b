"""Address parsing shared by etcd, Consul and ZooKeeper: several servers, and callboard's options."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import parse_qsl

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection

DEFAULT_NAME: Final = "callboard"
_SERVER: Final = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_.-]+)(?::([0-9]{1,5}))?\Z")
_PORT_MAX: Final = 65_535
_TLS_FILES: Final = ("ca", "cert", "key")


class Parts(NamedTuple):
    """A parsed address, with its parts as written.

    Attributes:
        system: The backend's name, for messages.
        scheme: The part before the colon.
        login: The part before the last @, or None.
        servers: Each server's host and port. An IPv6 address keeps its brackets.
        path: The part from the first slash after the servers.
        options: The query options. Callers remove those that they recognise.
    """

    system: str
    scheme: str
    login: str | None
    servers: tuple[tuple[str, int], ...]
    path: str
    options: dict[str, str]

    def files(self, *, tls: bool) -> dict[str, str]:
        """Remove and return the TLS file options. Call this after all other options have been removed.

        Raises:
            InvalidArgument: An unknown option remains. Without TLS, `ca`, `cert` and `key` are unknown too.
        """
        given = [option for option in _TLS_FILES if tls and option in self.options]
        found: dict[str, str] = {option: self.options.pop(option) for option in given}
        if any("@" in option + value for option, value in self.options.items()):  # it may be the rest of a password
            raise InvalidArgument(
                f"the {self.system} address has an @ among its options: in a password, write ? as %3F"
            )
        if self.options:
            raise InvalidArgument(
                f"the {self.system} address has no option {min(self.options)!r} (for {self.scheme}://)"
            )
        return found


def split_address(url: str, system: str, ports: dict[str, int], *, most: int) -> Parts:
    """Parse SCHEME://[LOGIN@]HOST[:PORT][,HOST2[:PORT2]...][/PATH][?OPTION=VALUE&...].

    urllib's urlsplit is avoided: in newer Pythons it rejects an IPv6 address after another server, and some of its
    errors show the credentials.

    Args:
        url: The address.
        system: The backend's name, for messages.
        ports: The default port of each allowed scheme.
        most: The maximum number of servers.

    Raises:
        InvalidArgument: The address is malformed. The message never shows the credentials.
    """
    scheme, slashes, rest = url.partition("://")
    if scheme not in ports or not slashes:
        raise InvalidArgument(
            f"the {system} address begins with {' or '.join(f'{one}://' for one in ports)}, not {scheme[:20]!r}"
        )
    place, _, query = rest.partition("?")
    login, at, place = place.rpartition("@")
    hosts, slash, path = place.partition("/")
    named = hosts.split(",")
    if len(named) > most:
        raise InvalidArgument(f"the {system} address names up to {most} servers")
    servers = tuple(_server(one, system, ports[scheme]) for one in (named if hosts else ("localhost",)))
    return Parts(
        system, scheme, login if at else None, servers, slash + path, dict(parse_qsl(query, keep_blank_values=True))
    )


def _server(text: str, system: str, port: int) -> tuple[str, int]:
    found = _SERVER.match(text)
    number = int((found and found[2]) or port)
    if found is None or not 0 < number <= _PORT_MAX:
        raise InvalidArgument(f"the {system} address names servers as HOST or HOST:PORT, with commas between them")
    return found[1], number


def joined(servers: Collection[tuple[str, int]]) -> str:
    """Format servers as a comma-separated list of HOST:PORT."""
    return ",".join(f"{host}:{port}" for host, port in servers)
