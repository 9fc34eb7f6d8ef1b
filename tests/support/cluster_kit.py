"""Helpers for the cluster backends' conformance tests; `rig = cluster_kit.rig` in a test file is its fixture.

To hold another backend to the suite, add a maker to PLACES.
"""

from __future__ import annotations

import threading
import time
from contextlib import ExitStack, closing, nullcontext, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest

from callboard.backends.cluster.memory import MemoryCluster
from callboard.backends.cluster.sql import SqliteCluster
from callboard.core.errors import InvalidArgument
from callboard.core.kv.values import Change, InList, Sweep
from callboard.core.records import NodeInfo, Term

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from contextlib import AbstractContextManager
    from pathlib import Path

    from callboard.core.kv.values import Drop, KvEntry, Put
    from callboard.core.ports import ClusterBackend

LEASES = ("term", "lock", "member")
"""Kinds of entries."""
WAIT_S = 20.0
"""Deadline of whatever a test waits for; far more than it takes."""


def accepted(operation: Callable[[Any], object], values: Iterable[Any]) -> list[Any]:
    """The values that `operation` did not refuse with InvalidArgument: there should be none."""
    found = []
    for value in values:
        with suppress(InvalidArgument):
            operation(value)
            found.append(value)
    return found


@dataclass
class Place:
    """One cluster's data, and how to open it.

    Attributes:
        open: a client; memory gives the same object again.
        ttl_s: the shortest ttl that the backend keeps to; what the tests wait for expires after it.
        wipe: delete leases, locks and members as a careless operator would; None where nobody can.
        shared: two clients of the same data exist, and the data outlive them.
        done: called when every client is closed.
        kept: how many keys or rows the cluster has, without broadcasts, whose bounds have tests of their own.
        forks: a forked child may go on with its parent's client.
    """

    name: str
    open: Callable[[], ClusterBackend]
    ttl_s: float
    wipe: Callable[[], None] | None = None
    shared: bool = True
    done: Callable[[], None] | None = None
    kept: Callable[[], int] | None = None
    forks: bool = True


@dataclass
class ClusterRig:
    """A cluster under test, with two clients: two nodes."""

    place: Place
    wait_s: float = WAIT_S
    opened: list[ClusterBackend] = field(default_factory=list)

    @property
    def ttl_s(self) -> float:
        """A ttl that is over soon."""
        return self.place.ttl_s

    @property
    def a(self) -> ClusterBackend:
        """The first client."""
        return self.opened[0] if self.opened else self.another()

    @property
    def b(self) -> ClusterBackend:
        """The second client."""
        return self.opened[1] if len(self.opened) > 1 else (self.a, self.another())[1]

    def another(self) -> ClusterBackend:
        """One more client."""
        backend = self.place.open()
        self.opened.append(backend)
        return backend

    def reopen(self) -> None:
        """Close every client, and forget them; where the data would go with them, they stay."""
        if self.place.shared:
            self.close()
            self.opened.clear()

    def close(self) -> None:
        """Close every client."""
        for backend in self.opened:
            backend.close()

    def win(self, backend: ClusterBackend, owner: str, ttl_s: float | None = None) -> Term:
        """Campaign as soon as the watch says so, until it is won; fails at the deadline."""
        term = self.watch_until(backend, lambda: backend.campaign(owner, ttl_s or self.ttl_s), f"{owner} leads")
        assert isinstance(term, Term)
        return term

    def watch_until(self, backend: ClusterBackend, poll: Callable[[], object], what: str) -> object:
        """Poll whenever the watch calls back, and only then, until there is something; fails at the deadline."""
        hint = threading.Event()
        subscription = backend.watch(hint.set)
        deadline_s = time.monotonic() + self.wait_s
        try:
            while (left_s := deadline_s - time.monotonic()) > 0 and hint.wait(left_s):
                hint.clear()
                if found := poll():
                    return found
        finally:
            subscription.close()
        raise AssertionError(f"the watch did not tell within {self.wait_s} s: {what}")


def leads(backend: ClusterBackend, term: Term) -> bool:
    """Return whether the backend says that exactly this term is in force."""
    leader = backend.leader()
    return leader is not None and leader[:2] == term[:2]


class Inbox:
    """A subscriber that keeps what it got."""

    def __init__(self, rig: ClusterRig, backend: ClusterBackend) -> None:
        """Subscribe."""
        self._rig = rig
        self._changed = threading.Condition()
        self.got: list[bytes] = []
        self.subscription = backend.subscribe(self._take)

    def _take(self, message: bytes) -> None:
        with self._changed:
            self.got.append(message)
            self._changed.notify_all()

    def wait(self, count: int) -> list[bytes]:
        """Wait for so many messages; fails at the deadline."""
        with self._changed:
            arrived = self._changed.wait_for(lambda: len(self.got) >= count, self._rig.wait_s)
            assert arrived, f"{len(self.got)} of {count} messages arrived within {self._rig.wait_s} s"
            return list(self.got)


def info(node: str = "n1", boot_id: str | None = None, **more: object) -> NodeInfo:
    """A node."""
    return NodeInfo(node, boot_id or f"boot-{node}", **more)


def entries_of(cluster: ClusterBackend, kind: str) -> tuple[KvEntry, ...]:
    """Return a key-value cluster's entries of one kind."""
    return cluster._kv.read_entries([InList(kind)]).entries[0]


def write(cluster: ClusterBackend, *writes: Put | Drop | Sweep) -> None:
    """Change a cluster's entries as another program would."""
    cluster._kv.apply_changes([Change(writes)])


