"""The job store on a Redis server."""

from __future__ import annotations

from importlib.util import find_spec

import callboard.backends.thread_pools  # noqa: F401 - redis-py imports what it loads  # pyright: ignore[reportUnusedImport]
from callboard.backends.extras import not_installed

if find_spec("redis") is None:
    raise not_installed("a Redis address needs", "redis", "redis")

from .options import RedisStoreOptions
from .store import RedisStore, open_redis

__all__ = ["RedisStore", "RedisStoreOptions", "open_redis"]
