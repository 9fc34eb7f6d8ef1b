"""Dashboard roles, security headers, and checks of a request's host and origin."""

from __future__ import annotations

from enum import IntEnum
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from callboard.core.checks import did_you_mean
from callboard.core.errors import UnknownOption
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}
"""Headers of every response. No page has an inline script or style."""


class Role(IntEnum):
    """A user's permission level. Each role includes the lower ones."""

    READ = 0
    OPERATE = 1  # retry, run, cancel, pause, scale, drain
    DELETE = 2  # forget, purge, remove

    @property
    def label(self) -> str:
        """The role's label on a page."""
        return ("read only", "operator", "may delete")[self]


ROLES: Final = {role.name.lower(): role for role in Role}


class RefusedError(Exception):
    """A denied request. The message gives the reason."""


class Person(NamedTuple):
    """A dashboard user.

    Attributes:
        sees: True if the user may see job payloads: arguments, results and output.
        masks: Names of arguments that are masked even then.
    """

    name: str
    role: Role
    sees: bool = True
    masks: tuple[str, ...] = ()


def role_of(word: str) -> Role:
    """Parse a role name. Raises UnknownOption."""
    if word not in ROLES:
        raise UnknownOption(f"there is no role {word!r}{did_you_mean(word, ROLES)}; use {', '.join(ROLES)}")
    return ROLES[word]


def host_of(host: str) -> str:
    """Return the name in a Host header, without its port."""
    name, colon, port = host.strip().lower().rpartition(":")
    return name if colon and port.isdecimal() else host.strip().lower()


def is_served(host: str, hosts: Collection[str]) -> bool:
    """Return True if the Host header is allowed. An empty `hosts` allows any.

    This prevents DNS rebinding, which needs a name, so IP addresses are always allowed.
    """
    name = host_of(host)
    return not hosts or name in hosts or is_address(name.strip("[]"))


def is_address(host: str) -> bool:
    """Return True for an IP address."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Return True if only this machine can reach the host."""
    return host == "localhost" or (is_address(host) and ip_address(host).is_loopback)


def host_typed(text: str) -> str:
    """Return the host and its port, if any, from a configured host or URL."""
    return urlsplit(text if "://" in text else f"//{text}").netloc.lower()


def is_ours(headers: Mapping[str, str], hosts: Collection[str] = ()) -> bool:
    """Return True for a same-origin request. This CSRF check uses headers that pages can't forge.

    Args:
        headers: The request's headers.
        hosts: Public hosts of the dashboard to accept besides the Host header.
    """
    site = headers.get("sec-fetch-site")
    if site is not None:
        return site == "same-origin"
    scheme, _, origin = headers.get("origin", "").lower().partition("://")
    usual = {"http": ":80", "https": ":443"}.get(scheme)
    if not origin or usual is None:
        return False
    known = {host.strip().lower().removesuffix(usual) for host in (headers.get("host", ""), *hosts)}
    return origin.removesuffix(usual) in known


def origin_error(headers: Mapping[str, str], what: str) -> str:
    """Explain a failed origin check. A proxy that rewrites the Host header makes our own pages fail it."""
    origin = headers.get("origin", "")
    if headers.get("sec-fetch-site") is not None or "://" not in origin:
        return f"{what} on the dashboard's own pages"
    return (
        f"{what} on the dashboard's own pages. This request comes from {printable(origin[:200])}, and its "
        f"Host header names {printable(headers.get('host', '')[:200])!r}. If that is the dashboard, its proxy has "
        "to pass on the Host header as the browser sent it, with the port; in nginx: "
        "proxy_set_header Host $http_host;"
    )
