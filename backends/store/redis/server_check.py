"""Checks of a Redis server's configuration before it is used for jobs."""

from __future__ import annotations

import logging
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final

from redis.exceptions import NoPermissionError

from callboard.core.errors import StoreError, StoreUnavailable

from .client import REPLICA, Refused, info_of, pack

if TYPE_CHECKING:
    from .client import RedisClient

_VERSION_MIN: Final = (6, 2)
_LOG: Final = logging.getLogger(__name__)
_warned: Final[set[str]] = set()


def inspect(client: RedisClient) -> str:
    """Reject a server that is configured to lose jobs, and return a sentence on its durability.

    Raises:
        StoreUnavailable: The server can't be reached, or is a replica.
        StoreError: It may evict jobs or drop them at a restart, or it is too old.
    """
    shown = client.address.shown
    info = info_of(client, (b"server", b"memory", b"persistence", b"replication"))
    version = info.get("redis_version", "0.0")
    numbers = tuple(int(part) for part in version.split(".")[:2] if part.isdecimal())
    if numbers < _VERSION_MIN:
        raise StoreError(f"job store {shown}: Redis {version} is too old; callboard needs 6.2 or later")
    policy, limit = info.get("maxmemory_policy", "noeviction"), info.get("maxmemory", "0")
    if policy.startswith("allkeys") and limit != "0":  # volatile-* evicts only keys with a TTL, and ours have none
        raise StoreError(
            f"job store {shown}: its maxmemory-policy is {policy}: it would throw jobs away when its "
            "memory is full; set it to noeviction"
        )
    if info.get("role", "master") != "master":
        raise client.error(REPLICA, OSError("role"))
    if info.get("aof_enabled", "0") != "1":
        _warn(
            shown,
            "appendonly is off: jobs pushed since its last snapshot are lost when it stops; set "
            "`appendonly yes` and `appendfsync always`",
        )
        return "no: appendonly is off, so that jobs pushed since the last snapshot are lost when the server stops"
    if not _replays_scripts(client):
        raise StoreError(
            f"job store {shown}: its default user has not all rights, and so a restart would drop what "
            "scripts wrote, which is every job: give it `~* &* +@all` (it may stay `off`)"
        )
    setting = _call_if_allowed(client, b"CONFIG", b"GET", b"appendfsync")
    fsync = bytes(setting[1]).decode() if setting else ""
    if fsync == "always":
        return "yes: appendonly is on with appendfsync always, an acknowledged push is on the server's disk"
    _warn(
        shown,
        f"appendfsync is {fsync or 'unknown'}: a crash of its machine loses the jobs of the last second or "
        "more; set `appendfsync always`",
    )
    return (
        f"against the server's death, not against its machine's: appendfsync is {fsync or 'unknown'}, a power "
        "loss takes the last second or more"
    )


def other_users(client: RedisClient) -> list[str]:
    """Return the other enabled users whose key patterns cover the store. Raises StoreError."""
    if (lines := _call_if_allowed(client, b"ACL", b"LIST")) is None:
        raise StoreError(f"job store {client.address.shown}: this user may not run ACL LIST")
    own = client.address.arguments.get("username") or "default"
    key = client.address.store_key.decode()
    found: list[str] = []
    for line in lines:
        _, name, *rules = bytes(line).decode("utf-8", "replace").split()
        patterns = [rule.partition("~")[2].removesuffix(")") for rule in rules]
        if name != own and "on" in rules and any(fnmatchcase(key, pattern) for pattern in patterns):
            found.append(name)
    return sorted(found)


def _warn(shown: str, what: str) -> None:
    """Warn once per server, although a node opens it both as store and as cluster backend."""
    if (text := f"job store {shown}: {what}") not in _warned:
        _warned.add(text)
        _LOG.warning("%s", text)


def _replays_scripts(client: RedisClient) -> bool:
    """Return True if the server replays scripts' writes from its append-only file.

    It replays as the default user, whose permissions it checks for transactions (redis issue 14541). If our user may
    not read those, assume that it does.
    """
    if (found := _call_if_allowed(client, b"ACL", b"GETUSER", b"default")) is None:
        return True
    rights = dict(zip(found[::2], found[1::2], strict=False))
    commands, keys = rights.get(b"commands", b"+@all"), rights.get(b"keys", b"~*")
    return b"+@all" in commands.split() and (keys in {b"~*", b"allkeys"} if isinstance(keys, bytes) else b"*" in keys)


def _call_if_allowed(client: RedisClient, *command: bytes) -> Any:
    """Return a command's reply, or None if the server lacks the command or this user may not run it."""
    try:
        return client.call(pack(*command))
    except Refused:
        return None
    except StoreUnavailable as error:
        if isinstance(error.cause, NoPermissionError):
            return None
        raise
