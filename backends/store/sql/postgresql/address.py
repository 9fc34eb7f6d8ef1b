"""Parsing of PostgreSQL addresses."""

from __future__ import annotations

import math
import re
from itertools import zip_longest
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qs, quote, unquote

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from callboard.backends import keepalive
from callboard.backends.logins import Login
from callboard.backends.passwords import function_of
from callboard.backends.store.primaries import order_of
from callboard.backends.store.sql.statements import checked_schema
from callboard.backends.store.url_options import FALSE, TRUE, connection_limit_of, log_unused
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption

_UNUSED: Final = frozenset(
    {
        "pgbouncer",
        "supa",
        "workaround",
        "uselibpqcompat",
        "pool",
        "pool_timeout",
        "socket_timeout",
        "timeout",
        "command_timeout",
        "statement_cache_size",
        "prepared_statement_cache_size",
        "prepare_threshold",
        "async_fallback",
        "charset",
        "encoding",
        "serverVersion",
        "reconnect",
    }
)
"""Options that tune another client's sessions. None protects a connection."""
_LISTEN: Final = ("listen_host", "listen_port", "listen_dbname")
_SSL_MODES: Final = dict.fromkeys((*TRUE, "no-verify"), "require") | dict.fromkeys(FALSE, "disable")
_HOST_PORT: Final = re.compile(r"([^:,]*)(?::([0-9]+))?")
_ROLE: Final = re.compile(r"(?:^|\s)(?:-c\s*|--)role=(?!none\b)")


class Server(NamedTuple):
    """One server of an address, by libpq's parameters. Each may be empty."""

    host: str
    hostaddr: str
    port: str


