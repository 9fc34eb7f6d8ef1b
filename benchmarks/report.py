"""The report of a run with --all or --only: every table that the benchmarks have."""

from __future__ import annotations

from typing import TYPE_CHECKING

import calls
import loadreport
import measure
import plot
import steadyreport
import summary
from contenders import APP, BY_NAME, CALLS, CONTENDERS, LOADS, MAIN, MYSQL, Contender
from realwork import SHAPES, WAITS
from works import HTTP, WORKS

if TYPE_CHECKING:
    from pathlib import Path

    from results import Cells, Results

PLACES = (
    ("redis", "Redis that writes to the disk before it answers"),
    ("sqlite", "SQLite"),
    ("postgresql", "PostgreSQL"),
    ("mariadb", "MariaDB"),
    ("redis-everysec", "Redis that writes to the disk each second"),
)
PLOTS = (
    ("drain noop", "drain", "Drain of no-op jobs", "jobs/s"),
    ("bulk push", "push", "Bulk push", "jobs/s"),
    ("idle p50", "latency", "Idle latency, push to start, p50", "ms"),
    ("pss", "memory", "Memory of the workers (PSS)", "MiB"),
    ("cpu sleep 10 ms", "cpu", "CPU of the workers for a job of 10 ms of sleep", "ms"),
)
NOT_MEASURED = "Not measured in this run."
_RATES = (("drain noop", 0), ("bulk push", 0), ("single push", 0), ("worker cpu", 3), ("server cpu", 3))
_RATES_HEAD = [
    "",
    "drain, jobs/s",
    "bulk push, jobs/s",
    "single push, jobs/s",
    "workers' CPU, s per 1,000",
    "server's CPU, s per 1,000",
]
_IDLE = (("idle p50", 2), ("idle p95", 2), ("idle p99", 2), ("cpu idle", 2), ("rss", 0), ("pss", 0), ("processes", 0))
_IDLE_HEAD = ["", "p50, ms", "p95, ms", "p99, ms", "workers' CPU, ms per job", "RSS, MiB", "PSS, MiB", "processes"]
_WORK = (*((f"drain {work.name}", 0) for work in WORKS), ("later", 0))
_WORK_HEAD = ["jobs/s", *(work.title for work in WORKS), "scheduling for later"]
_CPU = tuple((f"cpu {work.name}", 2) for work in WORKS)
_CPU_HEAD = ["ms of CPU per job", *(work.title for work in WORKS)]
_HTTP = ((f"drain {HTTP.name}", 0), (f"cpu {HTTP.name}", 2))
_HTTP_HEAD = ["", "jobs/s", "workers' CPU, ms per job"]
_WORK_TEXT = """\
Ten jobs at a time. On two cores, at most 2,000 jobs/s of 1 ms of computing are possible, and 200 of 10 ms; of sleeping
jobs 10,000, 1,000 and 100."""
_CPU_TEXT = """\
The CPU time of all worker processes for one job, the job's own work included."""
_REAL_TABLES = (
    *(
        ([unit, *(shape.title for shape in SHAPES)], tuple((f"{name} {shape.name}", digits) for shape in SHAPES))
        for unit, name, digits in (
            ("jobs or steps/s", "real", 0),
            ("ms of CPU for each", "real cpu", 2),
            ("pushes/s", "real push", 1),
        )
    ),
    (["idle, p50, ms", *WAITS.values()], tuple((f"real {name}", 1) for name in WAITS)),
)
_REAL_TEXT = """\
Empty jobs are pushed one by one while the workers are stopped. Timing starts when they resume. CPU is that of the
workers and the server, until half a second after the last job. A key lets one job run at a time. `process` is
callboard's default executor. DBOS polls its two queues every 10 ms, and its waits keep their thread;
callboard's give up the slot, except for a [short child](../docs/durable/sagas.md#child-jobs)."""
_ADMISSION_TEXT = """\
Two baselines show what keys and tenants cost at least. *No admission* runs plain jobs, but assigns no more at a time
than 100 with keys, or 1,000 with tenants.
*Bare admission* runs the real
jobs under the same caps, with a leader that only makes them ready, without fencing, fairness or a record."""
_BYTES = (("bytes", 0),)
_BYTES_HEAD = ["", "bytes of a waiting job"]
_BYTES_TEXT = """\
By how much an empty store grows for each no-op job of a bulk push: on Redis the memory without buffers, elsewhere the
pages of all tables and indexes. In callboard, a job that is pushed alone
[takes far more](../docs/reference/servers.md#single-jobs-in-redis)."""
_PARTS_HEAD = ["begun, UTC", "commit", "seed", "load", "command"]
_PARTS_TEXT = """\
These results were measured in parts, one after the other. Where a later part measured a queue again, only that one
counts."""
_MYSQL_TEXT = """\
The work of the sections above, with MySQL's default TLS and synced binary log. It also runs the
[production loads](#production-loads)."""
_HTTP_TEXT = """\
Each job calls a server of this machine, which answers after 100 ms. A hundred run at a time, so at most 1,000 jobs/s
are possible."""
STREAMS_HEAD = [
    "",
    "1 stream: p50, ms",
    "p99, ms",
    "100 streams of 10 pieces/s: p50, ms",
    "p99, ms",
    "100 streams at full speed, pieces/s",
    "CPU for 1,000 of those, s",
]
BACKLOGS_HEAD = [
    "store",
    "backlog",
    "one of its jobs: with a tenth of it, us",
    "with all, us",
    "ratio",
    "a plain job beside it: with a tenth, us",
    "with all, us",
    "ratio",
]
_BACKLOGS_TEXT = """\
The leader's and a node's store calls for one job, in rounds of 10 or 20 jobs. At a ratio of 1, a job takes no
longer in a backlog that is ten times as large. The two sizes take turns."""
SLEEPERS_HEAD = [
    "store",
    "sleeping jobs",
    "idle node with 50, % of a core",
    "with all",
    "push to start, all / 50",
    "`send` to the next line, all / 50",
]
APP_HEAD = ["runs on", "tasks/s", "CPU a task, ms", "pushes/s", "CPU a push, ms", "PSS, MiB"]
APP_COLUMNS = (("app rate", 0), ("app cpu", 2), ("app push", 0), ("app push cpu", 2), ("app pss", 0))
APP_TEXT = """\
The same app on Celery's prefork worker and on [a node](../docs/integrations/celery.md), each with four \
processes and no results,
drains a backlog of empty tasks. One Redis, which syncs each second, is broker or store. CPU includes the server's."""
CALLS_TEXT = """\
The callers are tasks of one async program. Each starts a job, waits for its result, checks it, and calls again.
callboard has one node with 200 `asyncio` slots. Restate has its own server with four partitions, and one Python worker
on Granian. DBOS runs inside the caller, without a queue, and has no state by key. CPU is that of program, worker and
server. Statements and commits are counted by the database."""
_CALL_UNITS = ("calls/s", "p50, ms", "CPU, ms", "statements", "commits")
_SCRIPTS = (
    (
        "keys",
        "A limit beside slots",
        ["store", "20 slots, jobs/s", "a limit of 20, jobs/s", "ratio"],
        """\
Two nodes run jobs of 80 ms: in turns on 20 slots, and under a
[limit key](../docs/reference/jobs.md#brief-jobs) that lets 20
run. At a ratio of 1, the limit is fully used.""",
    ),
    (
        "sleepers",
        "Jobs that sleep",
        SLEEPERS_HEAD,
        """\
One node with its defaults, first with 50 sleeping durable jobs and then with many. CPU is that of the node's own
process. The ratios compare medians of 50 latencies.""",
    ),
    (
        "streams",
        "Streams",
        STREAMS_HEAD,
        """\
Async jobs of one worker process emit small pieces within a step, on PostgreSQL. Another process reads all streams, and
checks that each is complete and in order. Times are from `emit` to that reader. CPU is that of worker, reader and
server. DBOS's client listens for notifications, which is not its default. Its write returns after the commit;
callboard's `emit` returns at once, and a process commits its pieces together.""",
    ),
    (
        "api",
        "The HTTP API",
        [
            "store",
            "pushes/s, 1 client",
            "16 clients",
            "RSS in MiB, 1 stream",
            "1,000 streams",
            "their CPU when idle",
            "store connections",
        ],
        "One `callboard api` server. Each open stream follows another job.",
    ),
)
_ADMISSION_BASELINES = {"capped_peer", "admitting_peer"}
_GROWTH_HEAD = ["store", "the big store holds", "small, ms", "big, ms", "big / small", "the same at p95"]
TENFOLD_HEAD = ["store", "what there is more of", "what is measured", "1 x", "10 x", "100 x", "last / first"]
"""Rows of growth.py, too; they have a column more."""

