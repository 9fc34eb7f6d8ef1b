"""The dashboard as served by callboard itself: address, authentication and trusted proxies."""

from __future__ import annotations

import logging
import re
import socket
import time
from contextlib import contextmanager
from ipaddress import IPv6Address, ip_address, ip_network
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers

from callboard.client import Client
from callboard.control.commands import this_user
from callboard.core.cluster.command_check import BY_MAX
from callboard.core.errors import InvalidArgument, Unavailable
from callboard.core.text.printable import printable
from callboard.web.access import RefusedError, is_loopback, role_of
from callboard.web.application import PAGES, Site, installation_of
from callboard.web.request_origin import ARRIVAL, RequestOrigin, hosts_of, inside, path_of, prefix_of, scheme_of
from callboard.web.server import WebServer, address_of
from callboard.web.signin import Passwords
from callboard.web.users import Users

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Generator
    from contextlib import AbstractContextManager
    from ipaddress import IPv4Address, IPv4Network, IPv6Network

    from starlette.requests import Request
    from starlette.types import ASGIApp, Receive, Scope, Send

    from callboard.config.sources import Config
    from callboard.runtime.node import Node
    from callboard.web.application import Login, Who

_LOG: Final = logging.getLogger("callboard.web")
_NAME: Final = re.compile(r"(?=.*[A-Za-z])[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9_.])?")
_NAMES_S: Final = 10.0
"""The time that resolved names are cached: restarted containers get new addresses."""
DEFAULT_ADDRESS: Final = "127.0.0.1:8400"
LOOPBACK: Final = ("127.0.0.1", "::1")
"""The default addresses of an authenticating proxy."""


class Proxies:
    """The configured trusted proxies."""

    def __init__(self, named: Collection[str]) -> None:
        """Parse addresses, networks (10.0.0.0/8) and host names. Raises InvalidArgument."""
        words = [word for text in named for word in re.split(r"[,\s]+", text) if word]
        self._names = [word for word in words if _NAME.fullmatch(word)]
        self._networks = [_network(word) for word in words if word not in self._names]
        self._found: dict[str, tuple[float, frozenset[str]]] = {}

    @property
    def by_name(self) -> bool:
        """True if any proxy is configured by host name."""
        return bool(self._names)

    def has_address(self, peer: str) -> bool:
        """Return True if the peer matches a configured address or network."""
        address = _address(peer)
        return address is not None and any(address in network for network in self._networks)

    def has_name(self, peer: str) -> bool:
        """Return True if a configured name resolves to the peer. This may block on DNS."""
        address = _address(peer)
        return address is not None and any(str(address) in self._addresses(name) for name in self._names)

    def _addresses(self, name: str) -> frozenset[str]:
        until_s, addresses = self._found.get(name, (0.0, frozenset[str]()))
        if until_s < time.monotonic():
            try:
                found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
            except OSError as error:
                if addresses or name not in self._found:  # once, until it resolves again
                    _LOG.warning("the proxy %r can't be resolved, so its headers are ignored: %s", name, error)
                found = []
            addresses = frozenset(str(_address(str(one[4][0]))) for one in found)
            self._found[name] = time.monotonic() + _NAMES_S, addresses
        return addresses


def _address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, unwrapping IPv4-mapped ones (::ffff:10.0.0.1)."""
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _network(word: str) -> IPv4Network | IPv6Network:
    """Parse a network, or an address as a network of one."""
    bare = word.replace("[", "").replace("]", "")
    try:
        return ip_network(_address(bare) or bare, strict=False)
    except ValueError:
        everybody = "; to trust every client, write 0.0.0.0/0 or ::/0" if word == "*" else ""
        raise InvalidArgument(
            f"a proxy is named by its address, network or host name, such as 10.0.0.7, 10.0.0.0/8 or "
            f"proxy.internal, without a port; not {word[:100]!r}{everybody}"
        ) from None


class Authenticator:
    """Middleware that accepts a forwarded user, scheme, host or path only from trusted proxies.

    All pages are siblings, so relative links such as `./jobs` work if the base path is unknown.
    """

    def __init__(self, app: ASGIApp, proxies: Proxies, path: str, pages: Collection[str]) -> None:
        """Wrap an application. `path` is the base path from `path_of`; if empty, the proxy's is used, if any."""
        self._app, self._proxies, self._path, self._pages = app, proxies, path, pages

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass a request on with its `RequestOrigin`."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        peer = str((scope.get("client") or ("",))[0])
        is_trusted = self._proxies.has_address(peer) or (
            self._proxies.by_name and await run_in_threadpool(self._proxies.has_name, peer)
        )
        headers = Headers(scope=scope) if is_trusted else Headers()
        below = self._path or prefix_of(headers)
        path, up = inside(scope["path"], below, self._pages)
        given: dict[str, Any] = {
            "path": path,
            "root_path": "",
            "scheme": scheme_of(headers) or scope["scheme"],
            ARRIVAL: RequestOrigin(below or up, peer, is_trusted, hosts_of(headers)),
        }
        await self._app({**scope, **given}, receive, send)


