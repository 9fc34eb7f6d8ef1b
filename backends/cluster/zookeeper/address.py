"""Parsing of ZooKeeper addresses: zookeeper://, and zookeepers:// for TLS."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

from callboard.backends.cluster.address import DEFAULT_NAME, joined, split_address
from callboard.backends.logins import Login
from callboard.core.errors import InvalidArgument

PORTS: Final = {"zookeeper": 2181, "zookeepers": 2181}
_NAME: Final = re.compile(r"[A-Za-z0-9_:-][A-Za-z0-9_.:-]{0,63}\Z")
"""A valid installation name or path segment. It is never `.` or `..`, which ZooKeeper refuses."""
_HOSTS_MAX: Final = 50
_PARTS_MAX: Final = 16


@dataclass(frozen=True, slots=True)
class ZookeeperAddress:
    """An ensemble, and the installation's path on it.

    Attributes:
        shown: The address for messages, without user and password.
        hosts: The servers in kazoo's format: `host:port,host:port`.
        parents: The folders above the installation's own, from the top: `/prod`, `/prod/queues`.
        base: The installation's own folder: `/prod/queues/callboard`.
        tls: Connections use TLS.
        files: The TLS files: `ca`, `cert`, `key`.
        login: `user:password`, or empty.
        filed: The source of the address with the current credentials.
        sasl: The server checks the login by SASL. Otherwise any client with the same login may use its znodes.
    """

    shown: str
    hosts: str
    parents: tuple[str, ...]
    base: str
    tls: bool
    files: dict[str, str]
    login: str = field(repr=False)
    filed: Login = field(repr=False, compare=False)
    sasl: bool = False


def parse_address(url: str) -> ZookeeperAddress:
    """Read an address: zookeeper://[USER:PASSWORD@]HOST[:PORT][,HOST2[:PORT2]...][/PATH][?name=NAME].

    zookeepers:// likewise, over TLS, with the options `ca`, `cert` and `key`, files in PEM format. A server's
    certificate is always checked. With `auth=sasl` the server knows the user, by DIGEST-MD5.

    Raises:
        InvalidArgument: The address is malformed or has an unknown option.
    """
    parts = split_address(url, "ZooKeeper", PORTS, most=_HOSTS_MAX)
    name = parts.options.pop("name", DEFAULT_NAME)
    if not _NAME.match(name):
        raise InvalidArgument("name= in a ZooKeeper address is 1 to 64 letters, digits and _.:-")
    auth = parts.options.pop("auth", "digest")
    if auth not in {"digest", "sasl"} or (auth == "sasl" and parts.login is None):
        raise InvalidArgument("auth= in a ZooKeeper address is digest or sasl, and goes with user and password")
    files = parts.files(tls=parts.scheme == "zookeepers")
    if ("cert" in files) != ("key" in files):
        raise InvalidArgument("cert= and key= in a ZooKeeper address go together")
    parents = _parents(parts.path)
    base = f"{parents[-1] if parents else ''}/{name}"
    hosts = joined(parts.servers)
    return ZookeeperAddress(
        f"{parts.scheme}://{hosts}{base}",
        hosts,
        parents,
        base,
        parts.scheme == "zookeepers",
        files,
        "" if parts.login is None else _login(parts.login),
        Login(url),
        auth == "sasl",
    )


def _login(text: str) -> str:
    user, colon, password = text.partition(":")
    if not user or not colon or not password or ":" in unquote(user):
        raise InvalidArgument("a ZooKeeper address has user and password, or neither; no `:` in the user's name")
    return f"{unquote(user)}:{unquote(password)}"


def _parents(path: str) -> tuple[str, ...]:
    names = [unquote(part) for part in path.split("/") if part]
    if len(names) > _PARTS_MAX or not all(_NAME.match(part) for part in names):
        raise InvalidArgument(
            f"the path in a ZooKeeper address has at most {_PARTS_MAX} parts of letters, digits and _.:-"
        )
    if names[:1] == ["zookeeper"]:
        raise InvalidArgument("/zookeeper is ZooKeeper's own: name another path")
    return tuple("/" + "/".join(names[: n + 1]) for n in range(len(names)))
