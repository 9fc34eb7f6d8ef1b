"""Connections that nobody uses for a while: something on the way may forget them, and says nothing."""

from __future__ import annotations

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import mariadbkit
import postgresqlkit
import pytest
import rediskit
from kit import eventually
from servers import shared
from servers.proxy import Proxy, through

from callboard.backends.store.redis import open_redis
from callboard.backends.store.sql import open_mariadb
from callboard.backends.threads import join_pool_connects
from callboard.core.errors import PushOutcomeUnknown, StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

KINDS = ("postgresql", "mariadb", "redis")


@pytest.fixture(params=KINDS)
def kind(request) -> str:
    return request.param


@pytest.fixture
def url(kind: str) -> Iterator[str]:
    prepare = {"postgresql": postgresqlkit.prepare, "mariadb": mariadbkit.prepare}.get(kind)
    with shared.redis_database() if prepare is None else shared.database(kind, prepare) as found:
        yield found


@contextmanager
def opened(kind: str, url: str):
    """A store that gives up soon, where that can be set."""
    ways = {
        "postgresql": lambda: postgresqlkit.opened(url, postgresqlkit.QUICK),
        "mariadb": lambda: open_mariadb(url),
        "redis": lambda: open_redis(url, rediskit.SOON),
    }
    with closing(ways[kind]()) as store:
        yield store


def other_idle_ones_are_used(kind: str, url: str, fail: Callable[[Any, Proxy], None]) -> bool:
    """Return whether the store still uses them after it failed on a dead one. Each would cost a timeout."""
    with (
        closing(Proxy(urlsplit(url).port)) as proxy,
        opened(kind, through(url, proxy.port)) as store,
        ThreadPoolExecutor(4) as threads,
    ):

        def four_at_once() -> set[int]:
            """The connections that were used by then."""
            proxy.delay_s = 0.05  # so that each needs one of its own
            proxy.round_trips.clear()
            list(threads.map(lambda _: store.counts(), range(4)))
            join_pool_connects()  # one that is still being opened is not idle, and may outlast the failure
            return set(proxy.round_trips)

        before: set[int] = set()

        def has_four() -> bool:
            before.update(four_at_once())  # a thread that starts late finds another's connection free
            return len(before) >= 4

        eventually(has_four, 30, "four connections are idle")
        with pytest.raises((StoreUnavailable, PushOutcomeUnknown)):
            fail(store, proxy)
        proxy.heal()
        return bool(four_at_once() & before)


@pytest.mark.slow
def test_after_one_that_is_dead_no_other_idle_one_is_used(kind: str, url: str):
    def fail(store, proxy):
        proxy.cut()
        store.push([rediskit.job("a")])

    assert not other_idle_ones_are_used(kind, url, fail)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["postgresql", "mariadb"], indirect=True)  # on Redis an act is one command
def test_idle_connections_are_not_reused_after_one_died_in_a_transaction(kind: str, url: str):
    def fail(store, proxy):
        with store._write_tx() as tx:
            proxy.cut()
            tx.run("operator.last_batch")

    assert not other_idle_ones_are_used(kind, url, fail)


def test_the_other_end_is_asked_within_seconds(kind: str, url: str):
    """Pings find dead connections before they are needed, and keep middleboxes from dropping live ones."""

    def raw(store) -> int:
        if kind == "redis":
            return store._client._idle[0]._sock.fileno()
        idle = store._database.pool._idle[0]
        return idle.raw.pgconn.socket if kind == "postgresql" else idle._sock.fileno()

    with opened(kind, url) as store:
        store.counts()
        with socket.socket(fileno=os.dup(raw(store))) as connected:
            assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            idle_s, again_s, times = (
                connected.getsockopt(socket.IPPROTO_TCP, option)
                for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
            )
            assert idle_s + again_s * times < 15