_ABOUT = """\
`make bench` gives all queues the same work, and writes this page from `results.json`.
[How to run it, and what makes it fair](README.md).

| | |
|---|---|
| machine, unless a section names another | {machine} |
| measured | {started} to {ended} UTC, commit {commit}, seed {seed} |
| load of the machine | {load:.1f} at the start, {load_end:.1f} at the end; about 2 is this run's own |
| command | {command} |
| servers | {all_servers} |
| other queues | {all_versions} |

{tables} All queues run ten jobs at a time, unless a section says otherwise.

- **Drain**: all jobs are pushed, then the workers start. Jobs per second, from the first start to the last completion.
- **Idle latency**: {pings} pushes to idle workers, or as many as ten seconds have time for, one at a time, until the
  job starts.
- **Bare limit**: a minimal program on the same store, with an entry for each job and none of a queue's guarantees.
- **RSS** counts shared memory in each process, and **PSS** counts it once.

On a machine that others use too, a ratio can differ by a factor of two from one run to the next."""
_GROWTH_TEXT = """\
Does a full store slow the leader down? Medians of assigning 100 jobs in a small store with 1,000 waiting jobs, and in
one that fills up."""

_TENFOLD_TEXT = """\
The cost of one job, tick or node at ten and a hundred times the size, which is in brackets. The last column is 1 if
size makes no difference."""


