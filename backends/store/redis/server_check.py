"""Whether a Redis server keeps jobs: read when a store is opened, and again while it is used."""

from __future__ import annotations

import logging
import re
import time
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from redis.exceptions import NoPermissionError

from callboard.core.errors import StoreError, StoreUnavailable

from .client import REPLICA, Refused, info_of, pack

if TYPE_CHECKING:
    from collections.abc import Mapping

    from .client import RedisClient

CHECK_S = 10.0
"""The age of a check from which the next push repeats it."""
_VERSION_MIN: Final = (6, 2)
_CURRENT_REPLICA: Final = re.compile(r"\bstate=online\b.*\blag=[01]\b")
"""INFO's line for a replica that follows. It reports once a second, and `lag` is the seconds since then."""
_MEND_LOG: Final = "run `redis-cli CONFIG SET appendonly yes`, and put `appendonly yes` into its configuration"
_ACCEPT: Final = "to accept the loss, add ?durable=no to the address"
_LOG: Final = logging.getLogger(__name__)
_warned: Final[set[str]] = set()


class ServerState(NamedTuple):
    """What decides whether a server keeps jobs.

    Attributes:
        eviction: The policy by which it may delete any key, or "".
        has_log: `appendonly` is on. None if the server does not say.
        replays_scripts: It would read scripts' writes back from that log.
        is_replicated: It has a replica. None if the server does not say.
        was_replicated: It had or was a replica within `repl-backlog-ttl`, by default an hour, as after a failover.
        current_replicas: The number of replicas that follow without delay.
    """

    eviction: str
    has_log: bool | None
    replays_scripts: bool
    is_replicated: bool | None
    was_replicated: bool
    current_replicas: int

    @classmethod
    def of(cls, info: Mapping[str, str], *, replays_scripts: bool) -> ServerState:
        """Read the fields of INFO."""
        policy = info.get("maxmemory_policy", "")
        # volatile-* evicts only keys with a TTL, and ours have none.
        evicts = policy.startswith("allkeys") and info.get("maxmemory", "0") != "0"
        replicas = [line for name, line in info.items() if re.fullmatch(r"slave\d+", name)]
        return cls(
            eviction=policy if evicts else "",
            has_log=info["aof_enabled"] == "1" if "aof_enabled" in info else None,
            replays_scripts=replays_scripts,
            is_replicated=info["connected_slaves"] != "0" if "connected_slaves" in info else None,
            was_replicated=info.get("repl_backlog_active") == "1",
            current_replicas=sum(bool(_CURRENT_REPLICA.search(line)) for line in replicas),
        )

    @property
    def has_no_copy(self) -> bool:
        """True if the jobs are known to be in this server's memory alone."""
        return self.has_log is False and self.is_replicated is False

    def loss(self, *, durable: bool) -> str:
        """Return how the server would lose jobs, with the remedy, or "". Without `durable`, a restart may lose them."""
        if self.eviction:
            return (
                f"its maxmemory-policy is {self.eviction}: it would throw jobs away when its memory is full; "
                "run `redis-cli CONFIG SET maxmemory-policy noeviction`, and put that into its configuration"
            )
        if durable and self.has_no_copy and not self.was_replicated:
            return f"it has neither appendonly nor a replica, so a restart would lose jobs: {_MEND_LOG}; {_ACCEPT}"
        if durable and self.has_log and not self.replays_scripts:
            return (
                "its default user has not all rights, and so a restart would drop what scripts wrote, which is "
                "every job: give it `~* &* +@all` (it may stay `off`)"
            )
        return ""

    def exposure(self, *, durable: bool) -> str:
        """Return a warning if the server has lost the replicas that were its only copy, or else ""."""
        if not (durable and self.has_no_copy and self.was_replicated):
            return ""
        return (
            "the server has lost its last replica, and appendonly is off: a restart would lose jobs, and after "
            f"repl-backlog-ttl (an hour by default) pushes are refused; attach a replica, or {_MEND_LOG}"
        )


