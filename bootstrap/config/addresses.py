"""Parsing, validation, normalisation and masking of store and cluster backend addresses."""

from __future__ import annotations

import re
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NoReturn
from urllib.parse import unquote

from callboard.backends.job_secrets import whole_address
from callboard.backends.store.url_options import TRUE, log_unused
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.text.typed import bare_address

if TYPE_CHECKING:
    from collections.abc import Callable

Service = Literal["memory", "sqlite", "redis", "postgresql", "mariadb", "etcd", "consul", "zookeeper"]


class Unnamed(str):
    """A marker type for a default address that the caller did not give."""

    __slots__ = ()


DEFAULT_STORE: Final = Unnamed("sqlite:///callboard.db")
SERVICES: Final[dict[str, Service]] = {
    "memory": "memory",
    "sqlite": "sqlite",
    "redis": "redis",
    "rediss": "redis",
    "unix": "redis",
    "redis+unix": "redis",
    "redis+sentinel": "redis",
    "rediss+sentinel": "redis",
    "postgresql": "postgresql",
    "postgres": "postgresql",
    "mariadb": "mariadb",
    "mysql": "mariadb",
    "etcd": "etcd",
    "etcds": "etcd",
    "consul": "consul",
    "consuls": "consul",
    "zookeeper": "zookeeper",
    "zookeepers": "zookeeper",
}
"""The service for each URL scheme."""
_WITHOUT_JOBS: Final = ("etcd", "consul", "zookeeper")
STORE_SCHEMES: Final = tuple(scheme for scheme, service in SERVICES.items() if service not in _WITHOUT_JOBS)
"""The schemes of stores. Each is also valid for a cluster backend."""
SQL_SERVICES: Final = ("sqlite", "postgresql", "mariadb")
NODE_SOCKET: Final = "callboard node socket"
"""The name under which worker processes get the path of their node's socket. It is in no environment."""
NODE_STORE_ORIGIN: Final = "callboard node store origin"
"""Likewise for `NodeSettings.store_origin`."""
NODE_STORE: Final = "CALLBOARD_NODE_STORE"
"""The environment variable that gives worker processes their node's store address."""

TABLE: Final = "jobs"
"""The default of `?table=` and QUEUE_DATABASE_TABLE. It selects the tables callboard_*."""
_TABLE: Final = re.compile(r"[a-z_][a-z0-9_]{0,30}")
_SQLITE_UNUSED: Final = (
    "timeout",
    "check_same_thread",
    "detect_types",
    "isolation_level",
    "cached_statements",
    "cache",
)
"""Options that tune SQLAlchemy's connections."""
_FILE_URI: Final = re.compile(r"file(?::|%3A)(?://(?:localhost)?(?=/))?(?:/(?=[A-Za-z]:))?(.+)")
_HOST: Final = r"(?:\[[^\]]*\]|[^:,\[\]]*)(?::[0-9]*)?"
_HOSTS: Final = re.compile(f"{_HOST}(?:,{_HOST})*")
_ENDS_LOGIN: Final = "/?#@"
_MASK: Final = "***"
_SCHEME: Final = re.compile(r"[\w.+-]*")
_PLACE: Final = re.compile(r"[\w.+/-]*(?::[0-9]{1,5}(?:/[\w.+/-]*)?)?")
"""A file, or a host with its port."""
_SHOWN: Final = frozenset(
    {
        "name",
        "db",
        "table",
        "schema",
        "ca",
        "cert",
        "key",
        "dc",
        "auth",
        "ssl_ca",
        "ssl_cert",
        "ssl_key",
        "ssl_mode",
        "socket",
        "ssl-mode",
        "ssl-ca",
        "ssl_capath",
        "ssl_cipher",
        "ssl_verify_cert",
        "ssl_verify_identity",
        "ssl_check_hostname",
        "ssl_cert_reqs",
        "ssl_ca_certs",
        "unix_socket",
        "charset",
        "auth_plugin",
        "connection_limit",
        # libpq's
        "service",
        "servicefile",
        "user",
        "passfile",
        "channel_binding",
        "connect_timeout",
        "dbname",
        "host",
        "hostaddr",
        "port",
        "client_encoding",
        "options",
        "application_name",
        "fallback_application_name",
        "keepalives",
        "keepalives_idle",
        "keepalives_interval",
        "keepalives_count",
        "tcp_user_timeout",
        "sslmode",
        "sslnegotiation",
        "sslcompression",
        "sslcert",
        "sslkey",
        "sslcertmode",
        "sslrootcert",
        "sslcrl",
        "sslcrldir",
        "sslsni",
        "requirepeer",
        "require_auth",
        "min_protocol_version",
        "max_protocol_version",
        "ssl_min_protocol_version",
        "ssl_max_protocol_version",
        "gssencmode",
        "krbsrvname",
        "gsslib",
        "gssdelegation",
        "replication",
        "target_session_attrs",
        "load_balance_hosts",
    }
)
"""Query options that are not masked. Any other could be a misspelt password option."""
_LOCATING: Final = frozenset(
    {
        "name",
        "db",
        "table",
        "schema",
        "socket",
        "unix_socket",
        "service",
        "dbname",
        "host",
        "hostaddr",
        "port",
        "options",
    }
)
"""Query options that may select another store."""
_SECRETS: Final = ("password", "passwd", "sslpassword", "token", "secret")
_SECRET: Final = re.compile("pass|pw|token|secret|auth")
_OPTION: Final = re.compile(r"(?<=[?&])([^=&]*)=([^&]+)")
_WITH_BARE_USER: Final = ("postgresql", "mariadb", "sqlite", "memory")
"""Services that accept a user without a password. For the others, a lone value before the @ is a secret."""


