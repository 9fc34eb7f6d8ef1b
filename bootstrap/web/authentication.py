"""Trusted-proxy handling for the dashboard when callboard serves it itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers

from callboard.web.request_origin import ARRIVAL, RequestOrigin, hosts_of, inside, prefix_of, scheme_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from starlette.types import ASGIApp, Receive, Scope, Send

    from callboard.web.proxies import Proxies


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
        believed = self._proxies.has_address(peer) or (
            self._proxies.by_name and await run_in_threadpool(self._proxies.has_name, peer))
        headers = Headers(scope=scope) if believed else Headers()
        below = self._path or prefix_of(headers)
        path, up = inside(scope["path"], below, self._pages)
        given: dict[str, Any] = {
            "path": path, "root_path": "", "scheme": scheme_of(headers) or scope["scheme"],
            ARRIVAL: RequestOrigin(below or up, peer, believed, hosts_of(headers)),
        }
        await self._app({**scope, **given}, receive, send)
