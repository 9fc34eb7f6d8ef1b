"""Parsing of Redis addresses: redis://, rediss:// (TLS), redis+unix:// (a Unix socket) and Sentinel."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from redis.exceptions import AuthenticationError

from callboard.backends import keepalive
from callboard.backends.logins import Login
from callboard.backends.store.url_options import connection_limit_of, flag_of, read_options
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument

SCHEMES: Final = ("redis", "rediss", "redis+unix", "unix", "redis+sentinel", "rediss+sentinel")
DEFAULT_NAME: Final = "callboard"
_AUTHORITY: Final = re.compile(r"[^/?#]*")
_NAME: Final = re.compile(r"[A-Za-z0-9_.:-]{1,64}\Z")
_TLS_FILES: Final = {"ca": "ssl_ca_certs", "cert": "ssl_certfile", "key": "ssl_keyfile"}
_TLS_OPTIONS: Final = _TLS_FILES | {name: name for name in ("ssl_ca_path", "ssl_password")}
_ALIASES: Final = {theirs: ours for ours, theirs in _TLS_FILES.items()} | {"virtual_host": "db"}
_UNUSED: Final = frozenset(
    {
        "socket_timeout",
        "socket_connect_timeout",
        "socket_keepalive",
        "socket_read_size",
        "retry_on_timeout",
        "timeout",
        "health_check_interval",
        "max_connections",
        "decode_responses",
        "encoding",
        "protocol",
        "client_name",
        "family",
    }
)
"""Options that tune another client's connections. None protects one."""
_PORT: Final = 6379
_SENTINEL: Final = "+sentinel"
_SENTINEL_PORT: Final = 26379
_SERVICE: Final = "mymaster"  # as Redis's own example calls it
_DATABASES_MAX: Final = 1_000_000


@dataclass(frozen=True, slots=True)
class RedisAddress:
    """A server, and the name of the installation on it.

    Attributes:
        shown: The address without the password, for messages.
        name: The hash tag of all keys, which separates installations on one server.
        scheme: The transport: redis, rediss or redis+unix.
        arguments: The connection arguments for the first server.
        servers: The host and port of each possible primary, or of each Sentinel.
        service: The Sentinel service name, or "" without Sentinel.
        login: The object that keeps the credentials in `arguments` current.
        connection_limit: The size of a process's pool, or 0 for the default.
        durable: False if the user accepts that a restart of the server loses jobs.
    """

    shown: str
    name: str
    scheme: str
    arguments: dict[str, Any] = field(repr=False)
    login: Login = field(repr=False, compare=False)
    servers: tuple[tuple[str, int], ...] = ()
    service: str = ""
    connection_limit: int = 0
    durable: bool = True

    @property
    def store_key(self) -> bytes:
        """The key of the store's metadata, from which scripts derive all other keys."""
        return b"{%b}:store" % self.name.encode()


def parse_address(url: str) -> RedisAddress:
    """Parse an address: redis:// for TCP, rediss:// for TLS, redis+unix:// (or unix://) for a socket.

    redis://[USER:PASSWORD@]HOST[:PORT][,HOST2[:PORT2]...][/DB], rediss:// likewise,
    redis+sentinel://[USER:PASSWORD@]HOST[:PORT][,...][/SERVICE[/DB]], rediss+sentinel:// likewise,
    redis+unix://[USER:PASSWORD@]/PATH?db=DB.

    The query options are the installation's `name`, `db` and `durable`. rediss:// also takes the PEM files `ca`, `cert`
    and `key`. The server's certificate is verified, unless redis-py's `ssl_cert_reqs=none` is given.

    Raises:
        InvalidArgument: The address is malformed or has an unknown option.
    """
    parts, servers = _split(url)
    socket = parts.scheme in {"redis+unix", "unix"}
    if parts.scheme not in SCHEMES:
        raise InvalidArgument(
            f"a Redis address begins with redis://, rediss://, redis+unix:// or redis+sentinel://, not {parts.scheme!r}"
        )
    scheme, sentinel, _ = parts.scheme.partition(_SENTINEL)
    service, path = "", parts.path
    if sentinel:
        service, _, path = path.strip("/").partition("/")
        service = unquote(service) or _SERVICE
    options = read_options(parse_qsl(parts.query, keep_blank_values=True), _ALIASES, _UNUSED)
    name = options.pop("name", DEFAULT_NAME)
    if not _NAME.match(name):
        raise InvalidArgument("name= in a Redis address is 1 to 64 letters, digits and _.:-")
    arguments: dict[str, Any] = {"db": _database(options.pop("db", None), "" if socket else path)}
    arguments |= {key: options.pop(key) for key in ("username", "password") if key in options} | _login_of(parts)
    if socket:
        arguments["path"] = _socket(parts.hostname, parts.path)
        shown = f"redis+unix://{arguments['path']}"
    else:
        arguments |= {
            "host": servers[0][0],
            "port": servers[0][1],
            "socket_keepalive": True,
            "socket_keepalive_options": keepalive.OPTIONS,
        }
        place = ",".join(f"{host}:{port}" for host, port in servers)
        shown = f"{parts.scheme}://{place}/{f'{service}/' if service else ''}{arguments['db']}"
    arguments |= _take_tls(options, encrypted=scheme == "rediss")
    connection_limit = connection_limit_of(options.pop("connection_limit", ""))
    durable = flag_of("durable", options.pop("durable", "yes"))
    if options:
        known = ("name", "db", "durable", "connection_limit", *(_TLS_FILES if scheme == "rediss" else ()))
        raise InvalidArgument(
            f"a Redis address has no option {min(options)!r}{did_you_mean(min(options), known)}; "
            f"{parts.scheme}:// has {', '.join(known)}"
        )
    return RedisAddress(
        shown,
        name,
        "redis+unix" if socket else scheme,
        arguments,
        _tracked_login(url, arguments),
        () if socket else servers,
        service,
        connection_limit,
        durable,
    )


