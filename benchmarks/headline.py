"""What a plain `make bench` measures: all that RESULTS.md and the README show."""

from __future__ import annotations

from dataclasses import replace

from contenders import APP, BATCHED, BY_NAME, CONTENDERS, ORDINARY_DAY, SHORT

LIMIT_S = 1_560.0
"""No trial begins that is likely to end later."""
SCRIPTS = ("leader", "failover", "idle", "startup")
ENGINES = ("calls-postgresql", "calls-restate", "calls-dbos")
QUEUES = {
    "redis": (
        "callboard-redis-process",
        "callboard-redis-thread",
        "dramatiq",
        "huey-redis",
        "saq",
        "celery-prefork",
        "rq-simple",
        "bullmq",
    ),
    "postgresql": (
        "callboard-postgresql-process",
        "oban",
        "pgqueuer",
        "awa",
        "procrastinate",
        *(one.name for one in BATCHED),
        "graphile-default",
        "graphile",
    ),
    "sqlite": ("callboard-sqlite-process", "huey-sqlite"),
}
APPS = tuple(one.name for one in CONTENDERS if one.group == APP)
ONCE = frozenset(
    {"callboard-redis-thread", "saq", "celery-prefork", "rq-simple", "bullmq", "procrastinate", "graphile"}
    | {"steady-awa", "steady-redis", "awa", "graphile-default"}
)
"""Measured in the first turn only: they are seldom or never part of a ratio of rates or times."""
_ON_REDIS = SHORT | {"sleep 10 ms"}
_LOADS = {
    "load": frozenset({"backlog plain", "backlog keys", "backlog steps", "reply asleep"}),
    "remote": frozenset({"backlog steps"}),
}
PLAN = (
    *ORDINARY_DAY,
    *(BY_NAME[name] for name in ENGINES),
    *(
        replace(BY_NAME[f"{prefix}-{who}"], only_loads=names)
        for prefix, names in _LOADS.items()
        for who in ("postgresql", "dbos")
    ),
    *(
        replace(BY_NAME[name], measures=BY_NAME[name].measures & (_ON_REDIS if place == "redis" else SHORT))
        for place, names in QUEUES.items()
        for name in names
    ),
    *(BY_NAME[name] for name in APPS),
)
"""In the order of a turn, so the time limit cuts the last ones first."""
