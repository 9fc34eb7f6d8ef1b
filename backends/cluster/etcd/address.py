"""Parsing of etcd addresses: etcd://, and etcds:// for TLS, with one server or several."""

from __future__ import annotations

import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from callboard.backends.cluster.address import DEFAULT_NAME, joined, split_address
from callboard.core.errors import InvalidArgument

PORTS: Final = {"etcd": 2379, "etcds": 2379}
SERVERS_MAX: Final = 16
_NAME: Final = re.compile(r"[A-Za-z0-9_.:-]{1,64}\Z")


@dataclass(frozen=True, slots=True)
class EtcdAddress:
    """The servers, and the name of the installation on them.

    Attributes:
        shown: The address for messages, without user and password.
        name: Part of all keys; two installations on one etcd have two names.
        servers: Hosts and ports.
        tls: Whether connections are encrypted; the server's certificate is always checked then.
        files: PEM files by option: ca, cert, key.
    """

    shown: str
    name: str
    servers: tuple[tuple[str, int], ...]
    tls: bool
    files: dict[str, str] = field(default_factory=dict)
    user: str = ""
    password: str = field(default="", repr=False)

    def pems(self) -> list[bytes]:
        """Read the certificates' files.

        Raises:
            InvalidArgument: One can't be read; says which.
        """
        found: list[bytes] = []
        for option, path in self.files.items():
            try:
                found.append(Path(path).read_bytes())
            except OSError as error:
                raise InvalidArgument(
                    f"{option}={path} in an etcd address can't be read: {error.strerror}", cause=error
                ) from error
        return found

    def tls_context(self) -> ssl.SSLContext:
        """Load the certificates. Without `ca`, the system's authorities are trusted.

        Raises:
            InvalidArgument: They can't be read, or don't go together, as while they are written.
        """
        try:
            context = ssl.create_default_context(cafile=self.files.get("ca"))
            if "cert" in self.files:
                context.load_cert_chain(self.files["cert"], self.files["key"], password="")
        except (OSError, ValueError) as error:  # ssl's errors are OSErrors
            raise InvalidArgument(
                f"the certificates {', '.join(self.files.values())} of an etcd address can't be used: {error}",
                cause=error,
            ) from error
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # it refuses certificates that etcd's own clients accept
        context.set_alpn_protocols(["h2"])
        return context


def parse_address(url: str) -> EtcdAddress:
    """Read an address: etcd:// in the clear, etcds:// for TLS.

    etcd://[USER:PASSWORD@]HOST[:PORT][,HOST2[:PORT2]...][/]?name=INSTALLATION, etcds:// likewise; the port is 2379
    unless given. With etcds:// also `ca`, `cert` and `key`, files in PEM format.

    Raises:
        InvalidArgument: The address is malformed or has an unknown option.
    """
    parts = split_address(url, "etcd", PORTS, most=SERVERS_MAX)
    if parts.path.strip("/"):
        raise InvalidArgument("an etcd address has no path: options come after a question mark, name= first")
    user, _, password = (parts.login or "").partition(":")
    if parts.login is not None and not (user and password):
        raise InvalidArgument("an etcd address has a user and a password, or neither")
    name = parts.options.pop("name", DEFAULT_NAME)
    if not _NAME.match(name):
        raise InvalidArgument("name= in an etcd address is 1 to 64 letters, digits and _.:-")
    files = parts.files(tls=parts.scheme == "etcds")
    if ("cert" in files) != ("key" in files):
        raise InvalidArgument("cert= and key= in an etcd address go together")
    return EtcdAddress(
        f"{parts.scheme}://{joined(parts.servers)}/",
        name,
        parts.servers,
        parts.scheme == "etcds",
        files,
        unquote(user),
        unquote(password),
    )
