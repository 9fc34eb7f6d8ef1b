"""Cluster objects made from a service's settings instead of an address."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from callboard.core.checks import whole
from callboard.core.errors import InvalidArgument
from callboard.distributed.cluster import Cluster

if TYPE_CHECKING:
    from collections.abc import Sequence

REDIS_DB_MAX: Final = 1 << 20
_NOT_IN_PLACES: Final = frozenset("/?#@%\\ ,")


@dataclass(frozen=True, slots=True)
class RedisClusterConfig:
    """Settings of a `RedisCluster`. For TLS (`rediss://...`) or a Unix socket, use `cluster_from_url`.

    Attributes:
        addr: The server's `HOST:PORT`. Defaults to "localhost:6379".
        password: The password, if any. Never shown.
        db: The database's number. Defaults to 0.
        node_id: This program's name. Defaults to the host and process id.
        user: The user name. Defaults to the server's default user.
    """

    addr: str = "localhost:6379"
    password: str = field(default="", repr=False)
    db: int = 0
    node_id: str = ""
    user: str = ""


@dataclass(frozen=True, slots=True)
class EtcdClusterConfig:
    """Settings of an `EtcdCluster`. For TLS, use `cluster_from_url("etcds://...")`.

    Attributes:
        endpoints: Each server's `HOST:PORT`. Defaults to "localhost:2379".
        node_id: This program's name. Defaults to the host and process id.
        user: The user name, if any.
        password: The password, if any. Never shown.
    """

    endpoints: Sequence[str] = ("localhost:2379",)
    node_id: str = ""
    user: str = ""
    password: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True)
class ConsulClusterConfig:
    """Settings of a `ConsulCluster`. For TLS, use `cluster_from_url("consuls://...")`.

    Attributes:
        address: The agent's `HOST:PORT`. Defaults to "localhost:8500".
        node_id: This program's name. Defaults to the host and process id.
        token: The ACL token, if the agent needs one. Never shown.
    """

    address: str = "localhost:8500"
    node_id: str = ""
    token: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True)
class ZooKeeperClusterConfig:
    """Settings of a `ZooKeeperCluster`. For TLS, use `cluster_from_url("zookeepers://...")`.

    Attributes:
        servers: Each server's `HOST:PORT`. Defaults to "localhost:2181".
        node_id: This program's name. Defaults to the host and process id.
        user: The user name, if any.
        password: The password, if any. Never shown.
    """

    servers: Sequence[str] = ("localhost:2181",)
    node_id: str = ""
    user: str = ""
    password: str = field(default="", repr=False)


class RedisCluster(Cluster):
    """A `Cluster` on Redis, made from a `RedisClusterConfig`.

    Args:
        config: The service's address and credentials, and this member's node id.

    Raises:
        UsageError: A setting is invalid.
    """

    def __init__(self, config: RedisClusterConfig) -> None:
        """Validate the settings without connecting. Raises UsageError."""
        db = whole(config.db, "db", 0, REDIS_DB_MAX)
        login = _login(config.user, config.password)
        super().__init__(f"redis://{login}{_places([config.addr], 'addr')}/{db}", config.node_id)


class EtcdCluster(Cluster):
    """A `Cluster` on etcd, made from an `EtcdClusterConfig`.

    Args:
        config: The service's address and credentials, and this member's node id.

    Raises:
        UsageError: A setting is invalid.
    """

    def __init__(self, config: EtcdClusterConfig) -> None:
        """Validate the settings without connecting. Raises UsageError."""
        login = _login(config.user, config.password)
        super().__init__(f"etcd://{login}{_places(config.endpoints, 'endpoints')}", config.node_id)


class ConsulCluster(Cluster):
    """A `Cluster` on Consul, made from a `ConsulClusterConfig`.

    Args:
        config: The service's address and credentials, and this member's node id.

    Raises:
        UsageError: A setting is invalid.
    """

    def __init__(self, config: ConsulClusterConfig) -> None:
        """Validate the settings without connecting. Raises UsageError."""
        token = f"{quote(config.token, safe='')}@" if config.token else ""
        super().__init__(f"consul://{token}{_places([config.address], 'address')}", config.node_id)


class ZooKeeperCluster(Cluster):
    """A `Cluster` on ZooKeeper, made from a `ZooKeeperClusterConfig`.

    Args:
        config: The service's address and credentials, and this member's node id.

    Raises:
        UsageError: A setting is invalid.
    """

    def __init__(self, config: ZooKeeperClusterConfig) -> None:
        """Validate the settings without connecting. Raises UsageError."""
        login = _login(config.user, config.password)
        super().__init__(f"zookeeper://{login}{_places(config.servers, 'servers')}", config.node_id)


def _login(user: str, password: str) -> str:
    """Return the URL's `user:password@` part, quoted because a password may hold any character."""
    if not (user or password):
        return ""
    return f"{quote(user, safe='')}:{quote(password, safe='')}@"


def _places(places: Sequence[str], what: str) -> str:
    """Validate each server's HOST:PORT, and join them with commas."""
    if isinstance(places, str) or not places:
        raise InvalidArgument(f"{what} must be a list of HOST:PORT, not {places!r}")
    for place in places:
        host, _, port = place.rpartition(":")
        plain = place.isprintable() and not _NOT_IN_PLACES.intersection(place)
        if not (host and plain and port.isascii() and port.isdecimal() and 0 < int(port) < 1 << 16):
            raise InvalidArgument(f"{what} must be HOST:PORT, such as localhost:6379, not {place[:255]!r}")
    return ",".join(places)
