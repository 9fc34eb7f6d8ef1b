"""A server that has no connection left: callers share those that their pool has."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest
import redis
import servers
from kit import eventually
from postgresqlkit import WAIT_S, edit
from servers.mariadbserver import connect
from sqlitekit import job

from callboard.backends.clock import SystemClock
from callboard.backends.interrupts import Loan
from callboard.config.stores import open_store

pytestmark = pytest.mark.slow


@contextmanager
def postgresql():
    with servers.postgresql() as server:
        edit(server.url, f"CREATE USER shop PASSWORD '{server.password}'; GRANT ALL ON SCHEMA public TO shop")
        url = server.url.replace("//callboard:", "//shop:")
        yield url, lambda: edit(server.url, "ALTER USER shop CONNECTION LIMIT 0")


@contextmanager
def mariadb():
    with servers.mariadb() as server, closing(connect(server.url)) as own, own.cursor() as cursor:
        cursor.execute("ALTER USER CURRENT_USER WITH MAX_USER_CONNECTIONS 50")  # without a limit, none is counted
        yield server.url, lambda: cursor.execute("ALTER USER CURRENT_USER WITH MAX_USER_CONNECTIONS 1")


@contextmanager
def redis_server():
    with servers.redis() as server, redis.Redis.from_url(server.url) as own:
        yield server.url, lambda: own.config_set("maxclients", 1)


@pytest.mark.parametrize("server", [postgresql, mariadb, redis_server], ids=["postgresql", "mariadb", "redis"])
def test_refused_callers_wait_for_the_connection_in_use(server):
    with server() as (url, fill), closing(open_store(url, SystemClock())) as store, ThreadPoolExecutor(3) as threads:
        pool, loan = store.pool, Loan()
        borrow, give_back = (pool._borrow, pool._give_back) if server is redis_server else (pool.borrow, pool.give_back)
        pool.drop_idle()
        borrow(loan)
        fill()
        pushes = [threads.submit(store.push, [job(name)]) for name in "abc"]
        eventually(lambda: pool._scarce_until_s > 0, WAIT_S, "a connect is refused")
        give_back(loan, sound=True)
        assert [one.result().new for one in pushes] == [1, 1, 1]


def test_a_node_leaves_the_last_connections_to_others(monkeypatch):
    monkeypatch.setattr("callboard.backends.store.pool.SCARCE_REST_S", 0.01)
    monkeypatch.setattr("callboard.backends.store.pool.REST_S", 600.0)
    settings = {"max_connections": "10", "superuser_reserved_connections": "0"}
    with servers.postgresql(settings=settings) as server, closing(open_store(server.url, SystemClock())) as store:
        store.pool.fit(10, connection_limit=10)
        store.pool.resize(10)
        store.grow_sparingly()
        for at_once, kept in ((3, 3), (9, 1)):
            with ExitStack() as reads:
                for _ in range(at_once):
                    reads.enter_context(store._read_tx(("operator.counts",)))
            eventually(lambda kept=kept: len(store.pool._idle) == kept, WAIT_S, f"{kept} are kept")
