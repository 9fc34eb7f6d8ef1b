"""ASGI applications to mount in your own: the dashboard (`app`) and the HTTP API (`api`)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.backends.extras import importing_extra

if TYPE_CHECKING:
    from callboard.api.application import api as api
    from callboard.web.application import app as app

__all__ = ["api", "app"]


def __getattr__(name: str) -> Any:
    """Import an application on first use: `callboard top` uses this package without a web server."""
    if name == "app":
        with importing_extra("the dashboard needs", "web"):
            from callboard.web.application import app  # noqa: PLC0415 - see above
        return app
    if name == "api":
        with importing_extra("the HTTP API needs", "web"):
            from callboard.api.application import api  # noqa: PLC0415 - see above
        return api
    raise AttributeError(f"module 'callboard.web' has no attribute {name!r}")
