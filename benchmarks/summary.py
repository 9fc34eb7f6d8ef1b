"""callboard beside the best other in each figure: the first table of RESULTS.md, and the README's figures."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import calls
import measure
from contenders import BY_NAME, NODE
from headline import ENGINES, QUEUES

if TYPE_CHECKING:
    from results import Results

LEVEL = 1.1
"""Smaller ratios are within the noise."""


class Figure(NamedTuple):
    """A comparison to make.

    Attributes:
        less: less is better.
        peer_measure: a further measure in which peers may compete.
        readme: the README shows it, too.
    """

    title: str
    ours: str
    peers: tuple[str, ...]
    measure: str
    less: bool = False
    peer_measure: str = ""
    readme: bool = False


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


FIGURES = (
    _queues("jobs/s of 10 ms", "Redis", "drain sleep 10 ms", readme=True),
    *(
        _queues("empty jobs/s, pushed in bulk", store, "drain noop", readme=store == "Redis")
        for store in ("Redis", "PostgreSQL", "SQLite")
    ),
    # The peers store a row for each job, however it was pushed.
    Figure(
        "empty jobs/s, pushed singly",
        "load-postgresql",
        _python_queues("postgresql"),
        "backlog plain rate",
        peer_measure="drain noop",
        readme=True,
    ),
    *(_queues("single pushes/s", store, "single push") for store in ("Redis", "PostgreSQL", "SQLite")),
    *(_queues("ms from push to start", store, "idle p50", less=True) for store in ("Redis", "PostgreSQL")),
    _dbos("durable steps/s", "backlog steps rate", readme=True),
    _dbos("durable steps/s, 2 ms away", "backlog steps rate", "remote"),
    _dbos("empty jobs/s, 100 limit keys", "backlog keys rate"),
    _dbos("ms until a sleeping job replies", "reply asleep ms", less=True),
    _calls("awaited calls/s, 64 callers", "plain", readme=True),
    _calls("awaited calls/s with three steps", "steps"),
    _calls("awaited calls/s with state", "entity"),
    _calls("awaited calls/s on one key", "hot"),
    _calls("awaited calls/s with a child", "child"),
    _calls("awaited calls/s with 20 children", "fanout"),
    _calls("ms for a lone call", "plain", 1, "ms"),
    _calls("ms for a lone call with a child", "child", 1, "ms"),
    _calls("ms for 1,000 gathered children", calls.GATHER.name, calls.GATHER.children, "ms"),
    Figure("a Celery app's tasks/s, Redis", "app-node", ("app-worker",), "app rate"),
    _queues("workers' MiB", "Redis", "pss", less=True, readme=True),
)


def compare(results: Results) -> list[Comparison]:
    """Return the figures for which callboard and a peer were measured on one machine."""
    found = []
    for figure in FIGURES:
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
                    f"{_cell(results, peer, name)} ({BY_NAME[peer].title.partition(',')[0]})",
                    best / ours if figure.less else ours / best,
                )
            )
    return found


def table(results: Results) -> str:
    """Return all comparisons as a Markdown table, from the largest win to the largest loss."""
    return measure.table(
        ["", "callboard", "best other", "callboard is"],
        [
            [one.figure.title, one.ours, one.theirs, _verdict(one)]
            for one in sorted(compare(results), key=lambda one: -one.advantage)
        ],
    )


def update_readme(text: str, results: Results) -> str:
    """Return the README with its section of figures renewed: the chosen ones, and the largest loss of the others."""
    every = compare(results)
    losses = sorted((one for one in every if one.loses and not one.figure.readme), key=lambda one: one.advantage)
    rows = [
        [
            one.figure.title,
            f"**{one.ours}**" if one.wins else one.ours,
            f"**{one.theirs}**" if one.loses else one.theirs,
        ]
        for one in [*(one for one in every if one.figure.readme), *losses[:1]]
    ]
    figures = measure.table(["PostgreSQL, unless named", "callboard", "best other for Python"], rows)
    commits = ", ".join(dict.fromkeys(part["commit"] for part in results.parts))
    single = "; \\* measured once" if "\\*" in figures else ""
    start = text.index("## Figures\n")
    return (
        f"{text[:start]}## Figures\n\n{figures}\n\n"
        f"Medians by `make bench` on {results.about['cores']} cores, at commit {commits}{single}.\n"
        "[All wins and losses, and the method](benchmarks/RESULTS.md).\n" + text[text.index("\n## ", start) :]
    )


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
