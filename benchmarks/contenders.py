"""The contenders: callboard, its peers, and the bare limit."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import TYPE_CHECKING

import calls
import loads
import realwork
import steady
from works import HTTP, WORKS

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

ALL = frozenset({"push", "noop", "idle", "later", "bytes", *(work.name for work in WORKS)})
"""Measures: push single and bulk, drain of no-op jobs, idle latency and memory, jobs due later, the bytes of a
waiting job, all other work."""
ONCE = ALL - {"push", "noop", "idle", "bytes", "sleep 10 ms"}
"""Measures without a goal: only the first repetition takes them, as each needs workers of its own."""
NODE, RUBY = "node", "ruby"
"""The environments of those that are written for Node.js (nodejs.py) and Ruby (ruby.py)."""
SHORT = frozenset({"push", "noop", "idle"})
MAIN, LOADS, MYSQL, CALLS, APP, STEADY = "main", "loads", "mysql", "calls", "app", "steady"
RESTATE = "restate"
"""The place of the one contender that has a server of its own (restateserver.py)."""
_NONE: Mapping[str, str] = MappingProxyType({})


@dataclass(frozen=True)
class Contender:
    """One that does the work.

    Attributes:
        name: short, for `--only`.
        title: as the tables have it.
        module: in peers/, peers/node/ or peers/ruby/; empty for the bare limit.
        environment: the name of its virtual environment (venvs.py), NODE or RUBY.
        place: what it keeps its jobs in, of places.KINDS.
        package: the package whose version is reported.
        variables: BENCH_POOL and the like.
        measures: what is measured.
        nodes: worker processes (node processes) that are started.
        leader_apart: whether another node without slots is started first, and leads.
        rtt_ms: added to each round trip to the server.
        only_loads: the names of the production loads that it runs, if not all.
        python: the interpreter of another checkout of callboard.
    """

    name: str
    title: str
    module: str
    environment: str
    place: str
    package: str
    variables: Mapping[str, str] = field(default_factory=lambda: _NONE)
    measures: frozenset[str] = ALL
    nodes: int = 1
    leader_apart: bool = False
    rtt_ms: int = 0
    only_loads: frozenset[str] = frozenset()
    python: Path | None = None

    @property
    def group(self) -> str:
        """Contenders of one group share tables, so they must be measured on one machine."""
        for group, measures in (
            (LOADS, loads.MEASURES),
            (CALLS, calls.MEASURES),
            (APP, {APP}),
            (STEADY, steady.MEASURES),
        ):
            if self.measures & measures:
                return group
        return MYSQL if self.place == "mysql" else MAIN

    @property
    def repeated(self) -> frozenset[str]:
        """The measures that every repetition takes."""
        once = ONCE | {steady.BURST.name, steady.SNAPSHOT.name}
        return self.measures - once - (set() if self.environment == "callboard" else {"bytes"})


def _peer(name: str, title: str, package: str, place: str, pool: str = "", kind: str = "") -> Contender:
    package = package or name
    return Contender(
        name,
        title,
        f"{package}_peer",
        package,
        place,
        kind or package,
        MappingProxyType({"BENCH_POOL": pool}) if pool else _NONE,
    )


def _ours(place: str, pool: str) -> Contender:
    return Contender(
        f"callboard-{place}-{pool}",
        f"callboard, {place}, {pool}",
        "callboard_peer",
        "callboard",
        place,
        "callboard",
        MappingProxyType({"BENCH_POOL": pool}),
    )


def _everysec(contender: Contender) -> Contender:
    """The same on a Redis that syncs to the disk each second."""
    return Contender(
        f"{contender.name.replace('-redis', '')}-everysec",
        f"{contender.title}, fsync everysec",
        contender.module,
        contender.environment,
        "redis-everysec",
        contender.package,
        contender.variables,
        SHORT,
        contender.nodes,
        contender.leader_apart,
    )


_REDIS_PEERS = (
    _peer("dramatiq", "Dramatiq", "dramatiq", "redis"),
    _peer("huey-redis", "Huey, Redis", "huey", "redis"),
    _peer("taskiq", "taskiq, stream", "taskiq", "redis"),
    _peer("saq", "SAQ", "saq", "redis"),
    _peer("arq", "arq", "arq", "redis"),
    _peer("celery-threads", "Celery, threads", "celery", "redis", "threads"),
    _peer("celery-prefork", "Celery, prefork", "celery", "redis", "prefork"),
    _peer("rq", "RQ (fork a job)", "rq", "redis"),
    _peer("rq-simple", "RQ, SimpleWorker", "rq", "redis", "rq.SimpleWorker"),
)


def _in_batches(peer: Contender, size: int) -> Contender:
    """Return a peer that drains the backlog in batches of this size, however many slots that takes."""
    return replace(
        peer,
        name=f"{peer.name}-{size}",
        title=f"{peer.title} with batches of {size:,}",
        variables=MappingProxyType({"BENCH_BATCH": str(size)}),
        measures=frozenset({"noop"}),
    )


_BATCHING_PEERS = (
    _peer("oban", "oban-py", "oban", "postgresql"),
    replace(_peer("pgqueuer", "PgQueuer", "pgqueuer", "postgresql"), measures=SHORT),
    replace(_peer("awa", "awa", "awa", "postgresql", kind="awa-pg"), measures=SHORT),
)
BATCH_SIZES = (100, 1_000)
"""Those that the peers above try beside their defaults. A comparison takes the best."""
BATCHED = tuple(_in_batches(peer, size) for peer in _BATCHING_PEERS for size in BATCH_SIZES)
_OTHER_PEERS = (
    _peer("huey-sqlite", "Huey, SQLite", "huey", "sqlite"),
    _peer("procrastinate", "Procrastinate", "procrastinate", "postgresql"),
    *_BATCHING_PEERS,
    *BATCHED,
)
_GRAPHILE = Contender(
    "graphile-default", "graphile-worker (Node.js)", "graphile", NODE, "postgresql", "graphile-worker", measures=SHORT
)
_FOREIGN_PEERS = (
    Contender(
        "sidekiq",
        "Sidekiq (Ruby)",
        "sidekiq_peer",
        RUBY,
        "redis",
        "sidekiq",
        MappingProxyType({"MALLOC_ARENA_MAX": "2"}),
    ),
    Contender("bullmq", "BullMQ (Node.js)", "bullmq", NODE, "redis", "bullmq"),
    _GRAPHILE,
    replace(_in_batches(_GRAPHILE, 500), name="graphile", measures=ALL),
)
_STORES = ("redis", "sqlite", "postgresql", "mariadb", "mysql")
_OURS = tuple(_ours(place, pool) for place in _STORES for pool in ("thread", "process"))
_THREAD = _OURS[0]
_FOUR = Contender(
    "callboard-four-nodes",
    "callboard, redis, thread, 4 nodes",
    _THREAD.module,
    "callboard",
    "redis",
    "callboard",
    _THREAD.variables,
    frozenset({"noop"}),
    nodes=4,
)
_APART = Contender(
    "callboard-leader-apart",
    "callboard, redis, thread, leader on another node",
    _THREAD.module,
    "callboard",
    "redis",
    "callboard",
    _THREAD.variables,
    frozenset({"idle"}),
    leader_apart=True,
)
_HUNDRED = tuple(
    replace(
        one,
        name=f"{one.name}-http",
        title=f"{one.title}, 100 at a time",
        variables=MappingProxyType({**one.variables, "BENCH_SLOTS": "100"}),
        measures=frozenset({HTTP.name}),
    )
    for one in (_ours("redis", "asyncio"), *_REDIS_PEERS, *_FOREIGN_PEERS)
    if one.name in {"callboard-redis-asyncio", "taskiq", "saq", "arq", "bullmq"}
)
_BARE = tuple(
    Contender(
        f"bare-{place}",
        f"bare limit, {place}",
        "",
        "callboard",
        place,
        "callboard",
        measures=frozenset({"push", "noop"}),
    )
    for place in ("redis", "redis-everysec", *_STORES[1:])
)
_LIST = Contender(
    "bare-list", "a Redis list and one worker", "list_peer", "callboard", "redis", "callboard", measures=SHORT
)
"""The bare limit of a single push and of idle latency."""


def _real(name: str, contender: Contender) -> Contender:
    """The same for the work of realwork.py."""
    return replace(
        contender,
        name=f"real-{name}",
        measures=frozenset({realwork.MEASURE}),
        variables=MappingProxyType({**contender.variables, "BENCH_REAL": "1"}),
    )


_REAL = (
    *(
        _real(f"{pool}-{place}", _ours(place, pool))
        for place in ("redis", "sqlite", "postgresql")
        for pool in ("process", "thread")
    ),
    *(_real(f"thread-{place}", _ours(place, "thread")) for place in ("mariadb", "mysql")),
    *(
        _real(
            f"{name}-{place}", replace(_ours(place, "thread"), title=f"{title}, {place}, thread", module=f"{name}_peer")
        )
        for name, title in (("capped", "no admission"), ("admitting", "bare admission"))
        for place in _STORES[:-1]
    ),
    _real("dbos", _peer("dbos", "DBOS, postgresql", "dbos", "postgresql")),
    _real("celery", _peer("celery", "Celery, redis, prefork", "celery", "redis", "prefork")),
)


def _under_load(name: str, package: str, place: str, title: str) -> tuple[Contender, ...]:
    """Return the contenders for loads.py: beside the server, across a network, and there with many slots."""
    near = Contender(
        f"load-{name}",
        f"{title}, {place}",
        f"{package}_loads",
        package,
        place,
        package,
        MappingProxyType({"BENCH_REAL": "1"}),
        loads.MEASURES - {"fleet"},
    )
    far = replace(near, name=f"remote-{name}", title=f"{near.title}, +{loads.RTT_MS} ms", rtt_ms=loads.RTT_MS)
    many = {"BENCH_POOL": "asyncio", "BENCH_SLOTS": str(loads.FLEET_SLOTS)}
    return (
        near,
        far,
        replace(
            far,
            name=f"fleet-{name}",
            title=f"{far.title}, asyncio",
            measures=frozenset({"fleet"}),
            variables=MappingProxyType({**near.variables, **many}),
        ),
    )


_LOADS = tuple(
    sorted(
        (
            *_under_load("postgresql", "callboard", "postgresql", "callboard"),
            *_under_load("dbos", "dbos", "postgresql", "DBOS"),
            *_under_load("mysql", "callboard", "mysql", "callboard"),
            *_under_load("redis", "callboard", "redis", "callboard"),
        ),
        key=lambda one: one.rtt_ms,
    )
)
_ASYNC = MappingProxyType({"BENCH_POOL": "asyncio", "BENCH_SLOTS": str(calls.SLOTS)})
_CALLS = (
    *(
        Contender(
            f"calls-{place}",
            f"callboard, {place}",
            "callboard_calls",
            "callboard",
            place,
            "callboard",
            _ASYNC,
            calls.MEASURES,
        )
        for place in _STORES
    ),
    Contender("calls-restate", "Restate", "restate_calls", "restate", RESTATE, "restate-sdk", measures=calls.MEASURES),
    Contender("calls-dbos", "DBOS, postgresql", "dbos_calls", "dbos", "postgresql", "dbos", measures=calls.MEASURES),
)
_APPS = tuple(
    Contender(
        f"app-{name}{suffix}",
        title + setting,
        "celery_tasks",
        package,
        "redis-everysec",
        package,
        MappingProxyType({"BENCH_ACKS_LATE": late}),
        frozenset({APP}),
    )
    for suffix, setting, late in (("", "", ""), ("-late", ", `acks_late`", "1"))
    for name, title, package in (("node", "callboard", "callboard"), ("worker", "Celery's worker", "celery"))
)


def _steady(name: str, title: str, package: str, pool: str = "", **fields: object) -> Contender:
    """Return a contender for steady.py: on PostgreSQL at 100 jobs a second, unless `fields` say otherwise."""
    contender = Contender(
        f"steady-{name}",
        title,
        f"{package}_steady",
        package,
        "postgresql",
        {"awa": "awa-pg"}.get(package, package),
        MappingProxyType({"BENCH_POOL": pool, "BENCH_SLOTS": str(steady.SLOTS)}),
        frozenset({steady.LIGHT.name}),
        nodes=steady.NODES,
    )
    return replace(contender, **fields)


_WITH_BURST = frozenset({steady.LIGHT.name, steady.BURST.name})
_CELERY_APP = {
    "module": "celery_steady",
    "place": "redis",
    "measures": frozenset({steady.LIGHT.name, steady.BUSY.name}),
}
_COROUTINES = (
    _steady("asyncio", "callboard, asyncio", "callboard", "asyncio", measures=_WITH_BURST | {steady.TENANTS.name}),
    _steady("oban", "oban-py", "oban", measures=_WITH_BURST),
    _steady("pgqueuer", "PgQueuer", "pgqueuer"),
    _steady("awa", "awa", "awa"),
)
ORDINARY_DAY = (
    *_COROUTINES,
    _steady("process", "callboard, process", "callboard", "process"),
    _steady("far-asyncio", "callboard, asyncio", "callboard", "asyncio", rtt_ms=loads.RTT_MS),
    _steady("far-process", "callboard, process", "callboard", "process", rtt_ms=loads.RTT_MS),
    _steady("far-oban", "oban-py", "oban", rtt_ms=loads.RTT_MS),
    _steady("redis", "callboard, process", "callboard", "process", place="redis"),
    _steady("celery-node", "callboard node --celery", "callboard", "node", **_CELERY_APP),
    _steady("celery-worker", "Celery's worker on callboard", "callboard", "worker", **_CELERY_APP),
    _steady("celery-redis", "Celery's worker", "celery", "redis", **_CELERY_APP),
)
_SNAPSHOTS = tuple(
    replace(one, name=one.name.replace("steady", "snapshot"), measures=frozenset({steady.SNAPSHOT.name}))
    for one in _COROUTINES
)
_SLOW = {"arq", "saq", "celery-threads", "rq", "rq-simple"}
"""Never the best at anything on Redis: how it syncs makes no difference to the goals."""
CONTENDERS = (
    *_BARE,
    _LIST,
    *_OURS,
    _FOUR,
    _APART,
    *_REDIS_PEERS,
    *_OTHER_PEERS,
    *_FOREIGN_PEERS,
    *_HUNDRED,
    *_REAL,
    *_LOADS,
    *_CALLS,
    *_APPS,
    *ORDINARY_DAY,
    *_SNAPSHOTS,
    *(_everysec(one) for one in (*_OURS[:2], *_REDIS_PEERS) if one.name not in _SLOW),
)
BY_NAME = {one.name: one for one in CONTENDERS}
SCRIPTS = ("growth", "leader", "failover", "idle", "startup", "streams", "backlogs", "keys", "sleepers", "api")
"""The scripts that a run includes beside the contenders."""


def groups_of(names: Iterable[str]) -> set[str]:
    """Return the groups of these contenders and scripts. A script has its own table, so it is its own group."""
    return {BY_NAME[name].group if name in BY_NAME else name for name in names}


def chosen(only: str) -> list[str]:
    """The contenders and scripts that `--only` names; if it is empty, all but the open snapshots.

    A whole name, `@PLACE` for all contenders on that, or else a part of contenders' names.

    Raises:
        SystemExit: Raised when a part fits nobody.
    """
    every, found = [*SCRIPTS, *BY_NAME], set[str]()
    for part in filter(None, map(str.strip, only.split(","))):
        named = [part] if part in every else [one.name for one in CONTENDERS if _matches(one, part)]
        if not named:
            raise SystemExit(f"--only {part}: no such contender; there are {', '.join(every)}")
        found.update(named)
    return [name for name in every if name in found or not (found or BY_NAME.get(name) in _SNAPSHOTS)]


def _matches(one: Contender, part: str) -> bool:
    if one in _SNAPSHOTS:  # each takes over five minutes
        return part.startswith("snapshot") and part in one.name
    return part in one.name or part == f"@{one.place}"
