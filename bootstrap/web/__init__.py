"""The operators' pages as an ASGI application: `callboard web` serves it, and other applications mount it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.backends.extras import importing_extra

if TYPE_CHECKING:
    from callboard.web.application import app as app

__all__ = ["app"]


def __getattr__(name: str) -> Any:
    """Load the application when it is first asked for: `callboard top` reads the same, and needs no web server."""
    if name != "app":
        raise AttributeError(f"module 'callboard.web' has no attribute {name!r}")
    with importing_extra("the operators' pages need", "web"):
        from callboard.web.application import app  # noqa: PLC0415 - see above
    globals()[name] = app
    return app