class ServerCheck:
    """A server's state by the last check. Thread-safe: at worst, two threads check at once.

    Attributes:
        connections_max: The server's `maxclients`, or 0 if it does not say.
    """

    def __init__(self, client: RedisClient) -> None:
        """Check the server for the first time.

        Raises:
            StoreUnavailable: The server can't be reached, or is a replica.
            StoreError: It is too old.
        """
        self._client = client
        self._shows_rights = True
        info = info_of(client)
        version = info.get("redis_version", "0.0")
        if tuple(int(part) for part in version.split(".")[:2] if part.isdecimal()) < _VERSION_MIN:
            raise self._error(f"Redis {version} is too old; callboard needs 6.2 or later")
        if info.get("role", "master") != "master":
            raise client.error(REPLICA, OSError("role"))
        self.connections_max = int(info.get("maxclients", "0"))
        self.update(info)
        setting = _call_if_allowed(client, b"CONFIG", b"GET", b"appendfsync") if self.state.has_log else None
        self._fsync = bytes(setting[1]).decode() if setting else "unknown"

    def update(self, info: Mapping[str, str]) -> None:
        """Take a new reply to INFO as the last check. Raises StoreUnavailable."""
        self.state = ServerState.of(info, replays_scripts=info.get("aof_enabled") != "1" or self._replays_scripts())
        self.loss = self.state.loss(durable=self._client.address.durable)
        self._due_s = time.monotonic() + CHECK_S

    def recent(self) -> ServerState:
        """Return the state, checking again if that is due. Raises StoreUnavailable."""
        if time.monotonic() >= self._due_s:
            self.update(info_of(self._client))
        return self.state

    def require_safe(self) -> None:
        """Raise StoreError if the server would lose jobs. Each refusal checks anew, so a mend acts at once."""
        if self.loss or time.monotonic() >= self._due_s:
            self.update(info_of(self._client))
        if loss := self.loss:
            raise self._error(loss)

    def require_no_eviction(self) -> None:
        """Raise StoreError if the server may delete any key."""
        if loss := self.state.loss(durable=False):
            raise self._error(loss)

    def durability(self) -> str:
        """Return a sentence on what the server's data survives."""
        state = self.state
        if state.has_no_copy:
            return "no: appendonly is off, so that jobs pushed since the last snapshot are lost when the server stops"
        if state.has_log is False and state.is_replicated:
            return "only if a replica takes over: appendonly is off, and a primary that restarts empties its replicas"
        if not state.has_log:
            return "unknown: the server hides its settings; see that it has appendonly or a replica"
        if self._fsync == "always":
            return "yes: appendonly is on with appendfsync always, an acknowledged push is on the server's disk"
        return (
            f"against the server's death, not against its machine's: appendfsync is {self._fsync}, a power "
            "loss takes the last second or more"
        )

    def warn_of_power_loss(self) -> None:
        """Warn, once per server, unless each write is known to be synced or the address accepts the loss."""
        state, address = self.state, self._client.address
        if not address.durable or state.has_log is False or self._fsync == "always" or address.shown in _warned:
            return
        _warned.add(address.shown)
        _LOG.warning(
            "job store %s: appendfsync is %s: a crash of its machine loses the jobs of the last second or more; set "
            "`appendfsync always`",
            address.shown,
            self._fsync,
        )

    def _error(self, what: str) -> StoreError:
        return StoreError(f"job store {self._client.address.shown}: {what}")

    def _replays_scripts(self) -> bool:
        """Return True if the server replays scripts' writes from its append-only file.

        It replays as the default user, whose permissions it checks for transactions (redis issue 14541). If our user
        may not read those, assume that it does, and do not fill the server's ACL log by asking again.
        """
        found = _call_if_allowed(self._client, b"ACL", b"GETUSER", b"default") if self._shows_rights else None
        if found is None:
            self._shows_rights = False
            return True
        rights = dict(zip(found[::2], found[1::2], strict=False))
        commands, keys = rights.get(b"commands", b"+@all"), rights.get(b"keys", b"~*")
        has_all_keys = keys in {b"~*", b"allkeys"} if isinstance(keys, bytes) else b"*" in keys
        return b"+@all" in commands.split() and has_all_keys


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
