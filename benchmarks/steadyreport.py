"""The section on an ordinary day, for both kinds of report."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import measure
from contenders import BY_NAME
from steady import BEFORE_SNAPSHOT, BURST, BUSY, COLUMNS, LIGHT, SNAPSHOT, TENANTS, Load

if TYPE_CHECKING:
    from results import Cells, Results


class Table(NamedTuple):
    """The contenders that are compared under one load."""

    title: str
    load: Load
    ours: tuple[str, ...]
    peers: tuple[str, ...] = ()


_CELERY = (("steady-celery-node", "steady-celery-worker"), ("steady-celery-redis",))
_SNAPSHOTS = (("snapshot-asyncio",), ("snapshot-oban", "snapshot-pgqueuer", "snapshot-awa"))
POSTGRESQL = Table(
    "PostgreSQL, 100 jobs/s",
    LIGHT,
    ("steady-asyncio", "steady-process"),
    ("steady-oban", "steady-pgqueuer", "steady-awa"),
)
QUIET = Table("PostgreSQL, 100 jobs/s after a quiet minute", BURST, ("steady-asyncio",), ("steady-oban",))
FAR = Table(
    "PostgreSQL 2 ms away, 100 jobs/s", LIGHT, ("steady-far-asyncio", "steady-far-process"), ("steady-far-oban",)
)
CELERY = Table("a Celery app on Redis, 100 tasks/s", LIGHT, *_CELERY)
BUSY_CELERY = Table("a Celery app on Redis, 400 tasks/s", BUSY, *_CELERY)
TABLES = (
    POSTGRESQL,
    QUIET,
    FAR,
    Table("PostgreSQL, 100 jobs/s of 50 tenants", TENANTS, ("steady-asyncio",)),
    Table("Redis, 100 jobs/s", LIGHT, ("steady-redis",)),
    CELERY,
    BUSY_CELERY,
    Table("PostgreSQL, 50 jobs/s, before a snapshot", BEFORE_SNAPSHOT, *_SNAPSHOTS),
    Table("the same at the snapshot's end", SNAPSHOT, *_SNAPSHOTS),
)
_TEXT = """\
One program pushes jobs one by one, at the same random times for every queue. Three nodes have eight slots each, and a
job sleeps for 20 ms. A wait lasts from the planned time of the push to the job's first line. Statements, commits and
CPU are those of one job, idle work included. Statements include those within functions and scripts. On Redis they are
commands, and commits are writes to its log. The peers on PostgreSQL run coroutines, as callboard's `asyncio` executor
does. `process` is its default executor. The Celery app has a process for each slot, and stores no results."""


def section(results: Results, losses: Cells = frozenset()) -> str:
    """Return the section as Markdown, without the tables that were not measured."""
    tables = [
        measure.table([table.title, *COLUMNS.values()], rows)
        for table in TABLES
        if (rows := _rows(results, table, losses))
    ]
    return "\n\n".join(["## An ordinary day", _TEXT, *(tables or ["Not measured in this run."])])


def _rows(results: Results, table: Table, losses: Cells) -> list[list[str]]:
    rows = []
    for name in (*table.ours, *table.peers):
        metrics = [f"{table.load.name} {unit}" for unit in COLUMNS]
        if any(results.of(name, metric) for metric in metrics):
            title = f"**{BY_NAME[name].title}**" if name in table.ours else BY_NAME[name].title
            rows.append([title, *(cell(results, name, metric, losses) for metric in metrics)])
    return rows


def cell(results: Results, name: str, metric: str, losses: Cells, digits: int | None = None) -> str:
    """Return a contender's median and range, marked if it is a loss."""
    values = results.of(name, metric)
    text = measure.spread(values, measure.digits_for(values) if digits is None else digits)
    return measure.marked(text, is_loss=(name, metric) in losses)
