"""callboard beside the best other in each figure: the first table of RESULTS.md, and the README's figures."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import calls
import measure
import steadyreport
from contenders import BY_NAME, NODE, STEADY
from headline import ENGINES, QUEUES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from results import Results

LEVEL = 1.1
"""Smaller ratios are within the noise."""
_WORST_SHOWN = 2
_OTHER_EXECUTORS = ("asyncio", "thread")
"""All but the default."""


class Figure(NamedTuple):
    """A comparison to make.

    Attributes:
        less: less is better.
        peer_measure: a further measure in which peers may compete.
        readme: the README and the summary always show it.
        summary: the summary always shows it.
    """

    title: str
    ours: str
    peers: tuple[str, ...]
    measure: str
    less: bool = False
    peer_measure: str = ""
    readme: bool = False
    summary: bool = False


class Comparison(NamedTuple):
    """A figure's two cells, and how many times better callboard is."""

    figure: Figure
    ours: str
    theirs: str
    advantage: float

    @property
    def wins(self) -> bool:
        """Whether callboard is ahead."""
        return self.advantage > LEVEL

    @property
    def loses(self) -> bool:
        """Whether callboard is behind."""
        return self.advantage < 1 / LEVEL


def _python_queues(place: str) -> tuple[str, ...]:
    return tuple(name for name in QUEUES[place] if BY_NAME[name].environment not in {"callboard", NODE})


def _queues(title: str, store: str, name: str, **options: bool) -> Figure:
    return Figure(
        f"{title}, {store}", f"callboard-{store.lower()}-process", _python_queues(store.lower()), name, **options
    )


def _calls(title: str, load: str, count: int = calls.MANY, unit: str = "rate", **options: bool) -> Figure:
    return Figure(title, ENGINES[0], ENGINES[1:], calls.metric(load, count, unit), less=unit == "ms", **options)


def _dbos(title: str, name: str, prefix: str = "load", **options: bool) -> Figure:
    return Figure(title, f"{prefix}-postgresql", (f"{prefix}-dbos",), name, **options)


def _executor(contender: str) -> str:
    return BY_NAME[contender].variables.get("BENCH_POOL", "")


def _day(title: str, table: steadyreport.Table, unit: str, **options: bool) -> Figure:
    """Return the figure of the default executor, if that has run the load."""
    ours = min(table.ours, key=lambda name: _executor(name) in _OTHER_EXECUTORS)
    return Figure(title, ours, table.peers, f"{table.load.name} {unit}", less=True, **options)


FIGURES = (
    _day("100 jobs/s on three nodes: median wait, ms", steadyreport.POSTGRESQL, "p50", readme=True),
    _day("100 jobs/s: wait at p99, ms", steadyreport.POSTGRESQL, "p99", summary=True),
    _day("100 jobs/s after a quiet minute: wait at p99, ms", steadyreport.QUIET, "p99", summary=True),
    _day("100 jobs/s: the database's CPU for a job, ms", steadyreport.POSTGRESQL, "server cpu", readme=True),
    _day("100 jobs/s: statements for a job", steadyreport.POSTGRESQL, "statements"),
    _day("100 jobs/s: commits for a job", steadyreport.POSTGRESQL, "commits"),
    _day("100 jobs/s, 2 ms away: median wait, ms", steadyreport.FAR, "p50"),
    _day("100 Celery tasks/s on nodes, Redis: median wait, ms", steadyreport.CELERY, "p50"),
    _day("400 Celery tasks/s on nodes, Redis: median wait, ms", steadyreport.BUSY_CELERY, "p50"),
    _queues("backlog of 10 ms jobs: jobs/s", "Redis", "drain sleep 10 ms", summary=True),
    *(
        _queues("backlog of empty jobs from a bulk push: jobs/s", store, "drain noop")
        for store in ("Redis", "PostgreSQL", "SQLite")
    ),
    # The peers store a row for each job, however it was pushed.
    Figure(
        "backlog of empty jobs from single pushes: jobs/s",
        "load-postgresql",
        _python_queues("postgresql"),
        "backlog plain rate",
        peer_measure="drain noop",
        readme=True,
    ),
    *(_queues("single pushes/s", store, "single push") for store in ("Redis", "PostgreSQL", "SQLite")),
    *(_queues("ms from push to start", store, "idle p50", less=True) for store in ("Redis", "PostgreSQL")),
    _dbos("backlog of durable jobs: steps/s", "backlog steps rate", readme=True),
    _dbos("backlog of durable jobs: steps/s, 2 ms away", "backlog steps rate", "remote"),
    _dbos("backlog of empty jobs with 100 limit keys: jobs/s", "backlog keys rate"),
    _dbos("ms until a sleeping job replies", "reply asleep ms", less=True),
    _calls("awaited calls/s, 64 callers", "plain", summary=True),
    _calls("awaited calls/s with three steps", "steps"),
    _calls("awaited calls/s with state", "entity"),
    _calls("awaited calls/s on one key", "hot"),
    _calls("awaited calls/s with a child", "child"),
    _calls("awaited calls/s with 20 children", "fanout"),
    _calls("latency of one job, ms", "plain", 1, "ms"),
    _calls("latency of one job with three steps, ms", "steps", 1, "ms"),
    _calls("latency of one job with state, ms", "entity", 1, "ms"),
    _calls("latency of one job under a serial key, ms", "hot", 1, "ms"),
    _calls("latency of one job with 20 children, ms", "fanout", 1, "ms"),
    _calls("latency of one job that runs a child job, ms", "child", 1, "ms"),
    _calls("ms for 1,000 gathered children", calls.GATHER.name, calls.GATHER.children, "ms"),
    Figure("a Celery app's pushes/s, Redis", "app-node", ("app-worker",), "app push"),
    Figure("backlog of a Celery app: tasks/s, Redis", "app-node", ("app-worker",), "app rate"),
    _queues("workers' MiB", "Redis", "pss", less=True),
)


