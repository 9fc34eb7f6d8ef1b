"""Plots as SVG, without a library: a dot at the median on a line from minimum to maximum, on a logarithmic axis."""

from __future__ import annotations

import math
import statistics
from dataclasses import dataclass
from html import escape

ROW, TOP, LEFT, WIDTH, RIGHT = 22, 56, 270, 460, 130
OURS, BARE, THEIRS = "#c2410c", "#4b5563", "#1d4ed8"


@dataclass(frozen=True)
class Row:
    """One contender's values."""

    label: str
    values: list[float]
    colour: str = THEIRS


def dots(title: str, unit: str, rows: list[Row]) -> str:
    """The picture; rows without values say so."""
    known = [value for row in rows for value in row.values if value > 0]
    low, high = _decades(known)
    height = TOP + ROW * len(rows) + 12
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="{LEFT + WIDTH + RIGHT}" height="{height}"'
    parts = [
        f'{head} font-family="sans-serif" font-size="12">',
        f'<rect width="{LEFT + WIDTH + RIGHT}" height="{height}" fill="#ffffff"/>',
        f'<text x="12" y="20" font-size="15" font-weight="bold">{escape(title)}</text>',
        f'<text x="12" y="38" fill="#6b7280">{escape(unit)}, logarithmic; median, minimum and maximum</text>',
    ]
    for power in range(low, high + 1):
        x = _x(10.0**power, low, high)
        parts += [
            f'<line x1="{x:.1f}" y1="{TOP - 6}" x2="{x:.1f}" y2="{height - 8}" stroke="#e5e7eb"/>',
            f'<text x="{x:.1f}" y="{TOP - 9}" text-anchor="middle" fill="#6b7280">{10.0**power:,g}</text>',
        ]
    for number, row in enumerate(rows):
        parts += _row(row, TOP + ROW * number + ROW // 2, low, high)
    return "\n".join([*parts, "</svg>", ""])


def _row(row: Row, y: int, low: int, high: int) -> list[str]:
    label = f'<text x="{LEFT - 10}" y="{y + 4}" text-anchor="end">{escape(row.label)}</text>'
    if not row.values:
        return [label, f'<text x="{LEFT + 4}" y="{y + 4}" fill="#6b7280">not measured</text>']
    left, middle, right = (
        _x(value, low, high) for value in (min(row.values), statistics.median(row.values), max(row.values))
    )
    return [
        label,
        f'<line x1="{left:.1f}" y1="{y}" x2="{right:.1f}" y2="{y}" stroke="{row.colour}" stroke-width="3"/>',
        f'<circle cx="{middle:.1f}" cy="{y}" r="5" fill="{row.colour}"/>',
        f'<text x="{right + 10:.1f}" y="{y + 4}">{_number(statistics.median(row.values))}</text>',
    ]


def _decades(values: list[float]) -> tuple[int, int]:
    """The powers of ten around them."""
    if not values:
        return 0, 1
    low = math.floor(math.log10(min(values)))
    return low, max(low + 1, math.ceil(math.log10(max(values))))


def _x(value: float, low: int, high: int) -> float:
    share = (math.log10(max(value, 10.0**low)) - low) / (high - low)
    return LEFT + WIDTH * share


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"  # noqa: PLR2004 - three digits are read easily
