"""A primary and a real standby: who takes writes is found, also after a failover."""

from __future__ import annotations

import socket
from contextlib import closing

import pytest
import servers
from kit import eventually
from postgresqlkit import WAIT_S, edit, opened
from sqlitekit import job

from callboard.backends.cluster.server.postgresql import PostgresqlCluster
from callboard.backends.system import readable
from callboard.core.errors import ClusterUnavailable, StoreUnavailable

pytestmark = pytest.mark.slow


@pytest.fixture
def two():
    """Both, with a store's tables."""
    with servers.postgresql() as primary:
        opened(primary.url).close()
        with servers.postgresql_standby(primary) as standby:
            yield primary, standby


def tried(call):
    """Return the call's result, or None while no server accepts writes."""
    try:
        return call()
    except StoreUnavailable, ClusterUnavailable:
        return None


def test_a_failover_is_followed_by_who_names_both(two):
    primary, standby = two
    both = standby.url.replace(f":{standby.port}/", f":{standby.port},127.0.0.1:{primary.port}/")
    with closing(opened(both)) as store, closing(PostgresqlCluster(both)) as cluster:
        assert store.push([job("before")]).new == 1
        term = cluster.campaign("A", 60.0)
        eventually(lambda: _has(standby, "before"), WAIT_S, "the standby has it")
        primary.kill()
        assert tried(lambda: store.push([job("meanwhile")])) is None
        standby.promote()
        assert eventually(lambda: tried(lambda: store.push([job("after")])), WAIT_S, "it takes pushes").new == 1
        assert store.job("before") is not None
        assert eventually(lambda: tried(lambda: cluster.renew(term, 60.0)), WAIT_S, "the term stands")


def test_a_dead_first_host_is_tried_once_by_a_process():
    with servers.postgresql() as server, socket.create_server(("127.0.0.1", 0)) as silent:
        both = server.url.replace("@", f"@127.0.0.1:{silent.getsockname()[1]},")
        with closing(opened(f"{both}?connect_timeout=3")) as store, closing(PostgresqlCluster(both)):
            store.pool.drop_idle()
            store.push([job("a")])
        silent.accept()[0].close()
        assert not readable(0.0, silent.fileno())


def test_open_connections_follow_once_a_new_one_has_found_another_primary(two):
    primary, standby = two
    both = primary.url.replace(f":{primary.port}/", f":{primary.port},127.0.0.1:{standby.port}/")
    with closing(opened(both)) as store:
        standby.promote()
        edit(primary.url, "ALTER DATABASE callboard SET default_transaction_read_only = on")  # only for new sessions
        opened(both).close()
        store.push([job("after")])
    assert _has(standby, "after")


def test_a_standby_alone_takes_no_push_and_says_so(two):
    _, standby = two
    with pytest.raises(StoreUnavailable, match=r"read-only .*name the primary"), closing(opened(standby.url)) as store:
        store.push([job("a")])


def _has(standby, job_id: str) -> bool:
    with closing(opened(standby.url)) as store:
        return store.job(job_id) is not None
