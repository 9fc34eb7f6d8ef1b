"""How a request came to the board: by which proxy, to which name, and below which path. Decisions, without a server."""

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
"""Where a request's scope has it."""
_PATH: Final = re.compile(r"(/(?!\.{1,2}(/|$))[A-Za-z0-9._~%@:+-]+)+")
"""What can stand in a link and in a cookie. `//elsewhere.example` would lead to another host."""
_PATH_MAX: Final = 500


class RequestOrigin(NamedTuple):
    """What is known of a request beside what it says itself.

    Attributes:
        root: what stands before a page's name in a link: the path below which the browser finds the board, or a way
            from where it is, such as `.`.
        peer: who sent it, where callboard itself serves the board.
        believed: that is a proxy that was named.
        hosts: by which the browser called the board, as that proxy says.
    """

    root: str
    peer: str = ""
    believed: bool = False
    hosts: tuple[str, ...] = ()

    @classmethod
    def of(cls, scope: Mapping[str, Any]) -> RequestOrigin:
        """Of a request; where another application has mounted the board, by what that one says."""
        found: RequestOrigin | None = scope.get(ARRIVAL)
        return cls(mounted_at(scope)) if found is None else found


def mounted_at(scope: Mapping[str, Any]) -> str:
    """The path below which another application has mounted the board.

    Some say it (`root_path`), as ASGI wants it. Litestar only takes it away, and leaves the whole path in `raw_path`.
    """
    told = str(scope.get("root_path", "")).rstrip("/")
    if told:
        return told
    whole = _parts(scope.get("raw_path", b"").decode("latin-1").partition("?")[0])
    above = len(whole) - len(_parts(scope.get("path", "")))
    path = "".join(f"/{part}" for part in whole[:max(0, above)])
    return path if _is_path(path) else ""


def without_slash(path: str, root: str) -> str:
    """A page's path without a slash at its end, which people and Litestar put there; the first page's has one."""
    bare = path.rstrip("/")
    return bare if bare.removeprefix(root) else path


def _parts(path: str) -> list[str]:
    return [part for part in path.split("/") if part]


def path_of(text: str) -> str:
    """The path below which browsers find the board, as people write it: board, /board/, https://example.org/board.

    Raises:
        InvalidArgument: Raised when it is none.
    """
    path = (urlsplit(text).path if "://" in text else text).strip("/ ")
    path = re.sub(r"[^\x00-\x7f]+", lambda letters: quote(letters[0]), path)
    if path and not _is_path(f"/{path}"):
        raise InvalidArgument(f"the path below which browsers find the board is one such as /board, not {text[:100]!r}")
    return f"/{path}" if path else ""


def _is_path(text: str) -> bool:
    return len(text) <= _PATH_MAX and _PATH.fullmatch(text) is not None


def inside(path: str, below: str, pages: Collection[str]) -> tuple[str, str]:
    """The path within the board, whether or not a proxy took away what is before it, and the way from there up to it.

    Args:
        path: that was asked for.
        below: the path below which the board is, if that is known.
        pages: their names. Below /jobs, what is asked for as /jobs is rather the page.
    """
    path, below = re.sub("//+", "/", path), unquote(below)
    if below and (path.startswith(f"{below}/") or (path == below and path[1:] not in pages)):
        path = path[len(below):] or "/"
    ups = path.count("/") - 1
    return path.rstrip("/") or "/", "/".join([".."] * ups) or "."


def prefix_of(headers: Headers) -> str:
    """The path that a proxy took away, if it says so; several took a part each. Empty for what is no path."""
    path = "".join(part.rstrip("/") for part in _said(headers, "x-forwarded-prefix"))
    return path if _is_path(path) else ""


def scheme_of(headers: Headers) -> str:
    """By which the browser came to the first proxy."""
    said = _said(headers, "x-forwarded-proto")
    return said[0].lower() if said and said[0].lower() in {"http", "https"} else ""


def hosts_of(headers: Headers) -> tuple[str, ...]:
    """By which the browser called the board, each with its port, if it has one of its own."""
    name = headers.get("host", "").strip().lower()
    ports = [port for port in _said(headers, "x-forwarded-port") if port.isdecimal()]
    return (*(host.lower() for host in _said(headers, "x-forwarded-host")), *(f"{name}:{port}" for port in ports))


def _said(headers: Headers, name: str) -> list[str]:
    """What each proxy on the way said."""
    return [part.strip() for value in headers.getlist(name) for part in value.split(",") if part.strip()]
