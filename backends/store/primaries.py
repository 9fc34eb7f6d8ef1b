"""The server of an address that last was the primary. All pools of a process try that first."""

from __future__ import annotations

from functools import lru_cache
from typing import Final, cast

KNOWN_MAX: Final = 64


class ServerOrder[S]:
    """The servers of an address, the likeliest first. So one that is dead costs its timeout only once."""

    def __init__(self, servers: tuple[S, ...]) -> None:
        self.servers = servers

    def prefer(self, server: S) -> None:
        """Try this server first from now on."""
        self.servers = (server, *(known for known in self.servers if known != server))[:KNOWN_MAX]


def order_of[S](servers: tuple[S, ...]) -> ServerOrder[S]:
    """Return this process's order of these servers."""
    return cast("ServerOrder[S]", _shared(servers)) if len(servers) > 1 else ServerOrder(servers)


@lru_cache(maxsize=256)
def _shared(servers: tuple[object, ...]) -> ServerOrder[object]:
    return ServerOrder(servers)
