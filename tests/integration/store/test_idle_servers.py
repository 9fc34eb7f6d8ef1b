"""An idle node's load on its server, by the server's own count, and a job's latency then.

SQLite and the calls of each operation: test_hot_path_counts.py.
"""

from __future__ import annotations

import time
from contextlib import closing, contextmanager
from importlib import import_module
from typing import TYPE_CHECKING

import psycopg
import pytest
import redis
import servers
from awake import awake_at_most
from clikit import Place
from idlekit import APP
from kit import eventually
from servers import shared
from servers.mariadbserver import connect

import callboard
from callboard.config.stores import migrate_store

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.slow

WINDOW_S = 4.0
CALM_S = 60.0
START_S = 1.0
"""From a push to the job's result; without a notification it takes up to ten."""


@contextmanager
def postgresql() -> Iterator[tuple[str, Callable[[], int]]]:
    """Transactions: nobody else is in this database."""
    with shared.database("postgresql", migrate_store) as url, psycopg.connect(url, autocommit=True) as own:
        count = "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()"
        yield url, lambda: own.execute(count).fetchone()[0]


@contextmanager
def mariadb() -> Iterator[tuple[str, Callable[[], int]]]:
    """Statements that clients sent, each of a transaction's; a block is one."""
    with servers.mariadb() as server, closing(connect(server.url)) as own, own.cursor() as cursor:

        def count() -> int:
            cursor.execute("SHOW GLOBAL STATUS LIKE 'Questions'")
            return int(cursor.fetchone()[1])

        yield server.url, count


@contextmanager
def redis_server() -> Iterator[tuple[str, Callable[[], int]]]:
    """Scripts."""
    with servers.redis() as server, redis.Redis.from_url(server.url) as own:
        yield (
            server.url,
            lambda: sum(
                kind["calls"] for name, kind in own.info("commandstats").items() if name.startswith("cmdstat_eval")
            ),
        )


def rate_once_calm(count: Callable[[], int], most: float) -> float:
    """Acts a second, as soon as they are so few."""
    began_s, before, rate = time.monotonic(), count(), 0.0

    def poll() -> bool:
        nonlocal began_s, before, rate
        now_s = time.monotonic()
        if now_s - began_s < WINDOW_S:
            return False
        after = count()
        rate = (after - before) / (now_s - began_s)
        began_s, before = now_s, after
        return rate <= most

    eventually(poll, CALM_S, f"at most {most} acts a second")
    return rate


@pytest.mark.parametrize(
    ("server", "most"),
    [(postgresql, 4.0), (mariadb, 25.0), (redis_server, 4.0)],
    ids=["postgresql", "mariadb", "redis"],
)
def test_an_idle_node_is_quiet_and_a_job_starts_at_once(server, most, tmp_path, monkeypatch, record_property):
    place = Place(tmp_path)
    (tmp_path / "idle_clock.py").write_text(APP)
    monkeypatch.syspath_prepend(tmp_path)
    with server() as (url, count), closing(callboard.connect(url)) as queue:
        place.env["CALLBOARD_STORE"] = url
        with place.node("--lease-ttl", "5", "--session-ttl", "10", app="idle_clock") as node:
            node.wait_event("dispatcher.term_begun")
            rate = rate_once_calm(count, most)
            call = import_module("idle_clock").now.bind()
            with awake_at_most(START_S):
                pushed_s = time.time()
                took_s = queue.result(queue.push(call), timeout=10) - pushed_s
    record_property(
        "figures",
        f"idle node, {server.__name__}: {rate:.1f} acts a second; then a job starts after {took_s * 1000:.0f} ms",
    )
