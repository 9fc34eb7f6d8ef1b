"""Conversion of Django's database settings to store addresses. MySQL's are read as its driver reads them."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from django import db

from callboard.config.addresses import canonical_url
from callboard.core.errors import UsageError
from callboard.core.text.urls import url_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

_LOG: Final = logging.getLogger("callboard.django.mysql_settings")
_ALIASES: Final = {
    "passwd": "password",
    "db": "database",
    "unix_socket": "socket",
    "skip_ssl": "ssl_disabled",
    "disable_ssl": "ssl_disabled",
}
_OF_SSL: Final = {
    "verify_mode": "ssl_verify_cert",
    "ssl_mode": "ssl_mode",
    **{key: f"ssl_{key}" for key in ("ca", "capath", "cert", "key", "password", "cipher", "check_hostname")},
}
"""The keys of the `ssl` dict. Drivers take any other only as a request for TLS."""
_FLAT: Final = ("ssl_ca", "ssl_cert", "ssl_key", "ssl_verify_cert", "ssl_verify_identity")
"""PyMySQL uses these instead of the `ssl` dict if one is true."""
_CLIENT_FLAGS: Final = {"require_ssl": 1 << 11, "ssl_verify_server_cert": 1 << 30}
_DEFAULT_FILES: Final = ("/etc/my.cnf", "/etc/mysql/my.cnf", "~/.my.cnf")
_INCLUDES_MAX: Final = 10
_VALUE: Final = re.compile(r"""(["'])((?:\\.|(?!\1)[^\\])*)\1\s*(?:#.*)?|([^#]*).*""")
_ESCAPES: Final = {"b": "\b", "t": "\t", "n": "\n", "r": "\r", "s": " ", "\\": "\\", '"': '"', "'": "'"}
connections: Any = db.connections
_SECURITY: Final = re.compile(
    r"ssl|tls|gss|krb|kerberos|auth|cert|key|passw|crypt|cipher|secur|token|requir|bind_a|"
    r"channel_binding|conninfo|dsn|option_files",
    re.IGNORECASE,
)
"""Names of options that bear on security. Each goes into the address or is refused; others tune Django's sessions."""
_RESTRICTION: Final = re.compile(
    r"\b(?:SET\s+ROLE|PRAGMA\s+(?:\w+\.)?(?:(?:hex|text)?key|query_only)|READ\s+ONLY|"
    r"(?:tx|transaction)_read_only)\b(?!\s*=\s*(?:0|off|false)\b)",
    re.IGNORECASE,
)
"""Statements of an `init_command` that bear on security."""
_MYSQL_PARTS: Final = ("user", "password", "host", "port", "database")


def mysql_settings(params: Mapping[str, Any], *, pymysql: bool) -> dict[str, Any]:
    """Flatten the driver's arguments and its option file into an address's parts and options. Raises UsageError."""
    given = _named(params)
    flat = any(given.get(name) for name in _FLAT)
    if not flat:
        given = {name: value for name, value in given.items() if name not in _FLAT}
    tls = _tls_options(given.pop("ssl", None), pymysql=pymysql)
    file = _option_file(given.pop("read_default_file", ""), given.pop("read_default_group", ""), pymysql=pymysql)
    flags = {name: True for name, bit in _CLIENT_FLAGS.items() if given.get("client_flag", 0) & bit}
    found = _named(file) | flags | tls | given
    if given.get("ssl_disabled"):
        return {name: value for name, value in found.items() if "ssl" not in name} | {"ssl_mode": "disabled"}
    if "ssl_ca" in given or ("ssl_ca" in file and not pymysql and "ssl_mode" not in found):
        found.setdefault("ssl_verify_cert", True)  # here the driver checks the host's name only on request
    elif pymysql and found.keys() & {"ssl_ca", "ssl_capath"} and file.get("ssl_mode"):
        del found["ssl_mode"]  # PyMySQL does not read it, and verifies
    if not pymysql and found.get("host", "localhost") != "localhost":
        found.pop("socket", None)
    return found


def _named(options: Mapping[str, Any]) -> dict[str, Any]:
    return {_ALIASES.get(name, name): value for name, value in options.items() if value not in (None, "")}


def _tls_options(ssl: Any, *, pymysql: bool) -> dict[str, Any]:
    if not ssl:
        return {}
    if ssl is True:
        return {"ssl": True}
    if not isinstance(ssl, Mapping):
        raise UsageError(
            f'"ssl" is a {type(ssl).__name__}, which can\'t be passed on to nodes: use "ssl_ca", '
            '"ssl_cert", "ssl_key" and "ssl_verify_identity"'
        )
    found = _named({name: ssl.get(key) for key, name in _OF_SSL.items()})
    if isinstance(verify := found.get("ssl_verify_cert"), int):  # such as ssl.CERT_REQUIRED
        found["ssl_verify_cert"] = verify = bool(verify)
    if str(verify).lower() in {"true", "1", "yes", "required", "optional"}:
        found.setdefault("ssl_check_hostname", True)
    return found if "ssl_ca" in found or not (pymysql or any(ssl.values())) else {"ssl": True, **found}


def _option_file(file: str, group: str, *, pymysql: bool) -> dict[str, str]:
    """Return the options that the driver takes from files. Like the drivers, this skips a file that is missing."""
    if not (file or group):
        return {}
    paths = [Path(name).expanduser() for name in ([file] if file else _DEFAULT_FILES[: 1 if pymysql else None])]
    try:
        if not (paths := [path for path in paths if path.exists()]):
            _warn_missing(file or _DEFAULT_FILES[0])
            return {}
        if pymysql:
            return _read_as_pymysql(paths[0], group or "client")
        groups = {"client", "client-server", "client-mariadb", group.lower()}
        return dict(option for path in paths for option in _read_as_mysql(path, groups, _INCLUDES_MAX))
    except (OSError, ValueError) as error:  # its text may show a password
        raise UsageError(f"read_default_file {paths[0]} can't be read ({type(error).__name__})") from None


@cache
def _warn_missing(file: str) -> None:
    _LOG.warning("Django's read_default_file %s does not exist", file)


def _read_as_pymysql(path: Path, group: str) -> dict[str, str]:
    import configparser  # noqa: PLC0415 - seldom needed

    parser = configparser.RawConfigParser(allow_no_value=True)
    try:
        parser.read_string(path.read_text(encoding="utf-8"))
    except configparser.Error:
        raise ValueError(path) from None
    options: dict[str, str | None] = dict(parser.items(group)) if parser.has_section(group) else {}
    return {
        _option_name(name): "true" if value is None else re.sub(r"""^(["'])(.*)\1$""", r"\2", value)
        for name, value in options.items()
    }


def _read_as_mysql(path: Path, groups: Collection[str], depth: int) -> Iterator[tuple[str, str]]:
    """Read a file as MySQL's C library does, which unlike PyMySQL knows includes, escapes and trailing comments."""
    if not depth:
        raise ValueError(path)
    wanted = False
    for line in map(str.strip, path.read_text(encoding="utf-8").splitlines()):
        if line.startswith("!include"):
            directive, target = line.split(maxsplit=1)
            for other in sorted(Path(target).glob("*.cnf")) if directive == "!includedir" else [Path(target)]:
                yield from _read_as_mysql(other, groups, depth - 1)
        elif line.startswith("["):
            wanted = line[1:].partition("]")[0].strip().lower() in groups
        elif wanted and (option := re.fullmatch(r"([\w-]+)\s*(?:=\s*(.*)|#.*)?", line)):
            yield _option_name(option[1]), "true" if option[2] is None else _unquoted(option[2])


def _unquoted(text: str) -> str:
    value = _VALUE.sub(lambda found: found[2] if found[1] else found[3].strip(), text, count=1)
    return re.sub(r"\\(.)", lambda found: _ESCAPES.get(found[1], found[0]), value)


def _option_name(text: str) -> str:
    return text.lower().replace("-", "_").removeprefix("loose_")


def address_of(alias: str) -> str:
    """Return the store address for a Django database. Raises UsageError if it can't hold a store."""
    connection = connections[alias]
    address = {"sqlite": _sqlite, "postgresql": _postgresql, "mysql": _mysql}.get(connection.vendor)
    if address is None:
        raise UsageError(
            f"the database {alias!r} is on {connection.display_name}, which can't hold jobs: name another "
            'store in settings.py, such as CALLBOARD = {"STORE": "redis://..."}'
        )
    if connection.vendor == "sqlite" and connection.is_in_memory_db():
        raise UsageError(
            f"the database {alias!r} is in memory, where no node finds its jobs: name a file, or another store"
        )
    try:
        return address(connection)
    except UsageError as error:
        raise UsageError(
            f'callboard can\'t connect as DATABASES["{alias}"] says: {error.message}. Change that, or '
            'give the store its own address in CALLBOARD["STORE"]'
        ) from error


def has_own_login(alias: str) -> bool:
    """Return True if a database's backend makes its own connection parameters, as those that fetch tokens do."""
    connection = connections[alias]
    maker = getattr(connection.get_connection_params, "__module__", "")
    return connection.vendor in {"postgresql", "mysql"} and not maker.startswith("django.db.")


def _sqlite(connection: Any) -> str:
    options = connection.settings_dict["OPTIONS"]
    _refuse_security(options)
    _check_init_command(options)
    name = str(options.get("database", connection.settings_dict["NAME"]))
    if name.startswith("file:"):
        return canonical_url(f"sqlite:///{name}{'&' if '?' in name else '?'}uri=true")
    return f"sqlite:///{Path(name).absolute()}"


def _postgresql(connection: Any) -> str:
    """Build an address from those of Django's connection parameters that libpq knows."""
    from psycopg.pq import Conninfo  # noqa: PLC0415 - an extra

    known = {one.keyword.decode() for one in Conninfo.get_defaults()}
    params = connection.get_connection_params()
    _refuse_security({name: value for name, value in params.items() if name not in known})
    given = {name: value for name, value in params.items() if name in known and value not in (None, "")}
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        escaped = re.sub(r"[\s\\]", r"\\\g<0>", role)
        given["options"] = f"{given.get('options', '')} -c role={escaped}".strip()
    return url_of("postgresql", given, "dbname")


def _mysql(connection: Any) -> str:
    from callboard.backends.store.sql.mariadb.url_options import parse_options  # noqa: PLC0415 - loaded when used

    found = mysql_settings(connection.get_connection_params(), pymysql=connection.Database.__name__ == "pymysql")
    _check_init_command(found)
    parts = {name: found.pop(name) for name in _MYSQL_PARTS if name in found}
    if "port" in parts:
        parts.setdefault("host", "localhost")
    options = {
        name: str(value).lower() if name == "ssl_mode" else str(value)
        for name, value in found.items()
        if name == "socket" or _SECURITY.search(name)
    }
    # An address in CALLBOARD["STORE"] is compared with this one as text, so the order is fixed.
    options = {name: options[name] for name in ("socket", "ssl_mode", *sorted(options)) if name in options}
    parse_options(list(options.items()), "MySQL")  # so that `manage.py check` reports a refusal
    return url_of("mysql", parts | options, "database")


def _refuse_security(unused: Mapping[str, Any]) -> None:
    for name, value in unused.items():
        if value not in (None, "") and _SECURITY.search(name):
            raise UsageError(f"it does not support the option {name!r}")


def _check_init_command(options: Mapping[str, Any]) -> None:
    if found := _RESTRICTION.search(options.get("init_command") or ""):
        raise UsageError(f"its connections don't run the {found[0]} of init_command")
