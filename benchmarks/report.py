"""RESULTS.md and its plots, from what a run found."""

from __future__ import annotations

from typing import TYPE_CHECKING

import goals
import measure
import plot
from contenders import BY_NAME, CONTENDERS, Contender
from limits import LIMITS
from realwork import SHAPES, WAITS
from works import HTTP, WORKS

if TYPE_CHECKING:
    from pathlib import Path

    from results import Results

PLACES = (("redis", "Redis that writes to the disk before it answers"), ("sqlite", "SQLite"),
          ("postgresql", "PostgreSQL"), ("mariadb", "MariaDB"), ("mysql", "MySQL"),
          ("redis-everysec", "Redis that writes to the disk each second"))
PLOTS = (("drain noop", "drain", "Drain of no-op jobs", "jobs/s"), ("bulk push", "push", "Bulk push", "jobs/s"),
         ("idle p50", "latency", "Idle latency, push to start, p50", "ms"),
         ("pss", "memory", "Memory of the workers (PSS)", "MiB"),
         ("cpu sleep 10 ms", "cpu", "CPU of the workers for a job of 10 ms of sleep", "ms"))
_RATES = (("drain noop", 0), ("bulk push", 0), ("single push", 0), ("worker cpu", 3), ("server cpu", 3))
_RATES_HEAD = ["", "drain, jobs/s", "bulk push, jobs/s", "single push, jobs/s", "workers' CPU, s per 1,000",
               "server's CPU, s per 1,000"]
_IDLE = (("idle p50", 2), ("idle p95", 2), ("idle p99", 2), ("cpu idle", 2), ("rss", 0), ("pss", 0), ("processes", 0))
_IDLE_HEAD = ["", "p50, ms", "p95, ms", "p99, ms", "workers' CPU, ms per job", "RSS, MiB", "PSS, MiB", "processes"]
_WORK = (*((f"drain {work.name}", 0) for work in WORKS), ("later", 0))
_WORK_HEAD = ["jobs/s", *(work.title for work in WORKS), "scheduling for later"]
_CPU = tuple((f"cpu {work.name}", 2) for work in WORKS)
_CPU_HEAD = ["ms of CPU per job", *(work.title for work in WORKS)]
_HTTP = ((f"drain {HTTP.name}", 0), (f"cpu {HTTP.name}", 2))
_HTTP_HEAD = ["", "jobs/s", "workers' CPU, ms per job"]
_WORK_NOTE = """\
Ten jobs at a time. On two cores, at most 2,000 jobs/s of 1 ms of computing are possible, and 200 of 10 ms; of sleeping
jobs 10,000, 1,000 and 100."""
_CPU_NOTE = """\
What the workers, with all their processes, use of the CPU for one job, the job's own work included."""
_REAL_NOTE = """\
Empty jobs are pushed one by one while the workers are stopped. The time counts from when they go on. CPU is that of the
workers and the server, until half a second after the last job. A key lets one job run at a time. `process` is
callboard's default executor. DBOS polls its two queues every 10 ms, and its waits keep their thread;
callboard's give up the slot, but for a [short child](../docs/durable.md#child-jobs).

*No admission* runs plain jobs, and only assigns no more at a time than keys or tenants allow: 100 jobs for 100 keys,
and for tenants the [window](../docs/limits.md#multi-tenant-fairness), which starts at two jobs per slot and doubles.
*Bare admission* is the bare limit of the goals. It runs the real jobs under the same caps, but its leader only empties
the change feed and moves jobs to the ready list, without fence, fairness or record."""
_BYTES_HEAD = ["", "bytes of a waiting job"]
_BYTES_NOTE = """\
By how much an empty store grows for each no-op job of a bulk push: on Redis the memory without buffers, elsewhere the
pages of all tables and indexes. A job that callboard is given alone takes more."""
_PARTS_HEAD = ["begun, UTC", "commit", "seed", "load", "command"]
_PARTS_NOTE = """\
These results were measured in parts, one after the other on this machine. Where a later part measured somebody again,
only that one counts."""
_HTTP_NOTE = """\
Each job calls a server of this machine, which answers after 100 ms. A hundred run at a time, so at most 1,000 jobs/s
are possible."""
STREAMS_HEAD = ["", "1 stream: p50, ms", "p99, ms", "100 streams of 10 pieces/s: p50, ms", "p99, ms",
                "100 streams at full speed, pieces/s", "CPU for 1,000 of those, s"]
BACKLOGS_HEAD = ["store", "backlog", "one of its jobs: with a tenth of it, us", "with all, us", "ratio",
                 "a plain job beside it: with a tenth, us", "with all, us", "ratio"]
