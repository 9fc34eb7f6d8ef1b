"""The threads that a start hook may leave in every worker process, as they repeat none of the app's work."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import threading

_NAME_PREFIXES: Final = ("callboard", "asyncio", "waitpid-")
"""Our threads, and asyncio's: its executor, and its watchers of subprocesses."""
_PACKAGES: Final = frozenset({"logging", "opentelemetry", "psycopg_pool", "pymongo", "sentry_sdk", "tqdm"})
"""Their threads only serve their own process: they keep its connections, or send its logs and traces."""


def is_helper_thread(thread: threading.Thread) -> bool:
    """Return True for a known thread of a client library, and for a server whose port no second process can take."""
    if thread.name.startswith(_NAME_PREFIXES):
        return True
    target = getattr(thread, "_target", None) or type(thread)
    package = str(getattr(target, "__module__", "")).partition(".")[0]
    if package == "socketserver":
        server = getattr(target, "__self__", None)
        has_port = isinstance(getattr(server, "server_address", None), tuple)
        return has_port and not getattr(server, "allow_reuse_port", False)
    return package in _PACKAGES