class PostgresqlAddress:
    """A database's address, which never shows its password."""

    def __init__(self, url: str, timeout_s: float, **instead: str) -> None:
        """Parse the address. `instead` replaces some of libpq's parameters.

        Raises:
            InvalidArgument: The address is invalid.
        """
        self._timeout_s, (self._url, self._listen) = timeout_s, _split_listen(url)
        self._password_function = function_of(url)
        self.connection_limit = connection_limit_of(parse_qs(url.partition("?")[2]).get("connection_limit", [""])[-1])
        """The size of a process's pool, or 0 for the default."""
        url, self.schema = _split_schema(_for_libpq(self._url))
        """The schema of callboard's tables, or "" for the user's search path."""
        try:
            parts: dict[str, Any] = dict(conninfo_to_dict(url)) | instead
        except psycopg.ProgrammingError, UnicodeDecodeError:  # the latter from %FF, say
            _refuse_unknown_options(url)
            raise InvalidArgument(
                "the store's address can't be read: use postgresql://USER@HOST:PORT/DATABASE, with "
                "special characters as %XX"
            ) from None
        timeout_ms = round(timeout_s * 1000)
        defaults: dict[str, Any] = {
            "connect_timeout": max(2, math.ceil(timeout_s)),
            "tcp_user_timeout": timeout_ms,
            "keepalives": 1,
            "keepalives_idle": keepalive.IDLE_S,
            "keepalives_interval": keepalive.AGAIN_S,
            "keepalives_count": keepalive.TIMES,
            "application_name": "callboard",
        }
        if "," in str(parts.get("host") or parts.get("hostaddr") or ""):
            defaults["target_session_attrs"] = "read-write"  # find the current primary
        # Use UTF-8 whatever the database's encoding is. The server converts text, or rejects what it can't store.
        self.conninfo = make_conninfo("", **(defaults | parts | {"client_encoding": "UTF8"}))
        self.login = Login(url, _is_refusal, self._renew)
        """The source of current credentials for `conninfo`."""
        user, servers = parts.get("user", ""), _servers(parts)
        wants_primary = (defaults | parts).get("target_session_attrs") in {"read-write", "primary"}
        is_ordered = parts.get("load_balance_hosts", "disable") == "disable"
        self._order = order_of(servers if len(servers) > 1 and wants_primary and is_ordered else ())
        self._sets_role = bool(_ROLE.search(parts.get("options", "")))
        self.shares_sessions: bool | None = None
        """True if a pooler reassigns server sessions between transactions. None until known."""
        place = ",".join(f"{host or number}:{port}" if port else host or number for host, number, port in servers)
        self.name = f"postgresql://{user}{'@' if user else ''}{place}/{parts.get('dbname', user)}"

    @property
    def primary(self) -> Server | None:
        """The server that took the last connection, if the address has several and asks for the primary."""
        return self._order.servers[0] if self._order.servers else None

    def for_listening(self) -> PostgresqlAddress:
        """Return the address for LISTEN, which the options `listen_…` can lead past a pooler."""
        return PostgresqlAddress(self._url, self._timeout_s, **self._listen) if self._listen else self

    def server_of(self, connection: psycopg.Connection[Any]) -> Server | None:
        """Return the server of an open connection, where `primary` has one."""
        raw = connection.pgconn
        found = [
            one
            for one in self._order.servers
            if one.port in {"", raw.port.decode()}
            and one.host in {"", raw.host.decode()}
            and one.hostaddr in {"", raw.hostaddr.decode()}
        ]
        return max(found, key=lambda one: one.port, default=None)

    def _renew(self, url: str) -> None:
        parts: dict[str, Any] = dict(conninfo_to_dict(url))
        self.conninfo = make_conninfo(self.conninfo, user=parts.get("user"), password=parts.get("password"))

    def _password(self) -> dict[str, Any]:
        return {} if self._password_function is None else {"password": self._password_function()}

    def connect[C: psycopg.Connection[Any]](self, kind: type[C], **how: Any) -> C:
        """Open a driver connection. Raises psycopg.Error, and StoreUnavailable for a failed password function."""
        columns = zip(Server._fields, zip(*self._order.servers, strict=True), strict=False)
        how |= {name: ",".join(column) for name, column in columns if any(column)}
        connection = self.login.connect(lambda: kind.connect(self.conninfo, **how, **self._password()))
        try:
            if (server := self.server_of(connection)) is not None:
                self._order.prefer(server)
            if self._sets_role:
                _check_role(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def __repr__(self) -> str:
        """Show the address without the password."""
        return f"<PostgresqlAddress {self.name}>"


def _servers(parts: dict[str, Any]) -> tuple[Server, ...]:
    hosts, numbers, ports = (str(parts.get(name) or "").split(",") for name in Server._fields)
    if len(ports) == 1:
        ports *= max(len(hosts), len(numbers))
    return tuple(Server(*one) for one in zip_longest(hosts, numbers, ports, fillvalue=""))


def _check_role(connection: psycopg.Connection[Any]) -> None:
    """Refuse a session without the role that `options` asks for. Poolers can be set to ignore that parameter."""
    with connection.transaction():
        if connection.execute("SELECT 1 WHERE current_setting('role') = 'none'", prepare=False).rowcount:
            raise psycopg.OperationalError(
                "a pooler has dropped the role in `options` (Django's assume_role): connect "
                "directly, or use ALTER ROLE ... SET role"
            )


def _for_libpq(url: str) -> str:
    """Rewrite what SQLAlchemy, asyncpg and hosting providers spell differently. Raises InvalidArgument."""
    address, _, query = re.sub(" (?=[^/]*@)", "%20", url).partition("?")
    options, hosts, modes = list[str](), list[str](), set[str]()
    for option in filter(None, query.split("&")):
        name, _, value = option.partition("=")
        if name in _UNUSED:
            log_unused(name)
        elif name in {"ssl", "sslmode"}:
            modes.add(_SSL_MODES.get(value.lower(), value))
        elif name == "host":
            hosts.append(value)
        elif name == "options" and re.search(r"-c\+|\+-", value):
            options.append(option.replace("+", "%20"))  # SQLAlchemy's space, which libpq takes literally
        elif name != "connection_limit":
            options.append(option)
    if modes & {"verify-ca", "verify-full"}:
        modes.discard("require")
    if len(modes) > 1:
        raise InvalidArgument("the store's address gives sslmode (or ssl) two values: remove one")
    options += [*(f"sslmode={mode}" for mode in modes), *_host_options(hosts)]
    return f"{address}?{'&'.join(options)}" if options else address


def _host_options(hosts: list[str]) -> list[str]:
    """Convert SQLAlchemy's `host=a:5432&host=b:5433`, of which libpq would keep only the last."""
    found = [match for host in hosts if (match := _HOST_PORT.fullmatch(unquote(host)))]
    if len(found) == len(hosts) and any(match[2] for match in found):
        return [
            f"host={','.join(quote(match[1]) for match in found)}",
            f"port={','.join(match[2] or '' for match in found)}",
        ]
    return [f"host={','.join(hosts)}"] if hosts else []


def _is_refusal(error: Exception) -> bool:
    """Detect a failed login by the server's English message, because connection errors have no code."""
    return isinstance(error, psycopg.OperationalError) and "authentication failed" in str(error)


def _split_listen(url: str) -> tuple[str, dict[str, str]]:
    """Split off the options `listen_…`, and return them as libpq's parameters."""
    address, _, query = url.partition("?")
    left, found = list[str](), dict[str, str]()
    for option in query.split("&"):
        name, _, value = option.partition("=")
        if name in _LISTEN:
            found[name.removeprefix("listen_")] = unquote(value)
        else:
            left.append(option)
    if "host" in found:
        found = {"hostaddr": "", "port": "5432"} | found
    return f"{address}?{'&'.join(left)}".removesuffix("?"), found


def _split_schema(url: str) -> tuple[str, str]:
    """Split the URL into the address for libpq and the value of its `schema` option."""
    address, _, query = url.partition("?")
    options = query.split("&")
    found = [option.removeprefix("schema=") for option in options if option.startswith("schema=")]
    if not found:
        return url, ""
    left = "&".join(option for option in options if not option.startswith("schema="))
    return f"{address}?{left}" if left else address, checked_schema(",".join(found))


def _refuse_unknown_options(url: str) -> None:
    if "@" in url.partition("?")[2]:  # the query may be the end of a password
        return
    known = [
        "table",
        "schema",
        "connection_limit",
        *_LISTEN,
        *(one.keyword.decode() for one in psycopg.pq.Conninfo.get_defaults()),
    ]
    for name in parse_qs(url.partition("?")[2], keep_blank_values=True):
        if name not in known:
            near = did_you_mean(name, known)
            is_name = near or name.startswith("ssl")  # anything else may be a secret
            shown = f"has no option {name[:60]!r}{near}" if is_name else "has an unknown option"
            raise UnknownOption(
                f"the address of a PostgreSQL store {shown}; it has table, schema, and libpq's parameters"
            ) from None