def site_of(config: Config, client: Client) -> tuple[ASGIApp, str]:
    """Build the dashboard from the settings, and return it with its listen address.

    Raises:
        InvalidArgument: Other machines could reach it without authentication, or a setting is invalid.
    """
    address = config.get("web_address") or DEFAULT_ADDRESS
    host, _ = address_of(address)
    file, header = config.get("web_users"), config.get("web_user_header")
    if not file and not header and not is_loopback(host):
        raise InvalidArgument(
            f"{address} can be reached from other machines, but has no authentication: name the "
            "users who may sign in (--users FILE), or the header in which a proxy names them "
            "(--user-header)"
        )
    users = Users(Path(file)) if file else None
    role, passwords = str(config.get("web_role") or "read"), None
    if header:
        login = _by_proxy(header, users, role)
    elif users is not None:
        passwords = Passwords(users, [key.strip() for key in config.cluster_key.split(",")])
        login = passwords.who
    else:
        login = _as_this_user(role)
    names = ["localhost", socket.gethostname(), host, *_words(config, "web_hosts")]
    seeing = role_of(str(config.get("web_arguments") or "read"))
    installation = installation_of(config.get("web_name"), config.get("web_colour"))
    application = Site(
        client, login, passwords, seeing=seeing, masks=config.get("web_masks") or (), installation=installation
    ).application(names)
    proxies = Proxies(_words(config, "web_proxies") or (LOOPBACK if header else ()))
    return Authenticator(application, proxies, path_of(config.get("web_path") or ""), PAGES), address


def beside_node(config: Config) -> Callable[[Node], AbstractContextManager[None]]:
    """Return a context manager factory that serves the dashboard in a node's process. Raises as `site_of`."""
    client = Client(config.store, config.cluster, cluster_key=config.cluster_key)
    app, address = site_of(config, client)

    @contextmanager
    def serving(node: Node) -> Generator[None]:
        try:
            server = WebServer(app, address)
        except Unavailable as error:  # another local node may have the port: this one still runs jobs
            node.log.emit("node", "node.web_failed", error=error.message)
            yield
            return
        server.start()
        node.log.emit("node", "node.web", url=server.url)
        try:
            yield
        finally:
            server.stop()
            client.close()

    return serving


def _as_this_user(role: str) -> Login:
    """Return a login that treats every loopback client as the user who started this process."""
    who = this_user(), role
    return lambda _: who


def _words(config: Config, name: str) -> list[str]:
    """Return a list setting's items, also splitting at commas."""
    return [word for text in config.get(name) or () for word in text.replace(",", " ").split()]


def _by_proxy(header: str, users: Users | None, role: str) -> Login:
    """Return a login that takes the user's name from a trusted proxy's header."""

    def login(request: Request) -> Who:
        origin = RequestOrigin.of(request.scope)
        if not origin.believed:
            raise RefusedError(
                f"a proxy authenticates users, and this request comes from {origin.peer}, which is not "
                "a trusted proxy (--proxy)"
            )
        names = {_decode_header(value) for value in request.headers.getlist(header)} - {""}
        if len(names) != 1:
            raise RefusedError(
                f"the proxy sends no name in the header {header}"
                if not names
                else f"the header {header} came with several names: the proxy must replace what browsers send"
            )
        name = names.pop()
        if users is None:
            return name, role
        account = users.find(name)
        if account is None:
            raise RefusedError(f"{printable(name[:BY_MAX])!r} is not in the file of users")
        return name, account.person.role.name.lower()

    return login


def _decode_header(value: str) -> str:
    """Decode a header value. Most proxies send UTF-8, which arrives decoded as Latin-1."""
    try:
        return value.encode("latin-1").decode().strip()
    except UnicodeDecodeError:
        return value.strip()
