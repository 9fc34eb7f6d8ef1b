"""Trusted proxies, identified by address, network or host name."""

from __future__ import annotations

import logging
import re
import socket
import time
from ipaddress import IPv6Address, ip_address, ip_network
from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection
    from ipaddress import IPv4Address, IPv4Network, IPv6Network

_LOG: Final = logging.getLogger("callboard.web")
_NAME: Final = re.compile(r"(?=.*[A-Za-z])[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9_.])?")
_NAMES_S: Final = 10.0
"""The time that resolved names are cached: restarted containers get new addresses."""


class Proxies:
    """The configured trusted proxies."""

    def __init__(self, named: Collection[str]) -> None:
        """Parse addresses, networks (10.0.0.0/8) and host names. Raises InvalidArgument."""
        words = [word for text in named for word in re.split(r"[,\s]+", text) if word]
        self._names = [word for word in words if _NAME.fullmatch(word) and not _is_network(word)]
        self._networks = [_network(word) for word in words if word not in self._names]
        self._found: dict[str, tuple[float, frozenset[str]]] = {}

    @property
    def by_name(self) -> bool:
        """True if any proxy is configured by host name."""
        return bool(self._names)

    def has_address(self, peer: str) -> bool:
        """Return True if the peer matches a configured address or network."""
        address = _address(peer)
        return address is not None and any(address in network for network in self._networks)

    def has_name(self, peer: str) -> bool:
        """Return True if a configured name resolves to the peer. This may block on DNS."""
        address = _address(peer)
        return address is not None and any(str(address) in self._addresses(name) for name in self._names)

    def _addresses(self, name: str) -> frozenset[str]:
        until_s, addresses = self._found.get(name, (0.0, frozenset[str]()))
        if until_s < time.monotonic():
            try:
                found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
            except OSError as error:
                if addresses or name not in self._found:  # once, until it resolves again
                    _LOG.warning("the proxy %r can't be resolved, so its headers are ignored: %s", name, error)
                found = []
            addresses = frozenset(str(_address(str(one[4][0]))) for one in found)
            self._found[name] = time.monotonic() + _NAMES_S, addresses
        return addresses


def _address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, unwrapping IPv4-mapped ones (::ffff:10.0.0.1)."""
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _is_network(word: str) -> bool:
    """Return True for an address or a network, even if it also looks like a host name."""
    try:
        ip_network(word, strict=False)
    except ValueError:
        return False
    return True


def _network(word: str) -> IPv4Network | IPv6Network:
    """Parse a network, or an address as a network of one."""
    bare = word.replace("[", "").replace("]", "")
    try:
        return ip_network(_address(bare) or bare, strict=False)
    except ValueError:
        everybody = "; to trust every client, write 0.0.0.0/0 or ::/0" if word == "*" else ""
        raise InvalidArgument(f"a proxy is named by its address, network or host name, such as 10.0.0.7, 10.0.0.0/8 or "
                              f"proxy.internal, without a port; not {word[:100]!r}{everybody}") from None
