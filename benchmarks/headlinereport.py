"""The published RESULTS.md: the figures of headline.py, for someone who compares."""

from __future__ import annotations

from typing import TYPE_CHECKING

import calls
import measure
import report
import steady
import steadyreport
import summary
from contenders import APP, BY_NAME, groups_of
from headline import ENGINES, QUEUES
from summary import Figure

if TYPE_CHECKING:
    from pathlib import Path

    from results import Cells, Results

PLOTS = tuple(plot for plot in report.PLOTS if plot[1] in {"drain", "latency", "memory"})
_STORES = {"redis": "Redis", "postgresql": "PostgreSQL", "sqlite": "SQLite"}
_QUEUE_COLUMNS = (
    ("backlog: empty jobs/s", "drain noop", 0),
    ("backlog: jobs/s of 10 ms", "drain sleep 10 ms", 0),
    ("bulk pushes/s", "bulk push", 0),
    ("single pushes/s", "single push", 0),
    ("push to start, p50, ms", "idle p50", 1),
    ("PSS, MiB", "pss", 0),
)
_LOAD_COLUMNS = (
    ("backlog: steps/s", "backlog steps rate", 0),
    ("commits a step", "backlog steps commits", 2),
    ("CPU a step, ms", "backlog steps cpu", 1),
    ("backlog: empty jobs/s", "backlog plain rate", 0),
    ("jobs/s with 100 keys", "backlog keys rate", 0),
    ("reply, p50, ms", "reply asleep ms", 1),
)
_CALL_COLUMNS = {"rate": "calls/s", "ms": "p50, ms", "cpu": "CPU, ms", "statements": "statements", "commits": "commits"}
_PAGE = """\
# Results

`make bench` gives callboard and its peers the same work, and writes this page. [How to run it, and what makes it
fair](README.md). Engines promise different things, which no figure shows: see the [comparison](../docs/index.md).

## Wins and losses

The main figures beside the best other for Python, and four of the largest losses. They are rounded medians, on
PostgreSQL and with the default executor unless a row says otherwise; \\* marks a single measurement, and *level* is
within a tenth. The longer your jobs, the less these matter. A backlog's rate says how fast workers get through jobs
that already wait, not how fast you can push. For the backlog from single pushes, the others count with theirs from a
bulk push.{without_backlog}

{summary}

In the tables below, ▼ marks each figure in which callboard is over a tenth behind a peer.
[The method](#method) says which version each part has measured.

{ordinary_day}

## Call and wait

{calls_text}

{calls}

## Backlogs, pushes, latency and memory

Ten slots; `process` is callboard's default executor. For jobs/s, a backlog is pushed in bulk, and then the workers
start. Jobs of 10 ms sleep. Latency and memory are those of idle workers; PSS counts shared memory once.
callboard stores jobs that are [pushed together](../docs/jobs/pushing.md#bulk-enqueue) in one row. If you push one \
by one, go by
[the next section](#single-jobs-and-steps).

{queues}

{plots}

## Single jobs and steps

Ten slots. A backlog is pushed job by job to stopped workers, and timed until the store has every end. A job has ten
steps, and a key lets one job run at a time. A reply is to a message for a job that has waited 1.5 s: callboard's has
given up its slot by then, while DBOS's keeps its thread. DBOS polls its queue every 10 ms instead of every second.
With *+2 ms*, a proxy delays each round trip. callboard's leases are raised to minutes, to outlast the stop.

{loads}

## A Celery app on callboard

{app_text}

{app}

{failover}

{idle}

{start}

{one_leader}

## Method

Contenders take turns (at most {repetitions}), beside their servers. Tables show the median and, in brackets,
the range. Every server syncs a write before it answers, except under the Celery app's backlog. Counts repeat from run
to run; on a shared host, rates can differ by a factor of five, so compare only those of one table.

{parts}

Versions: {versions}.

`make bench ARGS=--all` measures more queues, stores and loads.

## Measured separately

`make bench` does not renew these. Unless noted, they are of version 1.5.0 (commit 85691010), on Python 3.11
and two cores.

**Batched functions.** 320 concurrent requests each push a job and await it. The job embeds 8 to 12 words with
all-MiniLM-L6-v2 (ONNX, one thread). Medians and ranges of five turns, by `benchmarks/batching.py --turns 5`. The model
pads each text to the longest of its batch, so with long or uneven texts a CPU may save nothing. No GPU was measured.

| jobs | model calls | CPU of the node and PostgreSQL, s | commits |
|---|---|---|---|
| unbatched, `process`, 2 slots | 320 | 2.26 (2.12-2.62) | 315 |
| unbatched, `thread`, 32 slots | 320 | 2.22 (2.08-2.50) | 334 |
| `size=32, wait=0.01`, `thread`, 32 slots | 22 | 0.95 (0.92-1.08) | 120 |
| the same with `acall` and `asyncio` | 21 | 0.89 (0.87-0.99) | 100 |

**Start methods.** A node with four slots whose app uses pandas takes 132 MiB forked, and 259 MiB spawned. That is the
sum of `Pss` in `/proc/PID/smaps_rollup` after eight small jobs on SQLite, and the median of three starts.

**What a limit delivers.** With free slots, spare CPU and jobs of 100 ms on PostgreSQL, a key uses 99 % of its rate,
and 98 % of a limit of 3 or 20. A limit of 1 is unused for about 6 ms after each job, and delivers 94 %. Each was
measured once, by `make day ARGS="rate limit1 limit3 limit20"`, and is within two points of that on three nodes.

**Pushes that meet, on a slow disk.** Of version 2.0.0.dev0 (commit 6bd74c4ca) beside 1.5.0, both on Python 3.14.
PostgreSQL has a `commit_delay` of 3 ms and `commit_siblings=0`, and one node has 50 `asyncio` slots. Each thread pushes
empty jobs for two seconds. The table has the median pushes a second of three turns, which differ by up to 42 %.

| pushing | 2.0.0.dev0 | 1.5.0 |
|---|---|---|
| 2 threads | 428 | 420 |
| 4 threads | 775 | 844 |
| 8 processes | 1,104 | 1,290 |
| 2 threads, through PgBouncer | 244 | 280 |
| 8 processes, through PgBouncer | 380 | 438 |

**Cron entries.** Of version 2.0.0.dev0, by `benchmarks/cron_entries.py 1000 100000` on SQLite. Each cell has the
thread's CPU time and the SQL statements, as medians of nine calls on a busy machine with two cores. An idle leader
checks every ten seconds.

| | 1,000 entries | 100,000 entries |
|---|---|---|
| an idle leader's check | 0.7 ms, 13 | 1.0 ms, 13 |
| a check with one tick | 3.6 ms, 38 | 3.5 ms, 38 |
| reading a page of 100 | 4.0 ms, 15 | 3.8 ms, 15 |
| `put` | 2.9 ms, 23 | 2.6 ms, 23 |
| indexing entries of 1.5.0, once (one call) | 59 ms | 8.1 s |
"""


