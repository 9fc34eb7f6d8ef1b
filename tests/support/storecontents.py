"""A store's contents and replies in a form that can be compared."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    import redis
    from storekit import Rig

    from callboard.core.records import JobRecord


def everything(rig: Rig, admin: redis.Redis) -> dict[bytes, object]:
    """Return the contents of the store's keys, except its name and id."""
    store = rig.store
    prefix = store._key.removesuffix(b"store")
    read: dict[bytes, Callable[[bytes], Any]] = {
        b"hash": admin.hgetall,
        b"set": admin.smembers,
        b"string": admin.get,
        b"zset": lambda key: admin.zrange(key, 0, -1, withscores=True),
        b"list": lambda key: admin.lrange(key, 0, -1),
    }
    found = {key.removeprefix(prefix): read[admin.type(key)](key) for key in admin.scan_iter(prefix + b"*", 1_000)}
    assert found[b"store"].pop(b"id") == store._store_id
    return found


def comparable(seen: JobRecord | None) -> object:
    """Without the numbers that each store makes in its own way."""
    return seen and seen._replace(
        ref=0,
        token=seen.token is not None,
        position=0 if seen.due_ms == 0 else seen.position,
        history=[run._replace(token=None) for run in seen.history],
    )
