"""The options of a MariaDB or MySQL address, as drivers, SQLAlchemy and hosting providers spell them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.store.url_options import FALSE, TRUE, read_options
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, UnknownOption

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_MODES: Final = ("disabled", "preferred", "required", "verify_ca", "verify_identity")
"""From the weakest to the strictest."""
_PLAIN, _ENCRYPTED, _UNVERIFIED, _VERIFIED = _MODES[:1], _MODES[2:], _MODES[:3], _MODES[3:]
_ANY_NAME, _OWN_NAME = _MODES[:4], _MODES[4:]


def _flag(if_true: Sequence[str], if_false: Sequence[str]) -> dict[str, Sequence[str]]:
    return dict.fromkeys(TRUE, if_true) | dict.fromkeys(FALSE, if_false)


_ALLOWED: Final[dict[str, dict[str, Sequence[str]]]] = {
    "ssl_mode": {
        **{mode: (mode,) for mode in _MODES},
        "disable": _PLAIN,
        "prefer": ("preferred",),
        "require": ("required",),
        "verify_full": _OWN_NAME,
    },
    "ssl": {
        **_flag(_ENCRYPTED, _PLAIN),
        '{"rejectunauthorized":true}': _OWN_NAME,
        '{"rejectunauthorized":false}': ("required",),
    },
    "ssl_disabled": _flag(_PLAIN, _MODES[1:]),
    "ssl_verify_cert": {
        **_flag(_VERIFIED, _UNVERIFIED),
        "required": _VERIFIED,
        "optional": _VERIFIED,
        "none": _UNVERIFIED,
    },
    "ssl_verify_identity": _flag(_OWN_NAME, _ANY_NAME),
    "ssl_check_hostname": _flag(_OWN_NAME, _ANY_NAME),
    "ssl_verify_server_cert": _flag(_OWN_NAME, _ANY_NAME),
    "ssl_accept": {"strict": _OWN_NAME, "accept_invalid_certs": ("required",)},
    "tls": {**_flag(_OWN_NAME, _PLAIN), "skip_verify": ("required",), "preferred": ("preferred",)},
    "use_ssl": _flag(_ENCRYPTED, _PLAIN),
    "require_ssl": _flag(_ENCRYPTED, _MODES),
}
"""The modes that each value of each option allows."""
_OF_TLS: Final = ("ssl_ca", "ssl_capath", "ssl_cert", "ssl_key", "ssl_key_password", "ssl_cipher")
_OWN: Final = ("ssl_mode", *_OF_TLS, "socket", "bind_address", "connection_limit")
_UNUSED: Final = frozenset(
    {
        "charset",
        "collation",
        "encoding",
        "character_encoding",
        "use_unicode",
        "binary_prefix",
        "autocommit",
        "sql_mode",
        "connect_timeout",
        "read_timeout",
        "write_timeout",
        "socket_timeout",
        "compress",
        "local_infile",
        "program_name",
        "max_allowed_packet",
        "reconnect",
        "auto_reconnect",
        "pool",
        "pool_timeout",
        "server_timezone",
        "time_zone",
        "server_version",
        "parse_time",
        "use_pure",
        "buffered",
    }
)
"""Options that tune another client's sessions. None protects a connection."""
_NEGOTIATED: Final = ("mysql_native_password", "caching_sha2_password", "mysql_clear_password")
"""Values of `auth_plugin` that only save a round trip: the account decides how it logs in."""
_NAMES: Final = {name.replace("_", ""): name for name in (*_ALLOWED, *_OWN, *_UNUSED, "auth_plugin")} | {
    "unixsocket": "socket",
    "socketpath": "socket",
    "verifyservercertificate": "ssl_verify_cert",
    "sslpassword": "ssl_key_password",
    "defaultauth": "auth_plugin",
}


def parse_options(pairs: Sequence[tuple[str, str]], title: str) -> dict[str, str]:
    """Return the options by callboard's names, always with `ssl_mode`.

    Raises:
        UnknownOption: An option can't be honoured.
        InvalidArgument: A value is invalid, or two options contradict each other.
    """
    aliases = {name: _NAMES.get(name.lower().replace("_", "").replace("-", ""), name) for name, _ in pairs}
    given = read_options(pairs, aliases, _UNUSED)
    if given.get("auth_plugin") in _NEGOTIATED:
        del given["auth_plugin"]
    for name, value in given.items():
        if name not in _OWN and name not in _ALLOWED:
            known = ("table", *_OWN)
            raise UnknownOption(
                f"a {title} store's address has no option {name!r}{did_you_mean(name, known)}; it has "
                f"{', '.join(known)}"
            )
        if name != "connection_limit" and (not value or "\0" in value):
            raise InvalidArgument(f"the option {name} of a {title} store's address is empty")
    if "ssl_key" in given and "ssl_cert" not in given:
        raise InvalidArgument("ssl_key needs ssl_cert beside it")
    return {name: value for name, value in given.items() if name in _OWN} | {"ssl_mode": _mode(given)}


def _mode(given: Mapping[str, str]) -> str:
    """Return a TLS mode that all options allow."""
    demands = {name: _allowed(name, value) for name, value in given.items() if name in _ALLOWED or name in _OF_TLS}
    modes = [mode for mode in _MODES if all(mode in allowed for allowed in demands.values())]
    if not modes:
        raise InvalidArgument(f"the TLS options {', '.join(demands)} contradict each other: remove one")
    if "ssl_ca" in given or "ssl_capath" in given:
        return modes[0] if demands.get("ssl_verify_cert") == _VERIFIED else modes[-1]  # that option checks no name
    # Anyone can get a certificate from the system's authorities, so only its name proves something.
    if modes == ["verify_ca"]:
        raise InvalidArgument("ssl_mode=verify_ca needs ssl_ca, the file of the authority's certificate")
    return next(mode for mode in ("preferred", "required", "verify_identity", "disabled") if mode in modes)


def _allowed(name: str, value: str) -> Sequence[str]:
    if name in _OF_TLS:
        return _ENCRYPTED
    modes = _ALLOWED[name].get(value.lower().replace("-", "_").replace(" ", ""))
    if modes is None:
        raise InvalidArgument(f"{name} is one of {', '.join(_ALLOWED[name])}")
    return modes