def _take_tls(options: dict[str, str], *, encrypted: bool) -> dict[str, Any]:
    """Remove the TLS options, and return them as connection arguments."""
    if flag_of("ssl", options.pop("ssl", str(encrypted))) != encrypted or (
        not encrypted and any(name.startswith("ssl_") for name in options)
    ):
        raise InvalidArgument(
            "the ssl options of a Redis address contradict its scheme: write rediss:// for TLS, and redis:// without"
        )
    if not encrypted:
        return {}
    demand = options.pop("ssl_cert_reqs", "required").lower().removeprefix("cert_")
    if demand not in {"required", "optional", "none"}:
        raise InvalidArgument("ssl_cert_reqs in a Redis address is required, optional or none")
    checks_name = flag_of("ssl_check_hostname", options.pop("ssl_check_hostname", str(demand != "none")))
    if checks_name and demand == "none":
        raise InvalidArgument("ssl_check_hostname needs a verified certificate: remove it, or ssl_cert_reqs=none")
    arguments: dict[str, Any] = {_TLS_OPTIONS[key]: options.pop(key) for key in tuple(options) if key in _TLS_OPTIONS}
    if demand == "none":  # for a client, optional means required
        arguments["ssl_cert_reqs"] = demand
    return arguments | {"ssl_check_hostname": checks_name}  # redis-py 5 checks no name by default


def _tracked_login(url: str, arguments: dict[str, Any]) -> Login:
    """Return a Login that keeps the credentials in `arguments` current."""
    return Login(
        url,
        _is_refusal,
        lambda address: arguments.update({"username": None, "password": None} | _login_of(_split(address)[0])),
    )


def _login_of(parts: SplitResult) -> dict[str, str]:
    """Return the given credentials as connection arguments."""
    given = {"username": parts.username or None, "password": parts.password}
    return {name: unquote(value) for name, value in given.items() if value is not None}


def _is_refusal(error: Exception) -> bool:
    return isinstance(getattr(error, "cause", None), AuthenticationError)


def _database(option: str | None, path: str) -> int:
    text = option if option is not None else path.strip("/")
    if not text:
        return 0
    if not text.isdecimal() or int(text) > _DATABASES_MAX:
        raise InvalidArgument(f"a database of Redis is a number, not {text[:20]!r}")
    return int(text)


def _split(url: str) -> tuple[SplitResult, tuple[tuple[str, int], ...]]:
    """Return the URL's parts, and each server's host and port.

    Servers are parsed singly: urlsplit treats a list as one host, and newer Pythons reject IPv6 addresses in it.
    """
    scheme, slashes, rest = url.partition("://")
    authority = _AUTHORITY.match(rest)
    login, at, hosts = (authority[0] if authority else "").rpartition("@")
    first, *others = hosts.split(",")
    usual = _SENTINEL_PORT if scheme.endswith(_SENTINEL) else _PORT
    try:
        parts = urlsplit(f"{scheme}{slashes}{login}{at}{first}{rest[len(login + at + hosts) :]}")
        each = [parts, *(urlsplit(f"//{other}") for other in others)]
        servers = tuple((one.hostname or "localhost", one.port or usual) for one in each)
    except ValueError:  # its text may show the password
        raise InvalidArgument(
            "a Redis address can't be read: it is redis://USER:PASSWORD@HOST:PORT/DB, with "
            "%-codes for what is not a letter or digit in user and password"
        ) from None
    return parts, servers


def _socket(host: str | None, path: str) -> str:
    if host or len(path) <= 1:
        raise InvalidArgument("redis+unix:// is followed by an absolute path: redis+unix:///run/redis/redis.sock")
    return unquote(path)
