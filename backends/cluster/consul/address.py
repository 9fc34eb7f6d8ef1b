"""Parsing of Consul addresses: consul://, and consuls:// for TLS."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

from callboard.backends.cluster.address import DEFAULT_NAME, joined, split_address
from callboard.backends.logins import Login
from callboard.core.errors import InvalidArgument

SCHEMES: Final = {"consul": "http", "consuls": "https"}
PORT: Final = {"consul": 8500, "consuls": 8501}
ENDPOINTS_MAX: Final = 16
_NAME: Final = re.compile(r"[A-Za-z0-9_.:-]{1,64}\Z")
_TOKEN_MAX: Final = 255


@dataclass(frozen=True, slots=True)
class ConsulAddress:
    """Consul agents, and the name of the installation in their datacenter.

    Attributes:
        shown: The address for messages, without the token.
        name: The prefix of all the installation's keys and services.
        scheme: http or https.
        endpoints: Hosts and ports, tried in this order.
        dc: The datacenter that the agents must be in; empty for any.
        token: The ACL token; empty for none.
        login: The source of the address with the current token.
        ca: The CA file for the agents' certificates; empty for the well-known authorities.
        cert: The client certificate's file; empty for none.
        key: Its key's file; empty if the key is in `cert`.
    """

    shown: str
    name: str
    scheme: str
    endpoints: tuple[tuple[str, int], ...]
    dc: str
    token: str = field(repr=False)
    login: Login = field(repr=False, compare=False)
    ca: str = ""
    cert: str = ""
    key: str = ""


def parse_address(url: str) -> ConsulAddress:
    """Read consul://[TOKEN@]HOST[:PORT][,HOST2[:PORT2]...], or consuls:// for TLS.

    Options after the question mark: `name` of the installation, `dc`; with consuls:// also `ca`, `cert` and `key`,
    files in PEM format. A server's certificate is always checked.

    Raises:
        InvalidArgument: The address is malformed or has an unknown option.
    """
    parts = split_address(url, "Consul", PORT, most=ENDPOINTS_MAX)
    if parts.path.strip("/"):
        raise InvalidArgument("a Consul address has no path: options come after a question mark, name= first")
    name, dc = parts.options.pop("name", DEFAULT_NAME), parts.options.pop("dc", "")
    for option, value in (("name", name), ("dc", dc or "-")):
        if not _NAME.match(value):
            raise InvalidArgument(f"{option}= in a Consul address is 1 to 64 letters, digits and _.:-")
    files = parts.files(tls=parts.scheme == "consuls")
    if "key" in files and "cert" not in files:
        raise InvalidArgument("key= in a Consul address goes with cert=")
    shown = f"{parts.scheme}://{joined(parts.servers)}"
    return ConsulAddress(
        shown, name, SCHEMES[parts.scheme], parts.servers, dc, _token(parts.login or ""), Login(url), **files
    )


def _token(secret: str) -> str:
    """Parse TOKEN or :TOKEN. Errors never show the token."""
    user, colon, password = secret.partition(":")
    token = unquote(password if colon else user)
    if (colon and user) or len(token) > _TOKEN_MAX or not token.isascii() or (token and not token.isprintable()):
        raise InvalidArgument(
            f"a Consul address has only a token before the @, up to {_TOKEN_MAX} printable ASCII characters"
        )
    return token
