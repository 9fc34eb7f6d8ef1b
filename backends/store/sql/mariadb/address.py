"""The address of a MariaDB or MySQL database: mariadb://USER:PASSWORD@HOST:PORT/DATABASE?ssl_ca=FILE."""

from __future__ import annotations

import ssl
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from callboard.backends.logins import Login
from callboard.backends.passwords import function_of
from callboard.backends.store.url_options import connection_limit_of
from callboard.core.errors import InvalidArgument, StoreUnavailable

from .errors import is_refused
from .url_options import parse_options

_TITLES: Final = {"mariadb": "MariaDB", "mysql": "MySQL"}
"""Server names by scheme. Either scheme works with either server."""
PORT: Final = 3306
_NAME_MAX: Final = 64


class MariadbAddress(NamedTuple):
    """A database's location and credentials.

    Attributes:
        socket: A Unix socket, which takes precedence over host and port. Empty if there is none.
        ssl_mode: One of disabled; preferred (the default: encrypted if the server supports it, with PyMySQL 1.2 or
            later); required; verify_ca; verify_identity (also checks the host name; the default with `ssl_ca`).
        login: The source of the current user and password.
    """

    host: str
    port: int
    user: str
    login: Login
    database: str
    socket: str = ""
    ssl_mode: str = "preferred"
    ssl_ca: str = ""
    ssl_cert: str = ""
    ssl_key: str = ""
    ssl_capath: str = ""
    ssl_key_password: str = ""
    ssl_cipher: str = ""
    bind_address: str = ""
    scheme: str = "mariadb"
    connection_limit: int = 0

    def __repr__(self) -> str:
        """Show the address without the password."""
        return f"MariadbAddress({self.name})"

    @property
    def name(self) -> str:
        """The address for messages, without the password."""
        place = self.socket or f"{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}"
        return f"{self.scheme}://{self.user}@{place}/{self.database}"

    @property
    def password(self) -> str:
        """The current password. Raises StoreUnavailable if its function fails."""
        if (function := function_of(self.login.address)) is not None:
            return function()
        return unquote(urlsplit(self.login.address).password or "")

    def arguments(self) -> dict[str, Any]:
        """Return the arguments for the driver's `connect`.

        Raises:
            StoreUnavailable: A certificate file can't be read.
        """
        where: dict[str, Any] = {"unix_socket": self.socket} if self.socket else {"host": self.host, "port": self.port}
        user = unquote(urlsplit(self.login.address).username or "")
        where |= {"user": user, "password": self.password.encode(), "database": self.database}
        if self.bind_address:
            where["bind_address"] = self.bind_address
        if self.ssl_mode == "disabled":
            where["ssl_disabled"] = True
        elif self.ssl_mode != "preferred":
            where["ssl"] = self._context()
        return where

    def _context(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self.ssl_ca or None, capath=self.ssl_capath or None)
            if self.ssl_cert:
                context.load_cert_chain(self.ssl_cert, self.ssl_key or None, self.ssl_key_password or _no_passphrase)
            if self.ssl_cipher:
                context.set_ciphers(self.ssl_cipher)
        except (OSError, ssl.SSLError) as error:
            raise StoreUnavailable(
                f"job store {self.name}: the certificates of its address can't be read: {error}", cause=error
            ) from error
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python's default refuses what MySQL generates
        context.check_hostname = self.ssl_mode == "verify_identity"
        if self.ssl_mode == "required":
            context.verify_mode = ssl.CERT_NONE
        return context


def _no_passphrase() -> str:
    raise ssl.SSLError("the key has a passphrase; give it as ssl_key_password")


def parse_address(url: str) -> MariadbAddress:
    """Parse an address. Error messages never include its password.

    Raises:
        InvalidArgument: A part is missing or invalid.
        UnknownOption: It has an unknown option.
    """
    scheme = "mysql" if url.startswith("mysql:") else "mariadb"
    title = _TITLES[scheme]
    try:
        parts = urlsplit(url)
        port = parts.port or PORT
        given = parse_qsl(parts.query, keep_blank_values=True, strict_parsing=bool(parts.query))
    except ValueError:  # its text may show the password
        raise InvalidArgument(
            f"the address of a {title} store can't be read: it is "
            f"{scheme}://USER:PASSWORD@HOST:PORT/DATABASE, with %-codes for what is not a letter "
            "or digit in user and password"
        ) from None
    if parts.scheme != scheme or parts.fragment:
        raise InvalidArgument(f"the address of a {title} store begins with {scheme}:// and has no # in it (write %23)")
    database = unquote(parts.path.removeprefix("/"))
    if not 1 <= len(database) <= _NAME_MAX or "/" in database or "\0" in database:
        raise InvalidArgument(
            f"the address of a {title} store names a database: {scheme}://USER:PASSWORD@HOST/DATABASE"
        )
    options = parse_options(given, title)
    connection_limit = connection_limit_of(options.pop("connection_limit", ""))
    return MariadbAddress(
        parts.hostname or "localhost",
        port,
        unquote(parts.username or ""),
        Login(url, is_refused),
        database,
        scheme=scheme,
        connection_limit=connection_limit,
        **options,
    )