_LEADER_HEAD = [
    "nodes",
    "jobs a round",
    "decision, ms",
    "decision, jobs/s",
    "survey, ms",
    "assign, ms",
    "assigned, jobs/s",
    "Redis's CPU, us a job",
    "idle nodes: calls/s",
    "Redis's CPU for them, % of a core",
]
_LEADER_TEXT = """\
How many single jobs can one leader assign? Medians on one Redis, with simulated nodes of 10 slots each, for 10 of 100
queues. Only the leader's rounds are timed. With one node a round has at most 20 jobs, so that row is not the leader's
limit. [Why there is one leader](../docs/internals/leader.md#one-leader)."""
_IDLE_TEXT = """\
One node with the default settings and a cron entry that is not due, counted by the server for a minute after a quiet
one. Redis's figure includes the commands within scripts, which some providers bill. PostgreSQL does not count a
prepared `BEGIN` or `COMMIT`, nor MariaDB the checks within its wait for notifications."""
_START_TEXT = """\
On PostgreSQL, with compiled files. A new program defines a job, connects and pushes; its interpreter's own start is
left out. Then a default node starts, and the CPU of all its processes counts until that job's first line. Its figures
include the launcher that ends it with the benchmark."""
_FAILOVER_TEXT = """\
The time until the store has accepted another leader, among three idle nodes with a lease of 2 s. The default lease is
5 s. A lost leader is frozen, so the others wait for its lease to end. One that stops gets SIGTERM, which is measured
once. Beside etcd, Consul and ZooKeeper, the store is PostgreSQL."""


def write(results: Results, folder: Path) -> None:
    """Write the page and its plots into a folder."""
    write_plots(results, folder, PLOTS)
    (folder / "RESULTS.md").write_text(page(results))


def write_plots(results: Results, folder: Path, plots: tuple[tuple[str, str, str, str], ...]) -> None:
    """Write these of PLOTS below a folder."""
    (folder / "plots").mkdir(parents=True, exist_ok=True)
    for name, file, title, unit in plots:
        (folder / "plots" / f"{file}.svg").write_text(plot.dots(title, unit, _plot_rows(results, name)))


