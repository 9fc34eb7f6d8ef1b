"""Redis as it is set up to survive a server: a primary with a replica and a Sentinel, and a Redis Cluster."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Self

from kit import eventually

from servers.packages import find
from servers.process import HOST, Server
from servers.redisserver import RECIPE, RedisOptions, RedisServer

if TYPE_CHECKING:
    from collections.abc import Callable

_WATCH = """\
bind {host}
port {port}
dir {folder}
sentinel monitor jobs {host} {primary} 1
sentinel auth-user jobs {user}
sentinel auth-pass jobs {password}
sentinel down-after-milliseconds jobs 500
sentinel failover-timeout jobs 2000
"""
_SLOTS = 16_384
_READY_S = 30.0


class Sentinel(Server):
    """One Sentinel, which needs nobody else's consent, without a password of its own."""

    name = "sentinel"

    def __init__(self, primary: RedisServer) -> None:
        self._primary = primary
        super().__init__(find(RECIPE))

    def command(self) -> list[str]:
        """It writes into its own configuration."""
        text = _WATCH.format(
            host=HOST,
            port=self.port,
            folder=self.folder,
            primary=self._primary.port,
            user=self._primary.user,
            password=self._primary.password,
        )
        return [self.programs["redis-server"], str(self.write("sentinel.conf", text)), "--sentinel"]

    def answers(self) -> bool:
        """Return whether it knows the primary and its replica."""
        import redis  # noqa: PLC0415 - only who uses this server needs its driver

        with redis.Redis(host=HOST, port=self.port, socket_timeout=1.0, protocol=2) as client:
            return int(client.sentinel_master("jobs")["num-slaves"]) > 0


class _Group:
    """Several servers with one password, ended together."""

    def __init__(self, *, appendonly: bool = True) -> None:
        self._appendonly = appendonly
        self._ending = ExitStack()
        self.servers: list[RedisServer] = []

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self._ending.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._ending.close()

    def start(self) -> None:
        """Start all of them."""
        raise NotImplementedError

    def add(self, settings: str) -> RedisServer:
        """Start one more server."""
        server = RedisServer(RedisOptions(appendonly=self._appendonly, settings=settings))
        if self.servers:
            server.password = self.servers[0].password
        self.servers.append(self._ending.enter_context(server))
        return server

    def ask(self, server: RedisServer, *command: object) -> Any:
        """Run a command there."""
        import redis  # noqa: PLC0415 - as above

        with redis.Redis.from_url(server.url, protocol=2) as client:
            return client.execute_command(*command)


class Replicated(_Group):
    """A primary with a replica."""

    def start(self) -> None:
        """Start both."""
        primary = self.add("repl-diskless-sync-delay 0\n")
        login = f"masteruser {primary.user}\nmasterauth {primary.password}\n"
        self.add(f"replicaof {HOST} {primary.port}\n{login}")


class Watched(Replicated):
    """A primary with a replica, and a Sentinel that makes that one the primary when the other is down for 0.5 s."""

    def start(self) -> None:
        """Start all of them."""
        super().start()
        self.sentinel = self._ending.enter_context(Sentinel(self.servers[0]))

    @property
    def url(self) -> str:
        """By way of the Sentinel."""
        one = self.servers[0]
        return f"redis+sentinel://{one.user}:{one.password}@{HOST}:{self.sentinel.port}/jobs/0"

    @property
    def direct_url(self) -> str:
        """Both servers, the Sentinel unasked."""
        one, other = self.servers
        return f"redis://{one.user}:{one.password}@{HOST}:{other.port},{HOST}:{one.port}/0"


class Clustered(_Group):
    """A Redis Cluster of two primaries, the first with all slots."""

    def start(self) -> None:
        """Start them, and have them meet."""
        for _ in range(2):
            self.add("cluster-enabled yes\ncluster-node-timeout 2000\n")
        first, second = self.servers
        self.ask(first, "CLUSTER", "ADDSLOTSRANGE", 0, _SLOTS - 1)
        self.ask(first, "CLUSTER", "MEET", HOST, second.port)
        self._until(lambda: all(self._is_whole(server) for server in self.servers), "they know each other")

    def _is_whole(self, server: RedisServer) -> bool:
        return self.ask(server, "CLUSTER", "INFO").count(b"cluster_state:ok") == 1

    @staticmethod
    def _until(predicate: Callable[[], bool], what: str) -> None:
        eventually(predicate, _READY_S, what)

    @property
    def url(self) -> str:
        """Any server; the second has no slot."""
        one, other = self.servers
        return f"redis://{one.user}:{one.password}@{HOST}:{other.port},{HOST}:{one.port}/0"

    def move(self, tag: str, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Move the keys of a tag to the second server, one by one as Redis does; `meanwhile` comes when half are."""
        source, target = self.servers
        slot = self.ask(source, "CLUSTER", "KEYSLOT", tag)
        here, there = (self.ask(server, "CLUSTER", "MYID") for server in self.servers)
        self.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", here)
        self.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", there)
        keys = self.ask(source, "CLUSTER", "GETKEYSINSLOT", slot, 10_000)
        for number, key in enumerate(keys):
            if number == len(keys) // 2:
                meanwhile()
            self.ask(source, "MIGRATE", HOST, target.port, key, 0, 5_000, "AUTH2", source.user, source.password)
        for server in (target, source):
            self.ask(server, "CLUSTER", "SETSLOT", slot, "NODE", there)
