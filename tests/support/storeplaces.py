"""The stores under test, and how each is opened."""

from __future__ import annotations

from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING
from uuid import uuid4

from keptlinks import kept_links
from servers import shared
from storekit import FakeClock, Place, Rig, Settings

from callboard.backends.clock import SystemClock
from callboard.backends.store.encrypted import sealed
from callboard.backends.store.memory import MemoryStore
from callboard.backends.store.redis import RedisStoreOptions, open_redis
from callboard.backends.store.sql import SqlStoreOptions, open_mariadb, open_postgresql, open_sqlite
from callboard.core.storage.payload_keys import PayloadKeys

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import ExitStack

    from callboard.core.ports import JobStore


def memory_place(settings: Settings, clock: FakeClock, _folder: Path) -> Place:
    """A store in memory: a second client is the same object."""
    options = {} if settings.retention is None else {"retention": settings.retention}
    store = MemoryStore(settings.max_jobs or 100_000, clock, **options)
    return Place("memory", lambda: store, shared=False)


def sqlite_place(settings: Settings, clock: FakeClock, folder: Path) -> Place:
    """A store in a SQLite file: a second client has connections of its own."""
    path = folder / f"jobs-{len(list(folder.iterdir()))}.db"
    path.write_bytes(_sqlite_tables())
    return Place(
        "sqlite",
        lambda: open_sqlite(str(path), clock=clock, options=sql_options(settings)),
        shared=True,
        address=str(path),
    )


@cache
def _sqlite_tables() -> bytes:
    """A new store's file: to make its tables takes half the time of a short test."""
    with TemporaryDirectory() as folder:
        path = Path(folder, "jobs.db")
        open_sqlite(str(path), clock=SystemClock()).close()
        return path.read_bytes()


def _make_tables(open_store: Callable[[str], JobStore], url: str) -> None:
    open_store(url).close()


_SERVERS: dict[str, Callable[..., JobStore]] = {
    "postgresql": open_postgresql,
    "mariadb": open_mariadb,
    "mysql": open_mariadb,
}
_PREPARE = {kind: partial(_make_tables, open_store) for kind, open_store in _SERVERS.items()}


def _server_place(kind: str, settings: Settings, clock: FakeClock, _folder: Path) -> Place:
    """A store in a database of its own on a shared server, whose clock is the test's."""
    database = shared.database(kind, _PREPARE[kind], fixed=True)
    url = database.__enter__()
    start = clock.wall - clock.boot

    def open_store() -> JobStore:
        with kept_links():
            return _SERVERS[kind](
                url, options=sql_options(settings), time_ms=lambda _server_ms: round((start + clock.boot) * 1000)
            )

    return Place(
        kind,
        open_store,
        shared=True,
        own_clock=True,
        address=url,
        close=lambda: database.__exit__(None, None, None) or None,
    )


postgresql_place = partial(_server_place, "postgresql")
mariadb_place = partial(_server_place, "mariadb")


def sql_options(settings: Settings) -> SqlStoreOptions:
    """As a test wants them."""
    options = SqlStoreOptions()
    if settings.max_jobs is not None:
        options = replace(options, queue_max_jobs=settings.max_jobs)
    if settings.retention is not None:
        options = replace(options, retention=settings.retention)
    return options


def redis_place(settings: Settings, clock: FakeClock, _folder: Path) -> Place:
    """A store of its own name on the Redis that all tests share; its time is the server's, here the clock's."""
    start = clock.wall - clock.boot
    options = RedisStoreOptions(clock_ms=lambda: round((start + clock.boot) * 1000))
    if settings.max_jobs is not None:
        options = replace(options, queue_max_jobs=settings.max_jobs)
    if settings.retention is not None:
        options = replace(options, retention=settings.retention)
    url = f"{shared.url('redis')}?name=test-{uuid4().hex}"
    return Place("redis", lambda: open_redis(url, options), shared=True, own_clock=True, address=url)


def sealed_place(settings: Settings, clock: FakeClock, folder: Path) -> Place:
    """A store in memory that sees encrypted bytes only: every store rule holds with a payload key, too."""
    place = memory_place(settings, clock, folder)
    store = sealed(place.open(), PayloadKeys(["a payload key of 32 characters!!"]))
    return replace(place, open=lambda: store)


PLACES: dict[str, Callable[[Settings, FakeClock, Path], Place]] = {
    "memory": memory_place,
    "sqlite": sqlite_place,
    "postgresql": postgresql_place,
    "mariadb": mariadb_place,
    "mysql": partial(_server_place, "mysql"),
    "redis": redis_place,
}


def rigs(make_place: Callable[[Settings, FakeClock, Path], Place], folder: Path, cleanup: ExitStack) -> Rig:
    """A rig on a new store, closed with `cleanup`."""
    clock = FakeClock()

    def make(settings: Settings) -> Rig:
        place = make_place(settings, clock, folder)
        cleanup.callback(place.close)
        rig = Rig(place, clock, make)
        cleanup.callback(lambda: [store.close() for store in rig.opened])
        return rig

    return make(Settings())