def page(results: Results) -> str:
    """The page as Markdown."""
    parts = [
        "# Results",
        "",
        "## Wins and losses",
        "",
        summary.table(results),
        "",
        "## Method",
        "",
        *_about(results),
        "",
        steadyreport.section(results),
        "",
        "## No-op jobs",
        "",
        *[f"![{title}](plots/{file}.svg)" for _, file, title, _ in PLOTS[:2]],
        "",
    ]
    for place, title in PLACES:
        parts += [f"### {title}", "", table(results, place, _RATES_HEAD, _RATES), ""]
    parts += [
        "## Idle: push to start, and memory",
        "",
        f"![{PLOTS[2][2]}](plots/latency.svg)",
        f"![{PLOTS[3][2]}](plots/memory.svg)",
        "",
        table(results, "", _IDLE_HEAD, _IDLE),
        "",
        "## Other work",
        "",
        *_WORK_TEXT.splitlines(),
        "",
        table(results, "", _WORK_HEAD, _WORK),
        "",
        "### CPU for each job",
        "",
        *_CPU_TEXT.splitlines(),
        "",
        f"![{PLOTS[4][2]}](plots/cpu.svg)",
        "",
        table(results, "", _CPU_HEAD, _CPU),
        "",
        "### HTTP calls",
        "",
        *_HTTP_TEXT.splitlines(),
        "",
        table(results, "", _HTTP_HEAD, _HTTP),
        "",
        *_real(results),
        *_loads(results),
        *_calls(results),
        *_scripts(results),
        "## A Celery app on callboard",
        "",
        APP_TEXT,
        "",
        *_origin(results, APP),
        table(results, "", APP_HEAD, APP_COLUMNS, group=APP),
        "",
        "## Bytes",
        "",
        *_BYTES_TEXT.splitlines(),
        "",
        table(results, "", _BYTES_HEAD, _BYTES),
        "",
        *_mysql(results),
        *_own(results),
        *missing(results),
        *_commands(results),
        *_parts(results),
    ]
    return "\n".join(parts)


def _origin(results: Results, group: str) -> list[str]:
    commit, machine = results.origin(group, "commit"), results.origin(group, "machine")
    other = f" on another machine, so compare within this section only: {machine}"
    return (
        [f"Measured at commit {commit}{'' if results.origin(MAIN, 'machine') in {'', machine} else other}.", ""]
        if commit
        else []
    )


def _mysql(results: Results) -> list[str]:
    layouts = (
        (_RATES_HEAD, _RATES),
        (_IDLE_HEAD, _IDLE),
        (_WORK_HEAD, _WORK),
        (_CPU_HEAD, _CPU),
        *_REAL_TABLES,
        (_BYTES_HEAD, _BYTES),
    )
    tables = [text for layout in layouts if (text := table(results, "", *layout, group=MYSQL)) != NOT_MEASURED]
    return ["## MySQL", "", _MYSQL_TEXT, "", *_origin(results, MYSQL), "\n\n".join(tables) or NOT_MEASURED, ""]


def _real(results: Results) -> list[str]:
    parts = ["## Keys, tenants, steps and workflows", "", *_REAL_TEXT.splitlines(), "", *_origin(results, MAIN)]
    for head, columns in _REAL_TABLES:
        parts += [table(results, "", head, columns), ""]
    shapes = [shape for shape in SHAPES if shape.name in {"plain", "tenants", "keys"}]
    parts += [
        "### The cost of admission",
        "",
        _ADMISSION_TEXT,
        "",
        table(
            results,
            "",
            ["jobs/s", *(shape.title for shape in shapes)],
            tuple((f"real {shape.name}", 0) for shape in shapes),
            baselines=True,
        ),
        "",
    ]
    if results.backlogs:
        parts += [
            "### Long backlogs",
            "",
            *_BACKLOGS_TEXT.splitlines(),
            "",
            measure.table(BACKLOGS_HEAD, results.backlogs),
            "",
        ]
    return parts


def _loads(results: Results) -> list[str]:
    parts = ["## Production loads", "", loadreport.INTRO, "", *_origin(results, LOADS)]
    for title, text, tables in loadreport.SECTIONS:
        parts += [f"### {title}", "", text, ""]
        for columns, unit, name, digits in tables:
            parts += [
                table(
                    results,
                    "",
                    [unit, *(load.title for load in columns)],
                    tuple((f"{load.name} {name}", digits) for load in columns),
                    group=LOADS,
                ),
                "",
            ]
    return parts


