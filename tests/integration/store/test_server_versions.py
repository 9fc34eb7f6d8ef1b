"""The oldest and the newest servers that can be had, beside the version that all other tests run on."""

from __future__ import annotations

import threading
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest
import servers
from postgresqlkit import WAIT_S, opened
from servers import shared
from sqlitekit import job, lead, node, outcome, run

from callboard.backends.clock import SystemClock
from callboard.backends.store.redis import server_check
from callboard.backends.store.sql.postgresql import connection
from callboard.config.stores import open_cluster, open_store
from callboard.core.errors import StoreError, StoreUnavailable
from callboard.core.records import NodeInfo

if TYPE_CHECKING:
    from callboard.core.ports import ClusterBackend, JobStore

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
"""The first test fetches the server, which takes minutes on a slow connection."""
STORES = (
    ("postgresql", "bullseye"),
    ("postgresql", "trixie"),
    ("postgresql", "sid"),
    ("mariadb", "trixie"),
    ("redis", "6.2"),
    ("redis", "trixie"),
    ("valkey", "trixie"),
    ("valkey", "sid"),
    ("mysql", "8.0.28"),
    ("mysql", "9.6.0"),
)
CLUSTERS = (*STORES, ("etcd", "trixie"), ("zookeeper", "trixie"))
_DENIED = ("ACL", "BGREWRITEAOF", "BGSAVE", "CONFIG", "DEBUG", "MIGRATE", "PSYNC", "REPLICAOF", "SAVE", "SHUTDOWN")
MANAGED = "\n".join(
    ["maxmemory 200mb", "maxmemory-policy volatile-lru", *(f'rename-command {name} ""' for name in _DENIED), ""]
)
"""As managed services run it: with another policy than Redis's own, and no commands that are for administrators."""
SERVERS = {"valkey": lambda release: servers.redis(program="valkey-server", release=release)}


def a_job_runs(store: JobStore) -> None:
    notified = threading.Event()
    store.listen("leader", notified.set)
    epoch, session_id = lead(store), node(store)
    store.push([job("a", unique="k"), job("b", delay_s=60.0)])
    (taken,) = run(store, epoch, session_id)
    assert store.finish(session_id, [outcome(taken)]).applied == 1
    store.prune(epoch, 10)
    store.notify("leader")
    assert notified.wait(WAIT_S)


def a_node_leads(cluster: ClusterBackend) -> None:
    notified = threading.Event()
    cluster.subscribe(lambda _message: notified.set())
    term = cluster.campaign("A", 9.0)
    assert cluster.renew(term, 9.0)
    assert cluster.acquire_lock("k", "h", 9.0)
    cluster.register(NodeInfo("n1", "b1"), 9.0)
    cluster.broadcast(b"x")
    assert notified.wait(WAIT_S)


@pytest.mark.parametrize(("kind", "release"), CLUSTERS)
def test_server_version_supports_callboard(kind: str, release: str):
    with ExitStack() as ending:
        url = ending.enter_context(SERVERS.get(kind, getattr(servers, kind, None))(release=release)).url
        if (kind, release) in STORES:
            a_job_runs(ending.enter_context(closing(open_store(url, SystemClock()))))
        a_node_leads(ending.enter_context(closing(open_cluster(url, SystemClock()))))


@pytest.mark.parametrize("program", ["redis-server", "valkey-server"])
@pytest.mark.parametrize("appendonly", [True, False])
def test_a_managed_redis_does_as_well(program: str, appendonly: bool):  # noqa: FBT001 - a parameter
    release = "trixie" if program == "valkey-server" else ""
    with (
        servers.redis(program=program, release=release, appendonly=appendonly, settings=MANAGED) as server,
        closing(open_store(server.url + ("" if appendonly else "?durable=no"), SystemClock())) as store,
        closing(open_cluster(server.url, SystemClock())) as cluster,
    ):
        a_job_runs(store)
        a_node_leads(cluster)


def test_a_redis_that_is_too_old_is_named(monkeypatch):
    monkeypatch.setattr(server_check, "_VERSION_MIN", (99, 0))
    with shared.redis_database() as url, pytest.raises(StoreError, match=r"Redis \d+\.\S+ is too old; callboard needs"):
        open_store(url, SystemClock())


def test_a_postgresql_that_is_too_old_is_named(monkeypatch):
    monkeypatch.setattr(connection, "VERSION_MIN", 99)
    with pytest.raises(StoreUnavailable, match=r"the server is PostgreSQL \d+; callboard needs 99 or later"):
        opened(shared.url("postgresql"))
