"""Jobs that match what was typed, as a file for a spreadsheet or a program."""

from __future__ import annotations

import csv
import io
import math
from typing import TYPE_CHECKING, Any, Final

from callboard.core.text.printable import json_text, storable
from callboard.jobviews import shown_body, shown_result, shown_value, view_of
from callboard.web.found import find
from callboard.web.veil import HIDDEN

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.records import JobRecord
    from callboard.web.look import Look

KINDS: Final = {"csv": "text/csv", "json": "application/json"}
_SLICE: Final = 100
"""Jobs that are read at a time: each may carry a megabyte."""
_FORMULA: Final = ("=", "+", "-", "@", "\t", "\r", "\n", "\uff1d", "\uff0b", "\uff0d", "\uff20")
"""A spreadsheet takes a text that begins so for a formula; the last ones are wide, as in Japanese."""
_FIELDS: Final = ("id", "name", "queue", "state", "arguments", "tags", "priority", "attempts", "max_attempts", "losses",
                  "error_kind", "error", "result", "pushed_at", "due_at", "started_at", "finished_at", "node")


def export(look: Look, kind: str) -> Iterator[str]:
    """The file, a part at a time. All that is found is found before the first part. Raises QueueError."""
    ids = [one.id for one in find(look, look.query.get("q", ""), looks_s=math.inf).targets]
    return (_csv if kind == "csv" else _json)(_read(look, ids))


def _read(look: Look, ids: Sequence[str]) -> Iterator[dict[str, Any]]:
    for at in range(0, len(ids), _SLICE):
        part = ids[at : at + _SLICE]
        records = {record.id: record for record in look.client.store.records(part)}
        yield from (_row(look, records[job_id]) for job_id in part if job_id in records)


def _row(look: Look, record: JobRecord) -> dict[str, Any]:
    view = view_of(look.shown(record))
    arguments = shown_body(record)[0] if look.person.sees else HIDDEN
    return {**{name: getattr(view, name) for name in _FIELDS}, "arguments": arguments,
            "result": shown_value(shown_result(view))}


def _json(rows: Iterator[dict[str, Any]]) -> Iterator[str]:
    before = "[\n"
    for row in rows:
        yield before + storable(json_text(_plain(row)))
        before = ",\n"
    yield "\n]\n" if before == ",\n" else "[]\n"


def _csv(rows: Iterator[dict[str, Any]]) -> Iterator[str]:
    line = io.StringIO()
    writer = csv.writer(line, quoting=csv.QUOTE_ALL)  # where a comma is no separator, a semicolon in a text would be
    writer.writerow(_FIELDS)
    for row in rows:
        yield line.getvalue()
        line.seek(0)
        line.truncate()
        writer.writerow([_cell(value) for value in _plain(row).values()])
    yield line.getvalue()


def _plain(row: dict[str, Any]) -> dict[str, Any]:
    """Instants as every reader knows them."""
    return {name: value.isoformat() if name.endswith("_at") and value is not None else value
            for name, value in row.items()}


def _cell(value: Any) -> Any:
    """Users' text stays text in a spreadsheet, too."""
    if value is None or isinstance(value, int):
        return value
    text = storable(value if isinstance(value, str) else json_text(value))
    return f"'{text}" if text.startswith(_FORMULA) else text