def write(results: Results, folder: Path) -> None:
    """Write the page and its plots into a folder."""
    report.write_plots(results, folder, PLOTS)
    (folder / "RESULTS.md").write_text(page(results))


def page(results: Results) -> str:
    """Return the page as Markdown."""
    versions = results.about["servers"] | results.about["versions"]
    rows = _day_figures() | _call_figures(results) | _backlog_figures()
    cells = [figure._replace(title=f"{row}: {figure.title}") for row, figures in rows.items() for figure in figures]
    losses = frozenset((figure.ours, figure.measure) for figure in summary.losses(results, cells))
    text = _PAGE.format(
        summary=summary.table(results, summary.selection(results, cells)),
        without_backlog=summary.without_backlog(results),
        ordinary_day=steadyreport.section(results, losses),
        failover=report.failover(results),
        idle=report.idle(results),
        start=report.start(results),
        one_leader=report.one_leader(results),
        calls_text=report.CALLS_TEXT,
        calls=_calls(results, losses),
        queues="\n\n".join(
            _table(results, losses, _STORES[place], names, _QUEUE_COLUMNS) for place, names in QUEUES.items()
        ),
        plots="\n".join(f"![{title}](plots/{file}.svg)" for _, file, title, _ in PLOTS),
        loads=_table(
            results,
            losses,
            "PostgreSQL",
            ("load-postgresql", "load-dbos", "remote-postgresql", "remote-dbos"),
            _LOAD_COLUMNS,
        ),
        app_text=report.APP_TEXT,
        app=report.table(results, "", report.APP_HEAD, report.APP_COLUMNS, group=APP, losses=losses),
        repetitions=results.about["repetitions"],
        parts=measure.table(
            ["parts", "begun, UTC", "version", "commit", "load at the start", "machine"],
            [
                [
                    ", ".join(sorted(groups_of(part["names"]))),
                    part["started"],
                    part["version"],
                    part["commit"],
                    f"{part['load']:.1f}",
                    part["machine"],
                ]
                for part in results.parts
            ],
        ),
        versions=", ".join(f"{name} {versions[name]}" for name in sorted(versions.keys() - {"redis-everysec"})),
    )
    return "\n".join([text, *report.missing(results)])