def mask_url(url: str) -> str:
    """Return the address without its password or token, for logs and messages. Malformed addresses are masked too."""
    return _masked(url, lambda option: option not in _SHOWN)


def has_secret(url: str) -> bool:
    """Return True if an address carries a password or a token, under a misspelt name too."""
    return _masked(url, _is_secret) != url


def _is_secret(option: str) -> bool:
    return option not in _SHOWN and bool(_SECRET.search(option.lower()) or did_you_mean(option, _SECRETS))


def _masked(url: str, hides: Callable[[str], bool]) -> str:
    scheme, slashes, rest = url.partition("://")
    if not slashes or not _SCHEME.fullmatch(scheme):
        return _mask_unreadable(url)
    secret, place = _before_host(rest)
    user, colon, _ = secret.partition(":")
    service = SERVICES.get(scheme, "consul")
    bare_user = not colon and (service not in _WITH_BARE_USER or any(mark in user for mark in _ENDS_LOGIN))
    if secret and (service == "consul" or bare_user):  # unknown schemes count as Consul
        place = f"***@{place}"
    elif secret:
        place = f"{user}{':***' if colon else ''}@{place}"
    return scheme + slashes + _OPTION.sub(lambda found: f"{found[1]}=***" if hides(found[1]) else found[0], place)


def _mask_unreadable(url: str) -> str:
    """Mask a string that is not a URL. Like a driver's DSN, it may hold a secret anywhere."""
    scheme = url.partition(":")[0]
    if scheme in ("sqlite", "memory") or _PLACE.fullmatch(url):
        return url
    return f"{scheme}:***" if scheme in SERVICES else "***"


def _before_host(rest: str) -> tuple[str, str]:
    """Split off the login before the host, even if its password has an unescaped /, ? or #."""
    if rest.startswith("/"):  # a file
        return "", rest
    head, seen = rest.partition("?")[0], rest
    if "@" in head or _HOSTS.fullmatch(head.partition("/")[0]):  # a known option's value may also contain an @
        seen = _OPTION.sub(
            lambda found: found[0].replace("@", " ") if found[1] in _SHOWN or _is_secret(found[1]) else found[0], rest
        )
    end = seen.rfind("@")
    return (rest[:end], rest[end + 1 :]) if end >= 0 else ("", rest)


@lru_cache(maxsize=16)  # a job asks at each of its calls to the store
def service_of(url: str, what: Literal["store", "cluster"]) -> Service:
    """Validate a store's or cluster backend's address, and return its service.

    Raises:
        UnknownOption: The scheme is not supported.
        InvalidArgument: The password is masked, or the login has an unescaped delimiter. Drivers would take the rest
            for a host or database name, and reveal it in errors.
    """
    scheme, slashes, rest = url.partition("://")
    scheme = scheme if slashes else ""
    known = tuple(SERVICES) if what == "cluster" else STORE_SCHEMES
    if scheme in known:
        login = _before_host(rest)[0]
        if login.endswith(_MASK):
            raise InvalidArgument(
                f"this {scheme}:// address has {_MASK} in place of its password, as jobs find it in "
                "their environment: their subprocesses get the full address if the node's setting "
                "job_secrets names the variable; from SQLAlchemy, take "
                "url.render_as_string(hide_password=False)"
            )
        if any(mark in login for mark in _ENDS_LOGIN):
            raise InvalidArgument(
                f"the user or password in a {scheme}:// address has a / ? # or @ in it: write them as %2F %3F %23 %40"
            )
        return SERVICES[scheme]
    if scheme in SERVICES:
        raise UnknownOption(
            f"{scheme}:// keeps no jobs: give it as the cluster's address, beside a store's such as sqlite:///FILE"
        )
    near = " (did you mean 'mysql'?)" if scheme.startswith("mysql") else did_you_mean(scheme, known)
    services = ", etcd://, consul://, zookeeper://" if what == "cluster" else ""
    raise UnknownOption(
        f"{mask_url(url)!r} is not a {what} address{near}; use sqlite:///FILE, postgresql://, "
        f"mariadb://, mysql://, redis://{services} or memory://"
    )


