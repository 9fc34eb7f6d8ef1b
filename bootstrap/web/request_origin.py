"""Pure functions that determine a request's proxy, public host and base path."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, unquote, urlsplit

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from typing import Any

    from starlette.datastructures import Headers

ARRIVAL: Final = "callboard.arrival"
"""The key of the `RequestOrigin` in an ASGI scope."""
_PATH: Final = re.compile(r"(/(?!\.{1,2}(/|$))[A-Za-z0-9._~%@:+-]+)+")
"""Paths that are safe in a link and a cookie. `//elsewhere.example` would lead to another host."""
_PATH_MAX: Final = 500


class RequestOrigin(NamedTuple):
    """The route by which a request arrived.

    Attributes:
        root: The prefix for links: the dashboard's base path, or a relative path such as `.`.
        peer: The sender's address, if callboard serves the dashboard itself.
        believed: True if the peer is a trusted proxy.
        hosts: The hosts that the browser used, according to that proxy.
    """

    root: str
    peer: str = ""
    believed: bool = False
    hosts: tuple[str, ...] = ()

    @classmethod
    def of(cls, scope: Mapping[str, Any]) -> RequestOrigin:
        """Return a request's origin. For a mounted dashboard, derive it from the mount point."""
        found: RequestOrigin | None = scope.get(ARRIVAL)
        return cls(mounted_at(scope)) if found is None else found


def mounted_at(scope: Mapping[str, Any]) -> str:
    """Return the path at which another application has mounted the dashboard.

    ASGI specifies `root_path` for this. Litestar only strips the prefix, and leaves the full path in `raw_path`.
    """
    root_path = str(scope.get("root_path", "")).rstrip("/")
    if root_path:
        return root_path
    whole = _parts(scope.get("raw_path", b"").decode("latin-1").partition("?")[0])
    above = len(whole) - len(_parts(scope.get("path", "")))
    path = "".join(f"/{part}" for part in whole[: max(0, above)])
    return path if _is_path(path) else ""


def without_slash(path: str, root: str) -> str:
    """Strip a trailing slash, which users and Litestar add, except from the home page's path."""
    bare = path.rstrip("/")
    return bare if bare.removeprefix(root) else path


def _parts(path: str) -> list[str]:
    return [part for part in path.split("/") if part]


def path_of(text: str) -> str:
    """Normalise a configured base path, such as board, /board/ or https://example.org/board.

    Raises:
        InvalidArgument: It is not a valid path.
    """
    path = (urlsplit(text).path if "://" in text else text).strip("/ ")
    path = re.sub(r"[^\x00-\x7f]+", lambda letters: quote(letters[0]), path)
    if path and not _is_path(f"/{path}"):
        raise InvalidArgument(f"the dashboard's base path must be a path such as /board, not {text[:100]!r}")
    return f"/{path}" if path else ""


def _is_path(text: str) -> bool:
    return len(text) <= _PATH_MAX and _PATH.fullmatch(text) is not None


def inside(path: str, below: str, pages: Collection[str]) -> tuple[str, str]:
    """Return the path within the dashboard, and the relative path from there to its root.

    Args:
        path: The requested path. A proxy may or may not have stripped the base path.
        below: The base path, if known.
        pages: The page names. With the base path /jobs, a request for /jobs means the page.
    """
    path, below = re.sub("//+", "/", path), unquote(below)
    if below and (path.startswith(f"{below}/") or (path == below and path[1:] not in pages)):
        path = path[len(below) :] or "/"
    ups = path.count("/") - 1
    return path.rstrip("/") or "/", "/".join([".."] * ups) or "."


def prefix_of(headers: Headers) -> str:
    """Return the prefixes that proxies report having stripped, joined, or "" if that is not a valid path."""
    path = "".join(part.rstrip("/") for part in _header_values(headers, "x-forwarded-prefix"))
    return path if _is_path(path) else ""


def scheme_of(headers: Headers) -> str:
    """Return the scheme that the browser used to reach the first proxy."""
    values = _header_values(headers, "x-forwarded-proto")
    return values[0].lower() if values and values[0].lower() in {"http", "https"} else ""


def hosts_of(headers: Headers) -> tuple[str, ...]:
    """Return the forwarded hosts that the browser used, with any explicit port."""
    name = headers.get("host", "").strip().lower()
    ports = [port for port in _header_values(headers, "x-forwarded-port") if port.isdecimal()]
    return (
        *(host.lower() for host in _header_values(headers, "x-forwarded-host")),
        *(f"{name}:{port}" for port in ports),
    )


def _header_values(headers: Headers, name: str) -> list[str]:
    """Return the values that the proxies put in a header."""
    return [part.strip() for value in headers.getlist(name) for part in value.split(",") if part.strip()]