def _day_figures() -> dict[str, list[Figure]]:
    """Return a figure for each of callboard's cells in the tables of an ordinary day, by row."""
    return {
        f"{table.title} ({BY_NAME[ours].title})": [
            Figure(title, ours, table.peers, f"{table.load.name} {unit}", less=True)
            for unit, title in steady.COLUMNS.items()
        ]
        for table in steadyreport.TABLES
        for ours in table.ours
    }


def _call_figures(results: Results) -> dict[str, list[Figure]]:
    """Return the same for the tables of calls."""
    rows = [(f"`{load.name}`, {calls.MANY} callers", load, calls.MANY) for load in calls.LOADS]
    rows += [(f"`{load.name}`, one caller", load, 1) for load in calls.LOADS]
    rows.append((calls.GATHER.title, calls.GATHER, results.about["size"]["single"]))
    return {
        row: [
            Figure(title, ENGINES[0], ENGINES[1:], calls.metric(load.name, count, unit), less=unit != "rate")
            for unit, title in _CALL_COLUMNS.items()
        ]
        for row, load, count in rows
    }


def _backlog_figures() -> dict[str, list[Figure]]:
    """Return the same for the tables of backlogs."""
    app_columns = [(title, *column) for title, column in zip(report.APP_HEAD[1:], report.APP_COLUMNS, strict=True)]
    rows = [
        ("single jobs and steps", "load-postgresql", ("load-dbos",), _LOAD_COLUMNS),
        ("single jobs and steps, +2 ms", "remote-postgresql", ("remote-dbos",), _LOAD_COLUMNS),
        ("backlog of a Celery app", "app-node", ("app-worker",), app_columns),
        ("backlog of a Celery app, `acks_late`", "app-node-late", ("app-worker-late",), app_columns),
    ]
    for names in QUEUES.values():
        peers = tuple(name for name in names if BY_NAME[name].environment != "callboard")
        rows += [(BY_NAME[ours].title, ours, peers, _QUEUE_COLUMNS) for ours in names if ours not in peers]
    return {
        row: [Figure(title, ours, peers, name, less="/s" not in title) for title, name, _ in columns]
        for row, ours, peers, columns in rows
    }


def _table(
    results: Results, losses: Cells, store: str, names: tuple[str, ...], columns: tuple[tuple[str, str, int], ...]
) -> str:
    """Tabulate these contenders, without empty rows and columns."""
    columns = tuple(column for column in columns if any(results.of(name, column[1]) for name in names))
    rows = [
        [
            report.title_of(BY_NAME[name]).replace(f", {store}", "").replace(f", {store.lower()}", ""),
            *(steadyreport.cell(results, name, metric, losses, digits) for _, metric, digits in columns),
        ]
        for name in names
        if results.values.get(name)
    ]
    return measure.table([store, *(column[0] for column in columns)], rows) if rows else f"{store} was not measured."


def _calls(results: Results, losses: Cells) -> str:
    if not any(map(results.values.get, ENGINES)):
        return report.NOT_MEASURED
    children = results.about["size"]["single"]
    many = [
        _call_row(results, losses, f"`{load.name}`: {load.title}", load, calls.MANY, "rate") for load in calls.LOADS
    ]
    lone = [_call_row(results, losses, f"`{load.name}`", load, 1, "ms") for load in calls.LOADS]
    lone.append(_call_row(results, losses, f"{children:,} {calls.GATHER.title}", calls.GATHER, children, "ms"))
    engines, costs = ["callboard", "Restate", "DBOS"], ["CPU, ms", "statements", "commits"]
    return "\n\n".join(
        [
            measure.table([f"{calls.MANY} callers, calls/s", *engines, "p50, ms", *costs], many),
            measure.table(["one caller, p50, ms", *engines, "calls/s", *costs], lone),
            "The last four columns have callboard / Restate / DBOS. Costs are those of one call.",
        ]
    )


def _call_row(results: Results, losses: Cells, title: str, load: calls.Load, count: int, first: str) -> list[str]:
    def medians(unit: str) -> str:
        metric = calls.metric(load.name, count, unit)
        values = (results.median(name, metric) for name in ENGINES)
        text = " / ".join("-" if value is None else f"{value:,.{measure.digits_for([value])}f}" for value in values)
        return measure.marked(text, is_loss=(ENGINES[0], metric) in losses)

    return [
        title,
        *(steadyreport.cell(results, name, calls.metric(load.name, count, first), losses) for name in ENGINES),
        *(medians(unit) for unit in _CALL_COLUMNS if unit != first),
    ]
