"""Export of search results as CSV or JSON."""

from __future__ import annotations

import csv
import io
import re
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from callboard.core.scheduling.debounce import record_of
from callboard.core.text.printable import json_text, storable
from callboard.reads.jobs import records_by_id, shown_body, shown_result, shown_value, view_of
from callboard.web.redaction import HIDDEN
from callboard.web.search import find_all

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext, Times

KINDS: Final = {"csv": "text/csv", "json": "application/json"}
_SLICE: Final = 100
"""Jobs per read: each may carry a megabyte."""
_SIGNS: Final = "=+\\-@\uff1d\uff0b\uff0d\uff20"
"""Characters that start a spreadsheet formula, including their full-width forms."""
_FORMULA: Final = re.compile(rf'^(?=[\t\r\n])|(?:^|(?<=[;\t\r\n]))(?=[ "]*[{_SIGNS}])')
"""Positions where a formula could start, also inside a text: spreadsheets that split at `;` ignore our quotes."""
_FORMULA_IN_JSON: Final = re.compile(rf';(?=[ "]*[{_SIGNS}])')
_CELL_MAX: Final = 32_000
"""An Excel cell holds 32,767 characters, and the excess spills into the next row."""
_BOM: Final = "\ufeff"
"""The byte order mark. Without it, Excel assumes the Windows code page."""
_FIELDS: Final = (
    "id",
    "name",
    "queue",
    "state",
    "arguments",
    "tags",
    "priority",
    "attempts",
    "max_attempts",
    "losses",
    "error_kind",
    "error",
    "result",
    "pushed_at",
    "due_at",
    "started_at",
    "finished_at",
    "node",
)


def export(context: PageContext, kind: str) -> Iterator[str]:
    """Return all matches as a file, in chunks. Raises QueueError at once if the search is invalid."""
    rows = _read(context, find_all(context, context.query.get("q", "")))
    if kind != "csv":
        return _json(rows)
    if context.times.is_local:  # the request comes from a browser
        return _csv((*_FIELDS, "zone"), (_spreadsheet_row(row, context.times) for row in rows))
    return _csv(_FIELDS, ([_cell(value) for value in _plain(row).values()] for row in rows))


def _read(context: PageContext, ids: Iterator[str]) -> Iterator[dict[str, Any]]:
    store = context.client.store
    while part := list(islice(ids, _SLICE)):
        records = records_by_id(store, part)
        jobs = (records.get(job_id) or record_of(store, job_id, store.job) for job_id in part)  # it may be debounced
        yield from (_row(context, job) for job in jobs if job is not None)


def _row(context: PageContext, record: JobRecord) -> dict[str, Any]:
    shown = context.shown(record)
    view = view_of(shown)
    arguments = shown_body(shown)[0] if context.person.sees else HIDDEN
    return {
        **{name: getattr(view, name) for name in _FIELDS},
        "arguments": arguments,
        "result": shown_value(shown_result(view)),
    }


def _json(rows: Iterator[dict[str, Any]]) -> Iterator[str]:
    before = "[\n"
    for row in rows:
        yield before + storable(json_text(_plain(row)))
        before = ",\n"
    yield "\n]\n" if before == ",\n" else "[]\n"


def _csv(names: Sequence[str], rows: Iterator[list[Any]]) -> Iterator[str]:
    line = io.StringIO()
    line.write(_BOM)
    writer = csv.writer(line, quoting=csv.QUOTE_ALL)
    writer.writerow(names)
    for row in rows:
        yield line.getvalue()
        line.seek(0)
        line.truncate()
        writer.writerow(row)
    yield line.getvalue()


def _spreadsheet_row(row: dict[str, Any], times: Times) -> list[Any]:
    """Format a row for a spreadsheet, with times in the user's zone and texts truncated to fit a cell."""
    cells = [
        times.at(value.timestamp() * 1_000, "%Y-%m-%d %H:%M:%S")
        if name.endswith("_at") and value is not None
        else _cell(value)
        for name, value in row.items()
    ]
    return [
        *(
            f"{cell[:_CELL_MAX]} (cut here: the JSON file has all)"
            if isinstance(cell, str) and len(cell) > _CELL_MAX
            else cell
            for cell in cells
        ),
        times.name,
    ]


def _plain(row: dict[str, Any]) -> dict[str, Any]:
    """Format a row's times as ISO 8601."""
    return {
        name: value.isoformat() if name.endswith("_at") and value is not None else value for name, value in row.items()
    }


def _cell(value: Any) -> Any:
    """Escape a value so that a spreadsheet does not treat it as a formula."""
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, str):
        return _FORMULA.sub("'", storable(value))
    return _FORMULA.sub("'", _FORMULA_IN_JSON.sub(r"\\u003b", storable(json_text(value))))  # equivalent JSON
