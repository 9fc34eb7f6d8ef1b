"""A workflow as an SVG graph: columns by dependency, and rows with few edge crossings.

Layered drawing after Sugiyama, Tagawa and Toda (1981): columns, lanes for long edges, sorting by neighbours' means.
"""

from __future__ import annotations

import math
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from markupsafe import Markup, escape

from callboard.core.text.printable import fitted
from callboard.web.charts import number

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

STEPS_MAX: Final = 100
"""The maximum steps drawn. Larger workflows are only listed."""
LINKS_MAX: Final = 600
"""The maximum edge segments drawn. An edge has one per column."""
BOX: Final = 132
HIGH: Final = 44
GAP: Final = 42
ROW: Final = 62
MARGIN: Final = 8
"""In pixels: a step's width and height, the column gap, the row pitch and the margin above and below."""
_NAME_MAX: Final = 17
_CAPTION_MAX: Final = 21
"""Characters that fit in a box, for the name and for the caption."""
_SWEEPS: Final = 8
_MOVES: Final = 24
_SIGNS: Final = {"asks": "?", "asleep": "z"}


class Step(NamedTuple):
    """One step of a workflow.

    Attributes:
        after: Names of the steps that it depends on.
        state: "completed", "failed", "running", "waits", or "never" (a dependency failed).
        text: The caption below its name.
        href: Its link.
        fraction: Its progress while running, from 0.0 to 1.0.
        mark: "asks" if it waits for an event, "asleep" if for a time or a child job, else empty.
    """

    after: tuple[str, ...]
    state: str
    text: str
    href: str
    fraction: float = 0.0
    mark: str = ""


class Place(NamedTuple):
    """A layout vertex: a step, or the point where a long edge from `source` to `target` crosses a column."""

    source: str
    target: str
    column: int


def direct(after: Mapping[str, Iterable[str]]) -> dict[str, tuple[str, ...]]:
    """Return the transitive reduction of the dependencies. Steps must be in topological order."""
    before: dict[str, set[str]] = {}
    found: dict[str, tuple[str, ...]] = {}
    for name, others in after.items():
        known = tuple(others)
        implied = {far for one in known for far in before[one]}
        found[name] = tuple(one for one in known if one not in implied)
        before[name] = implied.union(known)
    return found


def columns(steps: Mapping[str, Step]) -> dict[str, int]:
    """Place each step one column right of its last dependency. Steps must be in topological order."""
    found: dict[str, int] = {}
    for name, step in steps.items():
        found[name] = 1 + max((found[one] for one in step.after), default=-1)
    return found


def chains(steps: Mapping[str, Step], column: Mapping[str, int]) -> list[list[Place]]:
    """Return each edge as its vertices, one per column."""
    return [
        [
            Place(one, one, column[one]),
            *(Place(one, name, at) for at in range(column[one] + 1, column[name])),
            Place(name, name, column[name]),
        ]
        for name, step in steps.items()
        for one in step.after
    ]


def fits(steps: Mapping[str, Step]) -> bool:
    """Return True if the graph is small enough to draw legibly."""
    if len(steps) > STEPS_MAX:
        return False
    column = columns(steps)
    return sum(column[name] - column[one] for name, step in steps.items() for one in step.after) <= LINKS_MAX


def rows(steps: Mapping[str, Step]) -> dict[Place, float]:
    """Assign rows by sweeping back and forth, sorting by neighbours and keeping the order with fewest crossings."""
    column = columns(steps)
    links = [link for chain in chains(steps, column) for link in pairwise(chain)]
    vertices = [Place(name, name, column[name]) for name in steps]
    places = dict.fromkeys([*vertices, *(place for link in links for place in link)])
    neighbours: dict[Place, tuple[list[Place], list[Place]]] = {place: ([], []) for place in places}
    for a, b in links:
        neighbours[b][0].append(a)
        neighbours[a][1].append(b)
    order = [[place for place in places if place.column == at] for at in range(max(column.values(), default=-1) + 1)]
    best, fewest = [list(level) for level in order], _crossings(order, neighbours)
    for sweep in range(_SWEEPS):
        side = sweep % 2
        for level in reversed(order) if side else order:
            index = {place: at for one in order for at, place in enumerate(one)}
            level.sort(key=lambda place: _mean([index[one] for one in neighbours[place][side]], index[place]))
        if (now := _crossings(order, neighbours)) < fewest:
            best, fewest = [list(level) for level in order], now
    return _settled(best, {place: [*before, *after] for place, (before, after) in neighbours.items()})