def _scripts(results: Results) -> list[str]:
    return [
        line
        for name, title, head, text in _SCRIPTS
        if (rows := getattr(results, name))
        for line in (f"## {title}", "", text, "", measure.table(head, rows), "")
    ]


def _calls(results: Results) -> list[str]:
    children = results.about["size"].get("single", 0)
    cases = [(f"`{load.name}`, callers: {count}", load, count) for count in calls.CALLERS for load in calls.LOADS]
    rows = []
    for title, load, count in [*cases, (f"{children:,} {calls.GATHER.title}", calls.GATHER, children)]:
        for one in CONTENDERS:
            cells = [results.of(one.name, calls.metric(load.name, count, unit)) for unit in calls.UNITS]
            if any(cells):
                rows.append([title, title_of(one), *(measure.spread(cell, measure.digits_for(cell)) for cell in cells)])
    return [
        "## Call and wait",
        "",
        CALLS_TEXT,
        "",
        *_origin(results, CALLS),
        measure.table(["load", "", *_CALL_UNITS], rows) if rows else NOT_MEASURED,
        "",
    ]


def _about(results: Results) -> list[str]:
    about = results.about
    versions = ", ".join(f"{name} {version}" for name, version in sorted(about.get("versions", {}).items()))
    servers = ", ".join(f"{name} {version}" for name, version in about.get("servers", {}).items())
    fields = {"ended": "(not ended)", "load_end": 0.0, **about, "command": f"`{about['command']}`"}
    fields["machine"] = results.origin(MAIN, "machine") or about["machine"]
    if len(results.parts) > 1:
        fields |= {
            key: ", ".join(dict.fromkeys(str(part[key]) for part in results.parts)) for key in ("commit", "seed")
        }
        fields["command"] = f"[{len(results.parts)} parts](#the-parts-of-this-run)"
    text = _ABOUT.format(
        **fields,
        drain_s=about["size"]["drain_s"],
        pings=about["size"]["pings"],
        all_versions=versions,
        all_servers=servers,
        tables="Everything was measured once."
        if about["repetitions"] == 1
        else f"Tables show the median of up to {about['repetitions']} repetitions and, in brackets, their range. "
        "A figure without a range was measured once.",
    )
    return text.splitlines()


def table(
    results: Results,
    place: str,
    head: list[str],
    columns: tuple[tuple[str, int], ...],
    *,
    group: str = MAIN,
    baselines: bool = False,
    losses: Cells = frozenset(),
) -> str:
    """Tabulate the contenders that have one of these values, on one store or, if `place` is empty, on all."""
    rows = []
    for one in CONTENDERS:
        if one.group != group or (one.module in _ADMISSION_BASELINES) != baselines:
            continue
        if (not place or one.place == place) and any(results.of(one.name, name) for name, _ in columns):
            rows.append(
                [
                    title_of(one),
                    *(steadyreport.cell(results, one.name, name, losses, digits) for name, digits in columns),
                ]
            )
    return measure.table(head, rows) if rows else NOT_MEASURED


def title_of(one: Contender) -> str:
    """Return a contender's title, in bold if it is callboard."""
    return f"**{one.title}**" if one.title.startswith("callboard") else one.title


def _plot_rows(results: Results, name: str) -> list[plot.Row]:
    found = [
        one for one in CONTENDERS if one.group == MAIN and one.place != "redis-everysec" and results.of(one.name, name)
    ]
    ordered = sorted(found, key=lambda one: -(results.median(one.name, name) or 0.0))
    return [plot.Row(one.title, results.of(one.name, name), _colour(one)) for one in ordered]


def _colour(one: Contender) -> str:
    if one.name.startswith("bare"):
        return plot.BARE
    return plot.OURS if one.environment == "callboard" else plot.THEIRS