_BACKLOGS_NOTE = """\
The leader's and a node's store calls for one job, in rounds of 10 or 20 jobs. The goal is a ratio of 1: a job takes no
longer in a backlog that is ten times as large. The two sizes take turns."""
_GOALS_HEAD = ["what", "goal", "reached", "", "bare limit", "with fsync each second"]
_GROWTH_HEAD = ["store", "the big place holds", "small, ms", "big, ms", "big / small", "the same at p95"]
TENFOLD_HEAD = ["store", "what there is more of", "what is measured", "1 x", "10 x", "100 x", "last / first"]
"""Rows of growth.py, too; they have a column more."""

_ABOUT = """\
`make bench` measures all queues in one run, on the same work, and writes this page.
[How, and what makes it fair](README.md).

| | |
|---|---|
| machine | {machine} |
| measured | {started} to {ended} UTC, commit {commit}, seed {seed} |
| load of the machine | {load:.1f} at the start, {load_end:.1f} at the end; about 2 is this run's own |
| command | {command} |
| servers | {all_servers} |
| other queues | {all_versions} |

{tables} All queues run ten jobs at a time.

- **Drain**: all jobs are pushed, then the workers start. Jobs per second, from the first start to the last completion.
- **Idle latency**: {pings} pushes to idle workers, or as many as ten seconds have time for, one at a time, until the
  job starts.

On a machine that others use too, a ratio can differ by a factor of two from one run to the next."""
_GOALS_NOTE = """\
Ratios of medians; in brackets, what callboard is compared with. *Reached* is on a Redis that writes each change to the
disk before it answers, as [the manual](../docs/stores.md#redis) asks for. The last column is on one that does so each
second. [What limits callboard](../docs/internals/speed.md)."""
_GROWTH_NOTE = """\
Does a full store slow the leader down? Medians of assigning 100 jobs in a small store with 1,000 waiting jobs, and in
one that fills up."""

_TENFOLD_NOTE = """\
What becomes of one job, tick or node where there are ten and a hundred times as many? In brackets, how many there are.
The last column is 1 where size makes no difference.

- **Due jobs** of other queues: each queue has its turn, so yours is ready after one act of the leader's.
- **Pushes in one transaction** of yours: each looks past what those before it have counted.
- **Queues in one pool**: a node looks only at those in which something waits.
- **Cron entries of one minute** fire in batches of 100.
- **A generator** in `push_many` is read while its jobs are written.
- **Idle nodes** close the connections of their last burst."""


_LEADER_HEAD = ["nodes", "jobs a round", "decision, ms", "decision, jobs/s", "survey, ms", "assign, ms",
                "the leader gives away, jobs/s", "Redis's CPU, us a job", "idle nodes: calls/s",
                "Redis's CPU for them, % of a core"]
_LEADER_NOTE = """\
How many jobs can one leader give away? Medians on one Redis, with simulated nodes of 10 slots each, for 10 of 100
queues. [What lies beyond](../docs/internals/decisions/assigning.md#one-leader)."""


def write(results: Results, folder: Path) -> None:
    """Write the page and its plots into a folder."""
    (folder / "plots").mkdir(parents=True, exist_ok=True)
    for name, file, title, unit in PLOTS:
        (folder / "plots" / f"{file}.svg").write_text(plot.dots(title, unit, _plot_rows(results, name)))
    (folder / "RESULTS.md").write_text(page(results))


def page(results: Results) -> str:
    """The page as Markdown."""
    parts = ["# Results", "", *_about(results), "", "## Goals", "", *_goals(results), "", "## No-op jobs", "",
             *[f"![{title}](plots/{file}.svg)" for _, file, title, _ in PLOTS[:2]], ""]
    for place, title in PLACES:
        parts += [f"### {title}", "", _table(results, place, _RATES_HEAD, _RATES), ""]
    parts += ["## Idle: push to start, and memory", "", f"![{PLOTS[2][2]}](plots/latency.svg)",
              f"![{PLOTS[3][2]}](plots/memory.svg)", "", _table(results, "", _IDLE_HEAD, _IDLE), "",
              "## Other work", "", *_WORK_NOTE.splitlines(), "", _table(results, "", _WORK_HEAD, _WORK), "",
              "### CPU for each job", "", *_CPU_NOTE.splitlines(), "", f"![{PLOTS[4][2]}](plots/cpu.svg)", "",
              _table(results, "", _CPU_HEAD, _CPU), "",
              "### HTTP calls", "", *_HTTP_NOTE.splitlines(), "", _table(results, "", _HTTP_HEAD, _HTTP), "",
              *_real(results), *_streams(results),
              "## Bytes", "", *_BYTES_NOTE.splitlines(), "", _table(results, "", _BYTES_HEAD, (("bytes", 0),)), "",
              *_own(results), *_missing(results), *_commands(results), *_parts(results)]
    return "\n".join(parts)