def _crossings(order: Sequence[Sequence[Place]], neighbours: Mapping[Place, tuple[list[Place], list[Place]]]) -> int:
    index = {place: at for level in order for at, place in enumerate(level)}
    found = 0
    for level in order:
        ends = [(at, index[other]) for at, place in enumerate(level) for other in neighbours[place][1]]
        found += sum((a - c) * (b - d) < 0 for at, (a, b) in enumerate(ends) for c, d in ends[at + 1 :])
    return found


def _mean(values: Sequence[float], otherwise: float) -> float:
    return sum(values) / len(values) if values else otherwise


def _settled(order: Sequence[Sequence[Place]], neighbours: Mapping[Place, Sequence[Place]]) -> dict[Place, float]:
    """Move each vertex towards its neighbours, as far as those above and below allow."""
    row = {place: float(at) for level in order for at, place in enumerate(level)}
    for move in range(_MOVES):
        for level in order if move % 2 else reversed(order):
            for at, place in enumerate(level):
                least = row[level[at - 1]] + 1 if at else -math.inf
                most = row[level[at + 1]] - 1 if at + 1 < len(level) else math.inf
                row[place] = max(least, min(most, _mean([row[one] for one in neighbours[place]], row[place])))
    top = min(row.values(), default=0.0)
    return {place: round((at - top) * 4) / 4 for place, at in row.items()}


def graph(steps: Mapping[str, Step]) -> Markup:
    """Draw the graph."""
    column, row = columns(steps), rows(steps)
    corner = {place: (2 + place.column * (BOX + GAP), MARGIN + at * ROW) for place, at in row.items()}
    width = (max(column.values(), default=0) + 1) * (BOX + GAP) - GAP + 4
    height = max(row.values(), default=0) * ROW + HIGH + 2 * MARGIN
    edges = "".join(
        _edge([corner[place] for place in chain], done=steps[chain[0].source].state == "completed")
        for chain in chains(steps, column)
    )
    boxes = "".join(_step_svg(name, step, corner[Place(name, name, column[name])]) for name, step in steps.items())
    size = f'viewBox="0 0 {number(width)} {number(height)}" width="{number(width)}" height="{number(height)}"'
    return Markup(  # noqa: S704 - numbers and escaped text
        f'<svg class="graph" {size} role="group" aria-label="The steps, and what each waits for">{edges}{boxes}</svg>'
    )


def _edge(points: Sequence[tuple[float, float]], *, done: bool) -> str:
    path = f"M{number(points[0][0] + BOX)} {number(points[0][1] + HIGH / 2)}"
    for at, (_, y) in enumerate(points[1:], 1):
        down = number(y - points[at - 1][1])
        path += f"c{GAP // 2} 0 {GAP // 2} {down} {GAP} {down}" + (f"h{BOX}" if at < len(points) - 1 else "")
    return f'<path class="edge {"over" if done else "open"}" d="{path}"/>'


def _step_svg(name: str, step: Step, corner: tuple[float, float]) -> str:
    x, y = corner
    done = ""
    if step.state == "running" and step.fraction:
        width = number((BOX - 2) * min(1.0, step.fraction))
        done = f'<rect class="part" x="{number(x + 1)}" y="{number(y + 1)}" width="{width}" height="{HIGH - 2}"/>'
    if step.mark:
        done += (
            f'<circle class="mark" cx="{number(x + BOX - 2)}" cy="{number(y + 2)}" r="8"/><text class="sign" '
            f'x="{number(x + BOX - 2)}" y="{number(y + 6)}" text-anchor="middle">{_SIGNS[step.mark]}</text>'
        )
    after = f"; after {', '.join(step.after)}" if step.after else ""  # the edges, as text
    return (
        f'<a href="{escape(step.href)}" class="step {f"{step.state} {step.mark}".strip()}">'
        f"<title>{escape(name)}: {escape(step.text + after)}</title>"
        f'<rect x="{number(x)}" y="{number(y)}" width="{BOX}" height="{HIGH}" rx="4"/>{done}'
        f'<text class="name" x="{number(x + 10)}" y="{number(y + 18)}">{escape(fitted(name, _NAME_MAX))}</text>'
        f'<text x="{number(x + 10)}" y="{number(y + 34)}">{escape(fitted(step.text, _CAPTION_MAX))}</text></a>'
    )