def compare(results: Results, figures: Iterable[Figure] = FIGURES) -> list[Comparison]:
    """Return the figures for which callboard and a peer were measured on one machine."""
    found = []
    for figure in figures:
        ours, machine = results.median(figure.ours, figure.measure), _machine(results, figure.ours)
        peers = [
            (value, peer, name)
            for peer in figure.peers
            for name in (figure.measure, figure.peer_measure)
            if (value := results.median(peer, name)) and _machine(results, peer) == machine
        ]
        if ours and peers:
            best, peer, name = (min if figure.less else max)(peers)
            found.append(
                Comparison(
                    figure,
                    _cell(results, figure.ours, figure.measure),
                    f"{_cell(results, peer, name)} ({BY_NAME[peer].title.partition(', ')[0]})",
                    best / ours if figure.less else ours / best,
                )
            )
    return found


def selection(results: Results, cells: Iterable[Figure]) -> list[Figure]:
    """Return the summary's figures: the chosen ones, the worst losses of the others, and the worst of these cells."""
    shown = [figure for figure in FIGURES if figure.readme or figure.summary]
    for candidates in (FIGURES, cells):
        worst: dict[str, Figure] = {}
        for figure in losses(results, candidates):
            if not any((figure.ours, figure.measure) == (one.ours, one.measure) for one in shown):
                worst.setdefault(figure.measure, figure)  # two executors often share a loss
        shown += list(worst.values())[:_WORST_SHOWN]
    return shown


def losses(results: Results, figures: Iterable[Figure]) -> list[Figure]:
    """Return the figures in which callboard is behind, the worst first."""
    return [one.figure for one in sorted(compare(results, figures), key=lambda one: one.advantage) if one.loses]


def table(results: Results, figures: Iterable[Figure] = FIGURES) -> str:
    """Return the comparisons as a Markdown table: an ordinary day, then the others from win to loss."""
    every = compare(results, figures)
    day = [one for one in every if BY_NAME[one.figure.ours].group == STEADY]
    others = sorted((one for one in every if one not in day), key=lambda one: -one.advantage)
    return measure.table(
        ["", "callboard", "best other", "callboard is"],
        [[_title(one.figure), one.ours, one.theirs, _verdict(one)] for one in (*day, *others)],
    )


def update_readme(text: str, results: Results) -> str:
    """Return the README with its section of figures renewed: the chosen ones, and the largest loss of the others."""
    chosen = [figure for figure in FIGURES if figure.readme]
    shown = compare(results, chosen + losses(results, (figure for figure in FIGURES if not figure.readme))[:1])
    rows = [
        [
            _title(one.figure),
            f"**{one.ours}**" if one.wins else one.ours,
            f"**{one.theirs}**" if one.loses else one.theirs,
        ]
        for one in shown
    ]
    figures = measure.table(["PostgreSQL, unless named", "callboard", "best other for Python"], rows)
    single = "; \\* measured once" if "\\*" in figures else ""
    start = text.index("## Figures\n")
    return (
        f"{text[:start]}## Figures\n\n{figures}\n\n"
        f"Medians by `make bench` on {results.about['cores']} cores, with the default executor unless named{single}.\n"
        f"{_origins(results, shown)}{without_backlog(results)}\n"
        "[All wins and losses, and the method](benchmarks/RESULTS.md).\n" + text[text.index("\n## ", start) :]
    )


def _title(figure: Figure) -> str:
    """Return a row's title, which names any executor but the default."""
    executor = _executor(figure.ours)
    if executor in _OTHER_EXECUTORS and executor not in figure.title:
        return f"{figure.title} (`{executor}` executor)"
    return figure.title


def without_backlog(results: Results) -> str:
    """Return a sentence that names the peers on PostgreSQL which have run only the steady load, if there are any."""
    measured = {BY_NAME[name].package for name in QUEUES["postgresql"] if results.values.get(name)}
    others = [BY_NAME[name].title for name in steadyreport.POSTGRESQL.peers if BY_NAME[name].package not in measured]
    return f" The backlogs leave out {' and '.join(others)}." if others else ""


def _origins(results: Results, shown: list[Comparison]) -> str:
    """Return a sentence that says on which version each row was measured."""
    rows: dict[str, list[str]] = {}
    for number, one in enumerate(shown, 1):
        group = BY_NAME[one.figure.ours].group
        origin = f"version {results.origin(group, 'version')} (commit {results.origin(group, 'commit')})"
        rows.setdefault(origin, []).append(str(number))
    if len(rows) == 1:
        return f"All are of {next(iter(rows))}."
    parts = (f"{origin} for row{'s' * (len(numbers) > 1)} {', '.join(numbers)}" for origin, numbers in rows.items())
    return f"Measured on {', and on '.join(parts)}."


def _machine(results: Results, contender: str) -> str:
    return results.origin(BY_NAME[contender].group, "machine")


def _verdict(one: Comparison) -> str:
    if one.loses:
        return f"**behind, {_rounded(1 / one.advantage)} x**"
    return f"ahead, {_rounded(one.advantage)} x" if one.wins else "level"


def _cell(results: Results, contender: str, name: str) -> str:
    """Return a rounded median, marked if it is a single measurement."""
    return _rounded(results.median(contender, name)) + ("\\*" if len(results.of(contender, name)) == 1 else "")


def _rounded(value: float) -> str:
    return f"{float(f'{value:.2g}'):,.10g}"
