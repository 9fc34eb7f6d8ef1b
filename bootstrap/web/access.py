"""Who may look and give orders, and which requests are believed."""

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
"""Of every answer. No page has a script or a style of its own in it."""


class Role(IntEnum):
    """What a person may do; each role may also do what those before it may."""

    READ = 0
    OPERATE = 1  # retry, run, cancel, pause, scale, drain
    DELETE = 2  # forget, purge, remove

    @property
    def said(self) -> str:
        """For a page."""
        return ("read only", "operator", "operator")[self]


ROLES: Final = {role.name.lower(): role for role in Role}


class RefusedError(Exception):
    """Who asks may not look at this; the text says why."""


class Person(NamedTuple):
    """Who looks.

    Attributes:
        sees: also what is in jobs: arguments, results, what they said.
        masks: names of the arguments that he does not see even so.
    """

    name: str
    role: Role
    sees: bool = True
    masks: tuple[str, ...] = ()


def role_of(word: str) -> Role:
    """The role of a word. Raises UnknownOption."""
    if word not in ROLES:
        raise UnknownOption(f"there is no role {word!r}{did_you_mean(word, ROLES)}; use {', '.join(ROLES)}")
    return ROLES[word]


def host_of(host: str) -> str:
    """The name in a Host header, without its port."""
    name, colon, port = host.strip().lower().rpartition(":")
    return name if colon and port.isdecimal() else host.strip().lower()


def is_served(host: str, hosts: Collection[str]) -> bool:
    """Whether a request is for us: a stranger's name that leads here would let his page read ours. None: any is.

    An address is no name that leads here.
    """
    name = host_of(host)
    return not hosts or name in hosts or is_address(name.strip("[]"))


def is_address(host: str) -> bool:
    """Whether it is an IP address."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    """Whether only this machine reaches it."""
    return host == "localhost" or (is_address(host) and ip_address(host).is_loopback)


def host_typed(text: str) -> str:
    """A host as people write it: its name, with its port if it has one; the address of a page does, too."""
    return urlsplit(text if "://" in text else f"//{text}").netloc.lower()


def is_ours(headers: Mapping[str, str], hosts: Collection[str] = ()) -> bool:
    """Whether an order comes from a page of ours: browsers say from where a request comes, and no page can lie.

    Args:
        headers: the request's.
        hosts: by which browsers call us, too, where the Host header does not say so.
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


def not_ours(headers: Mapping[str, str], what: str) -> str:
    """Why that was refused. Behind a proxy that changes the Host header, our own pages look like a stranger's."""
    origin = headers.get("origin", "")
    if headers.get("sec-fetch-site") is not None or "://" not in origin:
        return f"{what} on the board's own pages"
    return (f"{what} on the board's own pages. This request comes from a page of {printable(origin[:200])}, and its "
            f"Host header names {printable(headers.get('host', '')[:200])!r}. If that page is the board, its proxy has "
            "to pass on the Host header as the browser sent it, with the port; in nginx: "
            "proxy_set_header Host $http_host;")