def _real(results: Results) -> list[str]:
    parts = ["## Keys, tenants, steps and workflows", "", *_REAL_NOTE.splitlines(), ""]
    for unit, name, digits in (("jobs or steps/s", "real", 0), ("ms of CPU for each", "real cpu", 2),
                               ("pushes/s", "real push", 1)):
        columns = tuple((f"{name} {shape.name}", digits) for shape in SHAPES)
        parts += [_table(results, "", [unit, *(shape.title for shape in SHAPES)], columns), ""]
    waits = tuple((f"real {name}", 1) for name in WAITS)
    parts += [_table(results, "", ["idle, p50, ms", *WAITS.values()], waits), ""]
    if results.backlogs:
        parts += ["### Long backlogs", "", *_BACKLOGS_NOTE.splitlines(), "",
                  measure.table(BACKLOGS_HEAD, results.backlogs), ""]
    return parts


def _streams(results: Results) -> list[str]:
    return ["## Streams", "", "From `emit` to a reader in another process, on PostgreSQL. [How](README.md#streams).",
            "", measure.table(STREAMS_HEAD, results.streams), ""] if results.streams else []


def _about(results: Results) -> list[str]:
    about = results.about
    versions = ", ".join(f"{name} {version}" for name, version in sorted(about.get("versions", {}).items()))
    servers = ", ".join(f"{name} {version}" for name, version in about.get("servers", {}).items())
    told = {"ended": "(not ended)", "load_end": 0.0, **about, "command": f"`{about['command']}`"}
    if len(results.parts) > 1:
        told |= {key: ", ".join(dict.fromkeys(str(part[key]) for part in results.parts)) for key in ("commit", "seed")}
        told["command"] = f"[{len(results.parts)} parts](#the-parts-of-this-run)"
    text = _ABOUT.format(
        **told, drain_s=about["size"]["drain_s"],
        pings=about["size"]["pings"], all_versions=versions, all_servers=servers,
        tables="Everything was measured once." if about["repetitions"] == 1 else
        f"Tables show the median of {about['repetitions']} repetitions and, in brackets, their range. What has no "
        "range was measured once: it decides no goal.")
    return text.splitlines()


def _goals(results: Results) -> list[str]:
    return [measure.table(_GOALS_HEAD, goals.rows(results)), "", *_GOALS_NOTE.splitlines(), *_limits(results)]


def _limits(results: Results) -> list[str]:
    """Of the goals that were not met: why."""
    missed = goals.missed(results)
    parts = [line for limit in LIMITS if any(what.startswith(limit.of) for what in missed)
             for line in ("", f"### {limit.title}", "", *limit.text.splitlines())]
    return ["", "## Why goals are not met", *parts] if parts else []


def _table(results: Results, place: str, head: list[str], columns: tuple[tuple[str, int], ...]) -> str:
    """Of the contenders of a place that have one of these values; of all places when it is empty."""
    rows = []
    for one in CONTENDERS:
        if (not place or one.place == place) and any(results.of(one.name, name) for name, _ in columns):
            title = f"**{one.title}**" if one.module.startswith("callboard") else one.title
            rows.append([title, *(measure.spread(results.of(one.name, name), digits) for name, digits in columns)])
    return measure.table(head, rows) if rows else "This was not measured."


def _plot_rows(results: Results, name: str) -> list[plot.Row]:
    found = [one for one in CONTENDERS if one.place != "redis-everysec" and results.of(one.name, name)]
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
        parts += ["## Start and size of callboard", "", measure.table(["", "median (minimum-maximum)"], rows), "",
                  "The import comes on top of an empty interpreter. A node has 10 slots and has run nothing yet.", ""]
    full, tenfold = ([row for row in results.growth if len(row) == len(head)] for head in (_GROWTH_HEAD, TENFOLD_HEAD))
    if full:
        parts += ["## Growth", "", *_GROWTH_NOTE.splitlines(), "", measure.table(_GROWTH_HEAD, full), ""]
    if tenfold:
        parts += ["## Ten times the usual size", "", *_TENFOLD_NOTE.splitlines(), "",
                  measure.table(TENFOLD_HEAD, tenfold), ""]
    if results.leader:
        parts += ["## One leader", "", *_LEADER_NOTE.splitlines(), "", measure.table(_LEADER_HEAD, results.leader), ""]
    return parts


def _missing(results: Results) -> list[str]:
    if not results.failures:
        return []
    rows = [[BY_NAME[name].title if name in BY_NAME else name, why] for name, why in results.failures.items()]
    return ["## What did not run", "", measure.table(["", "why"], rows), ""]


def _parts(results: Results) -> list[str]:
    rows = [[part["started"], part["commit"], str(part["seed"]), f"{part['load']:.1f}", f"`{part['command']}`"]
            for part in results.parts]
    lines = ["## The parts of this run", "", *_PARTS_NOTE.splitlines(), "", measure.table(_PARTS_HEAD, rows), ""]
    return lines if len(rows) > 1 else []


def _commands(results: Results) -> list[str]:
    rows = [[BY_NAME[name].title, "<br>".join(f"`{command}`" for command in commands)]
            for name, commands in results.commands.items()
            if name in BY_NAME and BY_NAME[name].place != "redis-everysec"]
    return ["## The workers' commands", "", measure.table(["", "command"], rows), ""] if rows else []