def kv_place(name: str, opener: Callable[[], ClusterBackend], ttl_s: float = 0.4, **more: Any) -> Place:
    """A cluster in a store's own database."""

    def client() -> AbstractContextManager[ClusterBackend]:
        return closing(opener()) if more.get("shared", True) else nullcontext(opener())

    def wipe() -> None:
        with client() as cluster:
            write(cluster, *map(Sweep, LEASES))

    def kept() -> int:
        with client() as cluster:
            return sum(len(entries_of(cluster, kind)) for kind in ("cluster", *LEASES))

    return Place(name, opener, ttl_s, wipe, kept=kept, **more)


def memory_place(_folder: Path) -> Place:
    """A cluster in memory: two nodes use one object."""
    cluster = MemoryCluster()
    return kv_place("memory", lambda: cluster, shared=False)


def sqlite_place(folder: Path) -> Place:
    """A cluster in a SQLite file: each client has connections of its own."""
    return kv_place("sqlite", lambda: SqliteCluster(str(folder / "cluster.db")))


def redis_place(_folder: Path) -> Place:
    """A cluster of its own name on the Redis that all tests share."""
    from servers import shared  # noqa: PLC0415 - only where it is used

    from callboard.backends.cluster.redis import open_redis_cluster  # noqa: PLC0415 - as above

    url = f"{shared.url('redis')}?name=test-{uuid4().hex}"
    return kv_place("redis", lambda: open_redis_cluster(url))


def consul_place(_folder: Path) -> Place:
    """A cluster of its own name on the Consul that all tests share."""
    from servers import shared  # noqa: PLC0415 - only where it is used

    return open_consul_place(shared.url("consul"))


def open_consul_place(url: str) -> Place:
    """A cluster of its own name on a Consul; `url` is one to which options can be added."""
    from callboard.backends.cluster.consul import open_consul_cluster  # noqa: PLC0415 - only where it is used
    from callboard.backends.cluster.consul.address import parse_address  # noqa: PLC0415 - as above
    from callboard.backends.cluster.consul.client import ConsulClient  # noqa: PLC0415 - as above

    name = f"test-{uuid4().hex}"
    own = f"{url}{'' if url.endswith(('?', '&')) else '&' if '?' in url else '?'}name={name}"

    def delete(keys: str) -> None:
        with closing(ConsulClient(parse_address(own), 5.0)) as client:
            client._ask("delete", f"kv/{name}/cluster/{keys}", (("recurse", ""),), "", None)

    def wipe() -> None:
        delete("state/term")
        delete("locks/")

    def kept() -> int:
        with closing(ConsulClient(parse_address(own), 5.0)) as client:
            keys = client.get(f"kv/{name}/cluster/", ("keys", "")).data or []
            sessions = [row for row in client.get("session/list").data if row["Name"] == name]
            return len([key for key in keys if "/bus/" not in key]) + len(sessions)

    return Place("consul", lambda: open_consul_cluster(own), 0.8, wipe, done=lambda: delete(""), kept=kept)


def etcd_place(_folder: Path) -> Place:
    """A cluster of its own name on the etcd that all tests share."""
    from servers import shared  # noqa: PLC0415 - only where it is used

    from callboard.backends.cluster.etcd import open_etcd_cluster  # noqa: PLC0415 - as above
    from callboard.backends.cluster.etcd import requests as ask  # noqa: PLC0415 - as above

    name = f"test-{uuid4().hex}"
    url = f"{shared.url('etcd')}?name={name}"

    def wipe() -> None:
        with closing(open_etcd_cluster(url)) as client:
            for part in ("term", "lock/", "node/"):
                key = f"/callboard/{name}/{part}".encode()
                gone = ask.delete(key)
                gone.request_delete_range.range_end = ask.end_of(key) if part.endswith("/") else b""
                client._client.txn([], [gone], [])

    def kept() -> int:
        with closing(open_etcd_cluster(url)) as client:
            found = client._client.txn([], [ask.scan(f"/callboard/{name}/".encode(), 1_000)], [])
            return len([kv for kv in found.responses[0].response_range.kvs if b"/message/" not in kv.key])

    return Place("etcd", lambda: open_etcd_cluster(url), 1.0, wipe, kept=kept)


def zookeeper_place(_folder: Path) -> Place:
    """A cluster of its own name on the ZooKeeper that all tests share."""
    import zookeeperkit  # noqa: PLC0415 - only where it is used

    return zookeeperkit.open_place()


def database_place(kind: str) -> Place:
    """A cluster in a database of the PostgreSQL or MariaDB that all tests share."""
    from cluster_servers import open_place  # noqa: PLC0415 - as above

    return open_place(kind)


PLACES: dict[str, Callable[[Path], Place]] = {
    "memory": memory_place,
    "sqlite": sqlite_place,
    "redis": redis_place,
    "etcd": etcd_place,
    "consul": consul_place,
    "postgresql": lambda _: database_place("postgresql"),
    "mariadb": lambda _: database_place("mariadb"),
    "mysql": lambda _: database_place("mysql"),
    "zookeeper": zookeeper_place,
}

ON_KV = ("memory", "sqlite", "redis", "postgresql", "mariadb", "mysql")


@pytest.fixture(params=PLACES)
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ClusterRig]:
    """A rig on each kind of cluster."""
    with ExitStack() as cleanup:
        made = ClusterRig(PLACES[request.param](tmp_path))
        if made.place.done is not None:
            cleanup.callback(made.place.done)
        cleanup.callback(made.close)
        yield made
