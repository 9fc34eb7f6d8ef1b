"""The cost of a job, tick or node at ten and a hundred times the usual size: rows of growth.py.

Each of these once grew with the size. None should.
"""

from __future__ import annotations

import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import startup_app
from places import DATABASE, Places

import callboard
from callboard.backends.clock import SystemClock
from callboard.config.settings import NodeSettings
from callboard.config.stores import open_store
from callboard.core.config import PoolConfig
from callboard.core.records import NewJob, QueueShare, ScheduleRow, TermClaim
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_ticks import fire_ticks
from callboard.core.scheduling.schedule import due, ticks_of
from callboard.core.scheduling.stored_cron import sync_schedules
from callboard.runtime.handle import ProcessNode

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch

_BODY: Final = b"\x81\xa1a\x80"
_BATCH: Final = 2_000
"""Jobs that a leader makes ready in one operation."""
_TICKS: Final = 100
"""Ticks that it fires in one."""
_DUE: Final = 20_000
_LAST: Final = 15
_IDLE_S: Final = 22.0
"""After so long a node has closed the connections that it needs no more."""
_MINUTE_MS: Final = 60_000
_PUSH_MANY: Final = r"""
import re, sys, callboard, startup_app
queue = callboard.connect(sys.argv[1])
ids = queue.push_many(startup_app.noop.bind() for _ in range(int(sys.argv[2])))
peak = int(re.search(r"VmHWM:\s+(\d+)", open("/proc/self/status").read())[1]) * 1024
print((peak - sys.getsizeof(ids) - sum(-sys.getsizeof(one) // 16 * -16 for one in ids)) / 2**20)  # as malloc rounds
"""


class Way(NamedTuple):
    """A way to grow.

    Attributes:
        grows: what there is more of.
        figure: what is measured, of one.
        sizes: how many there are.
        stores: on which.
        measure: of a store's address and a size.
    """

    grows: str
    figure: str
    sizes: tuple[int, ...]
    stores: tuple[str, ...]
    measure: Callable[[str, int], float]


@contextmanager
def _led(url: str) -> Generator[tuple[JobStore, Epoch]]:
    with closing(open_store(url, SystemClock())) as store:
        yield store, store.begin_term(TermClaim("tenfold", "bench", 1, "boot-leader"))


def _push(store: JobStore, queues: int, count: int) -> None:
    for start in range(0, count, _BATCH):
        store.push(
            [
                NewJob(f"j{number:07}", "work", f"q{number % queues:03}", _BODY, delay_s=0.001)
                for number in range(start, min(count, start + _BATCH))
            ]
        )


def due_before(url: str, size: int) -> float:
    """Milliseconds until a job is ready, behind so many of another queue that were due before."""
    with _led(url) as (store, epoch):
        _push(store, 1, size)
        store.push([NewJob("mine", "work", "mine", _BODY, delay_s=0.001)])
        started_s = time.perf_counter()
        while not sum(row.ready for row in store.counts(["mine"])):
            store.promote_due(epoch, _BATCH)
        return (time.perf_counter() - started_s) * 1e3


def due_in_queues(url: str, size: int) -> float:
    """Microseconds to make a due job ready, where they are in so many queues."""
    with _led(url) as (store, epoch):
        _push(store, size, _DUE)
        started_s, moved = time.perf_counter(), 0
        while moved < _DUE:
            moved += store.promote_due(epoch, _BATCH).moved
        return (time.perf_counter() - started_s) / _DUE * 1e6


def in_one_transaction(url: str, size: int) -> float:
    """Milliseconds of a push within a transaction of the caller's, after so many others."""
    with closing(callboard.connect(url)) as queue, closing(_driver(url)) as connection:
        times_s = []
        for _ in range(size + _LAST):
            started_s = time.perf_counter()
            queue.push(startup_app.noop.bind(), connection=connection)
            times_s.append(time.perf_counter() - started_s)
        connection.rollback()
    return median(times_s[-_LAST:]) * 1e3


def _driver(url: str) -> Any:
    if url.startswith("sqlite"):
        return sqlite3.connect(url.removeprefix("sqlite:///"))
    if url.startswith("postgresql"):
        import psycopg  # noqa: PLC0415 - only who uses this server needs its driver

        return psycopg.connect(url)
    from servers.mariadbserver import connect  # noqa: PLC0415 - as above

    connection = connect(url)
    connection.begin()
    return connection