def check_memory(store: str, cluster: str) -> None:
    """Raise InvalidArgument if the store or the cluster is in memory and the other has a different address.

    A memory cluster forgets its terms at each restart, and a persistent store would refuse the new ones.
    """
    if store != cluster and any(url.startswith("memory:") for url in (store, cluster)):
        raise InvalidArgument("a memory store and a memory cluster go together only, by one address: memory://NAME")


def sqlite_path(url: str) -> str:
    """Return the absolute path of sqlite:///relative.db or sqlite:////absolute.db.

    Raises:
        UnknownOption: The address names no file.
    """
    address, _, query = split_table(url)[0].partition("?")
    path = address.removeprefix("sqlite://").removeprefix("/")
    if ":memory:" in path or "mode=memory" in query:
        raise UnknownOption(
            f"{mask_url(url)!r}: an in-memory SQLite database is private to one connection; for jobs "
            "in the memory of this process use memory://"
        )
    if not path or not url.startswith("sqlite:///"):
        raise UnknownOption(
            f"{mask_url(url)!r} names no file: use sqlite:///relative.db or sqlite:////absolute/path.db"
        )
    for option in filter(None, query.split("&")):
        name, _, value = option.partition("=")
        if name in _SQLITE_UNUSED or option in {"mode=rwc", "mode=rw"}:
            log_unused(name)
        elif name != "uri":
            _refuse_option(option, "a SQLite store", ("table",))
        elif value.lower() in TRUE and (uri := _FILE_URI.fullmatch(path)):
            path = unquote(uri[1])
    return str(Path(path).absolute())


def _refuse_option(query: str, system: str, known: tuple[str, ...]) -> NoReturn:
    name = query.partition("&")[0].partition("=")[0]
    has = f"; it has {', '.join(known)}" if known else ""
    raise UnknownOption(f"the address of {system} has no option {name!r}{did_you_mean(name, known)}{has}")


def split_table(url: str) -> tuple[str, str]:
    """Return the address without its `table` parameter, and that value, which replaces `callboard` in table names.

    Raises:
        UnknownOption: The parameter is repeated, or is not a plain name.
    """
    address, _, query = url.partition("?")
    parts = query.split("&")
    found = [part.removeprefix("table=") for part in parts if part.startswith("table=")]
    if not found:
        return url, TABLE
    table_prefix("&table=".join(found))
    left = "&".join(part for part in parts if not part.startswith("table="))
    return f"{address}?{left}" if left else address, found[0]


def split_prefix(url: str) -> tuple[str, str]:
    """Return the address for the driver, and the table prefix. Raises as `split_table`."""
    address, table = split_table(url)
    return address, table_prefix(table)


def table_prefix(table: str) -> str:
    """Return the prefix for a value of the `table` parameter. Raises UnknownOption unless that is a plain name."""
    if not _TABLE.fullmatch(table):
        raise UnknownOption(
            f"table={table} can't begin the names of tables: use up to 31 of a-z, 0-9 and _, with no digit at the "
            "beginning"
        )
    return "callboard_" if table == TABLE else f"{table}_"


def with_table(url: str, table: str) -> str:
    """Return the address with another table prefix.

    Raises:
        UnknownOption: The store is not on SQL, or the prefix is invalid.
    """
    if table == TABLE:
        return url
    if service_of(url, "store") not in SQL_SERVICES:
        raise UnknownOption(f"QUEUE_DATABASE_TABLE={table} is for stores on SQL; {mask_url(url)} has no tables")
    full = f"{split_table(url)[0]}{'&' if '?' in split_table(url)[0] else '?'}table={table}"
    split_table(full)
    return full


def place_option(cluster: str) -> str:
    """Return the name of the option that namespaces a cluster address, or "" for memory. Raises UnknownOption."""
    service = service_of(cluster, "cluster")
    return "" if service == "memory" else "table" if service in SQL_SERVICES else "name"


def meant_address(text: str) -> str:
    """Clean up a typed address, and restore a password that was masked in a job's environment."""
    return whole_address(bare_address(text))


def canonical_url(url: str) -> str:
    """Normalise an address and make its file path absolute, so that another process can use it.

    Raises:
        UnknownOption: The scheme or an option is not supported.
    """
    url = meant_address(url)
    service = service_of(url, "store")
    if service == "memory" and "?" in url:
        _refuse_option(url.partition("?")[2], "a memory store", ())
    if service != "sqlite":
        return url
    return with_table(f"sqlite:///{sqlite_path(url)}", split_table(url)[1])


def location_of(url: str) -> str:
    """Return the parts of a store's address that tell it from other stores: no password, tuning or TLS options."""
    service = service_of(url, "store")
    if service == "sqlite":
        return f"{Path(sqlite_path(url)).resolve()} {split_table(url)[1]}"
    login, rest = _before_host(url.partition("://")[2])
    server, _, query = rest.partition("?")
    if service == "postgresql" and not server.partition("/")[2]:  # the database is named after the user
        server = f"{server.rstrip('/')}/{login.partition(':')[0]}"
    return " ".join([service, server, *sorted(one for one in query.split("&") if one.partition("=")[0] in _LOCATING)])
