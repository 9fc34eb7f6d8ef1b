"""The published RESULTS.md: the figures of headline.py, for someone who compares."""

from __future__ import annotations

from typing import TYPE_CHECKING

import calls
import measure
import report
import summary
from contenders import APP, BY_NAME
from headline import ENGINES, QUEUES

if TYPE_CHECKING:
    from pathlib import Path

    from results import Results

PLOTS = tuple(plot for plot in report.PLOTS if plot[1] in {"drain", "latency", "memory"})
_STORES = {"redis": "Redis", "postgresql": "PostgreSQL", "sqlite": "SQLite"}
_QUEUE_COLUMNS = (
    ("empty jobs/s", "drain noop", 0),
    ("jobs/s of 10 ms", "drain sleep 10 ms", 0),
    ("bulk pushes/s", "bulk push", 0),
    ("single pushes/s", "single push", 0),
    ("push to start, p50, ms", "idle p50", 1),
    ("PSS, MiB", "pss", 0),
)
_LOAD_COLUMNS = (
    ("steps/s", "backlog steps rate", 0),
    ("commits a step", "backlog steps commits", 2),
    ("CPU a step, ms", "backlog steps cpu", 1),
    ("empty jobs/s", "backlog plain rate", 0),
    ("with 100 keys", "backlog keys rate", 0),
    ("reply, p50, ms", "reply asleep ms", 1),
)
_PAGE = """\
# Results

`make bench` gives callboard and its peers the same work, and writes this page. [How to run it, and what makes it
fair](README.md). Engines promise different things, which no figure shows: see the [comparison](../docs/comparison.md).

## Wins and losses

callboard beside the best other for Python in the tables below, on PostgreSQL unless a row names a store. Medians,
rounded; \\* marks a single measurement, and *level* is within a tenth. The longer your jobs, the less these matter.
Calls/s are those of 64 callers. For jobs pushed singly, the others count with their drain after a bulk push.

{summary}

## Call and wait

{calls_text}

{calls}

## Backlogs, pushes, latency and memory

Ten slots; `process` is callboard's default executor. For jobs/s, a backlog is pushed in bulk, and then the workers
start. Jobs of 10 ms sleep. Latency and memory are those of idle workers; PSS counts shared memory once.
callboard stores jobs that are [pushed together](../docs/jobs.md#bulk-enqueue) in one row. If you push one by one, go by
[the next section](#single-jobs-and-steps).

{queues}

{plots}

## Single jobs and steps

Ten slots. Jobs are pushed one by one to stopped workers, and timed until the store has every end. A job with steps has
ten, and a key lets one job run at a time. A reply is to a message for a job that has waited 1.5 s: callboard's has
given up its slot by then, while DBOS's keeps its thread. DBOS polls its queue every 10 ms instead of every second.
With *+2 ms*, a proxy delays each round trip.

{loads}

## A Celery app on callboard

{app_text}

{app}

## Method

Contenders take turns (at most {repetitions}), beside their servers. Tables show the median and, in brackets,
the range. Every server syncs a write before it answers, except under the Celery app. Counts repeat from run to run; on
a shared host, rates can differ by a factor of two.

{parts}

Versions: {versions}.

For callboard alone, see [one leader's limit](../docs/sizing.md#one-leader),
[failover](../docs/clusters-reference.md#failover-times),
[executors](../docs/jobs-reference.md#speed-of-the-executors),
[keys and tenants](../docs/limits-reference.md#the-cost-of-keys-and-tenants) and
[MariaDB](../docs/stores-reference.md#speed-on-mariadb). `make bench ARGS=--all` measures more queues, stores and loads.
"""


def write(results: Results, folder: Path) -> None:
    """Write the page and its plots into a folder."""
    report.write_plots(results, folder, PLOTS)
    (folder / "RESULTS.md").write_text(page(results))


def page(results: Results) -> str:
    """Return the page as Markdown."""
    versions = results.about["servers"] | results.about["versions"]
    text = _PAGE.format(
        summary=summary.table(results),
        calls_text=report.CALLS_TEXT,
        calls=_calls(results),
        queues="\n\n".join(_table(results, _STORES[place], names, _QUEUE_COLUMNS) for place, names in QUEUES.items()),
        plots="\n".join(f"![{title}](plots/{file}.svg)" for _, file, title, _ in PLOTS),
        loads=_table(
            results, "PostgreSQL", ("load-postgresql", "load-dbos", "remote-postgresql", "remote-dbos"), _LOAD_COLUMNS
        ),
        app_text=report.APP_TEXT,
        app=report.table(results, "", report.APP_HEAD, report.APP_COLUMNS, group=APP),
        repetitions=results.about["repetitions"],
        parts=measure.table(
            ["begun, UTC", "commit", "load at the start", "machine"],
            [[part["started"], part["commit"], f"{part['load']:.1f}", part["machine"]] for part in results.parts],
        ),
        versions=", ".join(f"{name} {versions[name]}" for name in sorted(versions.keys() - {"redis-everysec"})),
    )
    return "\n".join([text, *report.missing(results)])


def _table(results: Results, store: str, names: tuple[str, ...], columns: tuple[tuple[str, str, int], ...]) -> str:
    """Tabulate these contenders, without empty rows and columns."""
    columns = tuple(column for column in columns if any(results.of(name, column[1]) for name in names))
    rows = [
        [
            report.title_of(BY_NAME[name]).replace(f", {store}", "").replace(f", {store.lower()}", ""),
            *(measure.spread(results.of(name, metric), digits) for _, metric, digits in columns),
        ]
        for name in names
        if results.values.get(name)
    ]
    return measure.table([store, *(column[0] for column in columns)], rows) if rows else f"{store} was not measured."


def _calls(results: Results) -> str:
    if not any(map(results.values.get, ENGINES)):
        return report.NOT_MEASURED
    children = results.about["size"]["single"]
    many = [_call_row(results, f"`{load.name}`: {load.title}", load, calls.MANY, "rate", "ms") for load in calls.LOADS]
    lone = [_call_row(results, f"`{load.name}`", load, 1, "ms", "rate") for load in calls.LOADS]
    lone.append(_call_row(results, f"{children:,} {calls.GATHER.title}", calls.GATHER, children, "ms", "rate"))
    engines, costs = ["callboard", "Restate", "DBOS"], ["CPU, ms", "statements", "commits"]
    return "\n\n".join(
        [
            measure.table([f"{calls.MANY} callers, calls/s", *engines, "p50, ms", *costs], many),
            measure.table(["one caller, p50, ms", *engines, "calls/s", *costs], lone),
            "The last four columns have callboard / Restate / DBOS. Costs are those of one call.",
        ]
    )


def _call_row(results: Results, title: str, load: calls.Load, count: int, first: str, second: str) -> list[str]:
    def medians(unit: str) -> str:
        values = (results.median(name, calls.metric(load.name, count, unit)) for name in ENGINES)
        return " / ".join("-" if value is None else f"{value:,.{measure.digits_for([value])}f}" for value in values)

    turns = (results.of(name, calls.metric(load.name, count, first)) for name in ENGINES)
    return [
        title,
        *(measure.spread(values, measure.digits_for(values)) for values in turns),
        *map(medians, (second, "cpu", "statements", "commits")),
    ]
