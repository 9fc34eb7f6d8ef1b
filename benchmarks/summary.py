"""callboard beside the best other Python queue: the first tables of RESULTS.md, and the README's figures."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import measure
from contenders import CONTENDERS, NODE, RUBY

if TYPE_CHECKING:
    from collections.abc import Iterable

    from results import Results

HEAD = ["ten slots on two cores", "callboard", "with `--executor thread`", "best other Python queue"]


class Figure(NamedTuple):
    """A row of the summary.

    Attributes:
        less: less is better.
        peer_measure: a further measure in which peers may compete.
        readme: the README shows it, too.
    """

    title: str
    place: str
    measure: str
    less: bool = False
    peer_measure: str = ""
    readme: bool = False


FIGURES = (
    Figure("jobs/s that sleep 10 ms, Redis", "redis", "drain sleep 10 ms", readme=True),
    Figure("jobs/s that sleep 1 ms, Redis", "redis", "drain sleep 1 ms"),
    Figure("jobs/s that compute for 1 ms, Redis", "redis", "drain compute 1 ms"),
    Figure("empty jobs/s, pushed in bulk, Redis", "redis", "drain noop", readme=True),
    Figure("empty jobs/s, pushed in bulk, SQLite", "sqlite", "drain noop"),
    Figure("empty jobs/s, pushed in bulk, PostgreSQL", "postgresql", "drain noop"),
    # The peers store a row for each job, however it was pushed.
    Figure("empty jobs/s, pushed one by one, PostgreSQL", "postgresql", "real plain", peer_measure="drain noop",
           readme=True),
    Figure("jobs/s in chains of three, Redis", "redis", "real chain"),
    Figure("single pushes/s, Redis", "redis", "single push", readme=True),
    Figure("single pushes/s, SQLite", "sqlite", "single push"),
    Figure("single pushes/s, PostgreSQL", "postgresql", "single push"),
    Figure("ms from push to start, idle, Redis", "redis", "idle p50", less=True),
    Figure("MiB of the workers (PSS), Redis", "redis", "pss", less=True, readme=True),
)
LOADS_HEAD = ["on PostgreSQL", "callboard", "DBOS"]
LOAD_FIGURES = (
    ("durable steps/s", "load", "backlog steps rate"),
    ("durable steps/s, with the server 2 ms away", "remote", "backlog steps rate"),
    ("busy share of 200 slots with async steps, 2 ms away", "fleet", "fleet steps busy"),
    ("empty jobs/s with 100 limit keys", "load", "backlog keys rate"),
    ("ms for a short child job and its result", "load", "arrival child ms"),
    ("messages/s to one job", "load", "inbox 1 rate"),
    ("ms from a message to a sleeping job's reply", "load", "reply asleep ms"),
)
"""Title, the prefix of both contenders' names, and the measure."""


def loads_table(results: Results, figures: Iterable[tuple[str, str, str]] = LOAD_FIGURES) -> str:
    """Return figures of the production loads as a Markdown table."""
    return measure.table(LOADS_HEAD, [
        [title, *(_cell(results, f"{prefix}-{who}", name) for who in ("postgresql", "dbos"))]
        for title, prefix, name in figures])


def table(results: Results, figures: Iterable[Figure] = FIGURES) -> str:
    """Return the figures as a Markdown table."""
    return measure.table(HEAD, [[figure.title, _ours(results, figure, "process"), _ours(results, figure, "thread"),
                                 _best_peer(results, figure)] for figure in figures])


def update_readme(text: str, results: Results) -> str:
    """Return the README with its tables renewed, except those for which the results lack a figure."""
    figures = [figure for figure in FIGURES if figure.readme]
    for renewed in (table(results, figures), loads_table(results, LOAD_FIGURES[:2])):
        if "| - |" not in renewed:
            start = text.index(renewed.partition("\n")[0])
            text = text[:start] + renewed + text[text.index("\n\n", start):]
    return text


def _ours(results: Results, figure: Figure, executor: str) -> str:
    if figure.measure == "single push":  # a push involves no executor, and `thread` has the repetitions
        executor = "thread"
    real = figure.measure.startswith("real ")
    name = f"real-{executor}-{figure.place}" if real else f"callboard-{figure.place}-{executor}"
    return _cell(results, name, figure.measure)


def _best_peer(results: Results, figure: Figure) -> str:
    measured = [(value, one.name, name, one.title) for one in CONTENDERS
                if one.place == figure.place and one.environment not in {"callboard", NODE, RUBY}
                for name in (figure.measure, figure.peer_measure) if (value := results.median(one.name, name))]
    if not measured:
        return "-"
    _, contender, name, title = (min if figure.less else max)(measured)
    return f"{_cell(results, contender, name)} ({title.partition(',')[0]})"


def _cell(results: Results, contender: str, name: str) -> str:
    """Return a median with two significant digits, marked if it is a single measurement."""
    value = results.median(contender, name)
    if value is None:
        return "-"
    return f"{float(f'{value:.2g}'):,g}" + ("\\*" if len(results.of(contender, name)) == 1 else "")