def ticks(url: str, size: int) -> float:
    """Microseconds of a tick, where so many entries fire in one minute."""
    with _led(url) as (store, epoch):
        now_ms = store.store_now_ms() // _MINUTE_MS * _MINUTE_MS + 1
        sync_schedules(
            store,
            "tenfold",
            [
                ScheduleRow(
                    f"e{number:05}",
                    "* * * * *",
                    "UTC",
                    "once",
                    600.0,
                    NewJob("", "work", "q", _BODY),
                    now_ms - _MINUTE_MS,
                )
                for number in range(size)
            ],
        )
        started_s = time.perf_counter()
        found = [tick for row in read_schedules(store) for tick in ticks_of(row, due(row, now_ms))]
        fired = [
            done for start in range(0, size, _TICKS) for done in fire_ticks(store, epoch, found[start : start + _TICKS])
        ]
        took_s = time.perf_counter() - started_s
    if sum(fired) != size:
        sys.exit(f"{size} entries were to fire, and {sum(fired)} did")
    return took_s / size * 1e6


@contextmanager
def _node(url: str, *queues: str) -> Generator[None]:
    node = ProcessNode(
        NodeSettings(
            app=("startup_app",),
            store=url,
            executor="thread",
            log_style="off",
            pools=(PoolConfig(tuple(map(QueueShare, queues)), 1),),
        ),
        None,
    )
    node.start()
    try:
        yield
    finally:
        node.stop(5.0)


def queues_in_a_pool(url: str, size: int) -> float:
    """Milliseconds from a single push to its result, on a node that serves so many queues."""
    queues = [f"q{number:03}" for number in range(size)]
    with _node(url, *queues), closing(callboard.connect(url)) as queue:
        times_s = []
        for number in range(_LAST + 1):
            started_s = time.perf_counter()
            queue.result(queue.push(startup_app.noop.bind(), queue=queues[number * size // (_LAST + 1)]), 60)
            times_s.append(time.perf_counter() - started_s)
        return median(times_s[1:]) * 1e3


def connections(url: str, size: int) -> float:
    """Connections that an idle node holds, of so many."""
    with ExitStack() as nodes:
        for _ in range(size):
            nodes.enter_context(_node(url, "default"))
        time.sleep(_IDLE_S)
        return _connections(url) / size


def _connections(url: str) -> int:
    """That the server counts, but for ours."""
    if url.startswith("redis"):
        import redis  # noqa: PLC0415 - as in _driver

        with redis.Redis.from_url(url) as own:
            return len(own.client_list()) - 1
    count = (
        "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = %s"
        if url.startswith("postgresql")
        else "SELECT count(*) - 1 FROM information_schema.processlist WHERE db = %s"
    )
    with closing(_driver(url)) as own, closing(own.cursor()) as cursor:
        cursor.execute(count, (DATABASE,))
        return int(cursor.fetchone()[0])


def generator(url: str, size: int) -> float:
    """MiB of a program that pushes so many jobs of a generator, without their ids."""
    done = subprocess.run(
        [sys.executable, "-c", _PUSH_MANY, url, str(size)],
        cwd=Path(__file__).parent,
        check=True,
        capture_output=True,
        text=True,
    )
    return float(done.stdout)


_ALL: Final = ("sqlite", "redis", "postgresql", "mariadb")
WAYS: Final = (
    Way(
        "delayed jobs of another queue that are due",
        "until yours is ready, ms",
        (2_000, 20_000, 200_000),
        _ALL,
        due_before,
    ),
    Way(f"queues that {_DUE:,} due jobs are in", "to make one ready, us", (2, 20, 200), _ALL, due_in_queues),
    Way(
        "pushes before it in one transaction",
        "a push, ms",
        (30, 300, 3_000),
        ("sqlite", "postgresql", "mariadb"),
        in_one_transaction,
    ),
    Way("queues in one pool", "a single job, ms", (10, 100, 1_000), ("sqlite", "redis"), queues_in_a_pool),
    Way("cron entries of one minute", "a tick, us", (100, 1_000, 10_000), _ALL, ticks),
    Way(
        "jobs of a generator in `push_many`",
        "the program's memory without the ids, MiB",
        (10_000, 100_000, 1_000_000),
        ("sqlite",),
        generator,
    ),
    Way("nodes", "connections of an idle one", (1, 10), ("postgresql", "mariadb", "redis"), connections),
)


def rows(kinds: list[str]) -> list[list[str]]:
    """Of each way on these stores: what, store, three figures, and the last by the first."""
    found = []
    with Places() as places:
        for way in WAYS:
            for kind in [kind for kind in way.stores if kind in kinds]:
                started_s = time.perf_counter()
                figures = [way.measure(places.fresh(kind), size) for size in way.sizes]
                shown = [f"{figure:,.1f} ({size:,})" for figure, size in zip(figures, way.sizes, strict=True)]
                growth = figures[-1] / figures[0] if figures[0] > 0 else 1.0
                found.append([kind, way.grows, way.figure, *shown, *["-"] * (3 - len(shown)), f"{growth:.2f}"])
                print(f"{found[-1]}, {time.perf_counter() - started_s:.0f} s", flush=True)
    return found


if __name__ == "__main__":
    rows(sys.argv[1:] or list(_ALL))
