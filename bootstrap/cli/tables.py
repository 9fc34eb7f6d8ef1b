"""Tables that fit the terminal. Columns are truncated, moved under their row, or dropped, in this order."""

from __future__ import annotations

import os
import shutil
import sys
import unicodedata
from typing import TYPE_CHECKING, Any, Final

import click

from callboard.cli.output import coloured, echo, echo_verbatim
from callboard.cli.program import as_typed
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

GAP: Final = "  "
_WIDTH_MIN: Final = 40
_EMPTY_CELLS: Final = frozenset({"", "0", "-"})


def room() -> int:
    """Return the terminal's width, or COLUMNS if set. Without a terminal it is 80."""
    return max(_WIDTH_MIN, shutil.get_terminal_size().columns)


def fitted(
    head: Sequence[str],
    rows: Iterable[Sequence[object]],
    columns: int,
    *,
    right: Sequence[str] = (),
    cut: Mapping[str, int] | None = None,
    below: Sequence[str] = (),
    spare: Sequence[str] = (),
    wrap: bool = False,
) -> tuple[list[str], list[str]]:
    """Lay out a table within a width, and return the lines of its heading and of its rows.

    Args:
        head: The column names.
        rows: The rows, with a cell for each column.
        columns: The maximum width. Columns that can't be truncated, moved or dropped may exceed it.
        right: Columns to align right.
        cut: Columns that may be truncated, with their minimum widths.
        below: Columns that may move to a line under their row.
        spare: Columns that may be dropped: empty ones first, then from the last.
        wrap: Wrap the text under a row. Otherwise it is truncated to one line.
    """
    layout = _Layout(head, [[_text(value) for value in row] for row in rows], columns)
    min_widths = cut or {}
    layout.leave_out(name for name in reversed(spare) if layout.is_empty(name))
    layout.shrink({name: width for name, width in min_widths.items() if name in below}, whole=True)
    if layout.excess > 0:
        layout.move(below)
    layout.shrink({name: width for name, width in min_widths.items() if name not in below})
    layout.leave_out(reversed(spare))
    return layout.lines(right, wrap=wrap)


class _Layout:
    """The placement and widths of a table's columns."""

    def __init__(self, head: Sequence[str], rows: list[list[str]], columns: int) -> None:
        self._columns = columns
        self._cells = {name: [name, *(row[at] for row in rows)] for at, name in enumerate(head)}
        self._widths = {name: max(map(width_of, cells)) for name, cells in self._cells.items()}
        self._under: dict[str, int] = {}

    @property
    def excess(self) -> int:
        """The number of characters by which the table is too wide."""
        return sum(self._widths.values()) + len(GAP) * (len(self._widths) - 1) - self._columns

    def is_empty(self, name: str) -> bool:
        """Return True if the column has only blanks, zeros and dashes."""
        return _EMPTY_CELLS.issuperset(self._cells[name][1:])

    def leave_out(self, names: Iterable[str]) -> None:
        """Leave out columns, one by one, until it fits."""
        for name in names:
            if self.excess > 0:
                self._widths.pop(name, None)

    def shrink(self, min_widths: Mapping[str, int], *, whole: bool = False) -> None:
        """Narrow columns towards their minimum widths, widest first. With `whole`, only if the table then fits."""
        spare = {name: self._widths[name] - width for name, width in min_widths.items() if name in self._widths}
        if whole and sum(more for more in spare.values() if more > 0) < self.excess:
            return
        while self.excess > 0 and max(spare.values(), default=0) > 0:
            name = max(spare, key=spare.__getitem__)
            spare[name] -= 1
            self._widths[name] -= 1

    def move(self, names: Sequence[str]) -> None:
        """Move these columns out of the table, to be printed below each row."""
        self._under = {name: self._widths.pop(name) for name in names if name in self._widths}

    def lines(self, right: Sequence[str], *, wrap: bool) -> tuple[list[str], list[str]]:
        """Return the lines of the heading and of the rows."""
        each: list[list[str]] = []
        for at in range(len(next(iter(self._cells.values())))):
            text, width = self._line(self._under, at, right), self._columns - len(GAP)
            below = wrapped(text, width, 0) if wrap else shortened(text, width)
            each.append([self._line(self._widths, at, right), *(GAP + line for line in below.split("\n") if line)])
        return each[0], [line for row in each[1:] for line in row]

    def _line(self, widths: Mapping[str, int], at: int, right: Sequence[str]) -> str:
        cells: list[str] = []
        for name, width in widths.items():
            text = shortened(self._cells[name][at], width)
            space = " " * (width - width_of(text))
            cells.append(space + text if name in right else text + space)
        return GAP.join(cells).rstrip()


def width_of(text: str) -> int:
    """Return a text's width in terminal columns."""
    if text.isascii():
        return len(text)
    return sum(0 if unicodedata.combining(char) else 1 + (unicodedata.east_asian_width(char) in "WF") for char in text)


def shortened(text: str, columns: int) -> str:
    """Truncate a text to a width, with an ellipsis."""
    if width_of(text) <= columns:
        return text
    text = text[:columns]
    while width_of(text) >= columns:
        text = text[:-1]
    return f"{text}…"


def joined(parts: Sequence[str], columns: int) -> str:
    """Join parts with gaps, on as many lines as needed."""
    lines = [""]
    for part in parts:
        longer = f"{lines[-1]}{GAP}{part}".strip()
        lines[-1:] = [longer] if not lines[-1] or width_of(longer) <= columns else [lines[-1], part]
    return "\n".join(lines)


def wrapped(text: str, columns: int, indent: int) -> str:
    """Wrap a text between words, with a hanging indent.

    A word is never broken, since it may be an address. A long one is indented less.
    """
    lines: list[str] = []
    for word in as_typed(text).split(" "):
        if lines and width_of(lines[-1]) + 1 + width_of(word) <= columns:
            lines[-1] += f" {word}"
        else:
            lines.append(" " * min(indent, max(columns - width_of(word), 0)) + word if lines else word)
    return "\n".join(line.rstrip() for line in lines)


def _text(value: Any) -> str:
    if isinstance(value, int) and not isinstance(value, bool):
        return f"{value:,}"
    return printable("" if value is None else value)


def table(head: Sequence[str], rows: Iterable[Sequence[object]], **layout: Any) -> None:
    """Print a table that fits the terminal, or COLUMNS. Without either, nothing is cut. Takes what `fitted` does."""
    has_width = sys.stdout.isatty() or os.environ.get("COLUMNS", "").isdecimal()
    heading, lines = fitted(head, rows, room() if has_width else sys.maxsize, **layout)
    for line in heading:
        echo(click.style(line, bold=True))
    for line in lines:
        echo_verbatim(_colour_words(line))


def _colour_words(text: str) -> str:
    for word in ("paused", "draining"):
        if text.endswith(word):
            return text.removesuffix(word) + coloured(word)
    return text