def _own(results: Results) -> list[str]:
    """Of callboard alone."""
    parts = []
    if results.startup:
        rows = [[name, measure.spread(values, 2)] for name, values in results.startup.items()]
        parts += [
            "## Start and size of callboard",
            "",
            measure.table(["", "median (minimum-maximum)"], rows),
            "",
            _START_TEXT,
            "The import comes on top of an empty interpreter. The other nodes have 10 slots and have run nothing yet.",
            "",
        ]
    full, tenfold = ([row for row in results.growth if len(row) == len(head)] for head in (_GROWTH_HEAD, TENFOLD_HEAD))
    if full:
        parts += ["## Growth", "", *_GROWTH_TEXT.splitlines(), "", measure.table(_GROWTH_HEAD, full), ""]
    if tenfold:
        parts += [
            "## Ten times the usual size",
            "",
            *_TENFOLD_TEXT.splitlines(),
            "",
            measure.table(TENFOLD_HEAD, tenfold),
            "",
        ]
    if results.leader:
        parts += ["## One leader", "", *_LEADER_TEXT.splitlines(), "", measure.table(_LEADER_HEAD, results.leader), ""]
    if results.failover:
        parts += [failover(results), ""]
    if results.idle:
        parts += [idle(results), ""]
    return parts


def one_leader(results: Results) -> str:
    """Return the section on one leader's limit, with only the columns that users plan by."""
    head = ["nodes", "assigned, jobs/s", "idle nodes: calls/s"]
    rows = [[row[_LEADER_HEAD.index(title)] for title in head] for row in results.leader]
    return "\n\n".join(["## One leader", _LEADER_TEXT, measure.table(head, rows) if rows else NOT_MEASURED])


def idle(results: Results) -> str:
    """Return the section on an idle node."""
    table = measure.table(["store", "statements/s", "commits/s"], results.idle) if results.idle else NOT_MEASURED
    return f"## An idle node\n\n{_IDLE_TEXT}\n\n{table}"


def start(results: Results) -> str:
    """Return the section on the start of a program and of a node."""
    rows = [[name, measure.spread(values)] for name, values in results.startup.items()]
    table = measure.table(["start", "median (range)"], rows) if rows else NOT_MEASURED
    return f"## Start\n\n{_START_TEXT}\n\n{table}"


def failover(results: Results) -> str:
    """Return the section on failover."""
    head, rows = ["cluster backend", "the leader is lost, s", "the leader stops, s"], results.failover
    return "\n\n".join(["## Failover", _FAILOVER_TEXT, measure.table(head, rows) if rows else NOT_MEASURED])


def missing(results: Results) -> list[str]:
    """Return the section on contenders that failed or were left out, if there are any."""
    skipped = {
        name: "the run was stopped early, or left out its measures"
        for part in results.parts
        for name in part["names"]
        if name in BY_NAME and name not in results.values
    }
    if not (reasons := skipped | results.failures):
        return []
    rows = [[BY_NAME[name].title if name in BY_NAME else name, why] for name, why in reasons.items()]
    return ["## What did not run", "", measure.table(["", "why"], rows), ""]


def _parts(results: Results) -> list[str]:
    rows = [
        [part["started"], part["commit"], str(part["seed"]), f"{part['load']:.1f}", f"`{part['command']}`"]
        for part in results.parts
    ]
    lines = ["## The parts of this run", "", *_PARTS_TEXT.splitlines(), "", measure.table(_PARTS_HEAD, rows), ""]
    return lines if len(rows) > 1 else []


def _commands(results: Results) -> list[str]:
    """List each distinct command once, under the first contender that uses it."""
    titles: dict[str, str] = {}
    for one in CONTENDERS:
        if (commands := results.commands.get(one.name)) and one.module not in _ADMISSION_BASELINES:
            title = one.title.replace(f", {one.place}", "").replace(", Redis", "")
            if one.name.startswith("real-"):
                title += ": keys, steps and workflows"
            elif one.group == LOADS:
                title += ": production loads"
            elif one.group == CALLS:
                title += ": call and wait"
            titles.setdefault("<br>".join(f"`{command}`" for command in commands), title)
    rows = sorted(([title, command] for command, title in titles.items()), key=lambda row: row[0].lower())
    return ["## The workers' commands", "", measure.table(["", "command"], rows), ""] if rows else []
