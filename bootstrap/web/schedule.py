"""The Cron page: each cron entry's next run and last outcome."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import InvalidSchedule
from callboard.core.scheduling.cron import next_after, parse, zone
from callboard.core.scheduling.cron_description import in_words
from callboard.core.scheduling.schedule import job_name, tick_job_id
from callboard.core.scheduling.stored_cron import read_schedules
from callboard.core.text.printable import span
from callboard.reads.jobs import records_by_id
from callboard.web.commands import Ask, buttons

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, ScheduleRow
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 500


class CronRow(NamedTuple):
    """A cron entry.

    Attributes:
        yours: Its next run in the user's time zone.
        there: The same in the entry's zone if that differs, else the time remaining.
    """

    name: str
    last: str
    last_job: JobRecord | None
    words: str
    cron: str
    zone: str
    yours: str
    there: str
    actions: list[Ask]


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    now_ms = context.now.now_ms
    entries = context.read(_cron_entries)
    nexts = {row.name: next_tick_ms(row, now_ms) for row in entries}
    rows = sorted(entries, key=lambda row: (nexts[row.name] or float("inf"), row.name))[:ROWS_MAX]
    last_ids = tuple(tick_job_id(row.name, row.fired_ms) for row in rows if row.fired_ms is not None)
    records = context.read(records_by_id, last_ids)
    if not rows:
        return {"sentence": "There are no cron entries.", "rows": []}
    first_ms = nexts[rows[0].name]
    return {
        "sentence": "Nothing fires any more."
        if first_ms is None
        else (f"Next is {title_of(rows[0])}, at {context.times.day(first_ms, now_ms)}."),
        "more": len(entries) - ROWS_MAX,
        "rows": [_row(context, row, nexts[row.name], records) for row in rows],
    }


def _cron_entries(store: JobStore) -> Sequence[ScheduleRow]:
    return read_schedules(store)


def next_tick_ms(row: ScheduleRow, now_ms: int) -> int | None:
    """Return a cron entry's next run time, or None if it has none."""
    if row.unreadable or row.paused:
        return None
    try:
        return next_after(parse(row.cron, row.timezone), max(row.last_tick_ms, now_ms))
    except InvalidSchedule:
        return None


def title_of(row: ScheduleRow) -> str:
    """Return a cron entry's name, without the cron expression that callboard appends to a job's name."""
    name = job_name(row.job)
    return name if row.name.startswith(f"{name}@") else row.name


def _row(context: PageContext, row: ScheduleRow, next_ms: int | None, records: Mapping[str, JobRecord]) -> CronRow:
    now_ms = context.now.now_ms
    yours = there = ""
    if next_ms is not None:
        yours = context.times.day(next_ms, now_ms)
        local = datetime.fromtimestamp(next_ms / 1_000, zone(row.timezone)).strftime("%H:%M")
        there = f"in {span(next_ms - now_ms)}" if yours.endswith(local) else f"{local} there"
    rest = "resume-entry" if row.paused else "pause-entry"
    return CronRow(
        title_of(row),
        "none yet" if row.fired_ms is None else context.when(row.fired_ms),
        None if row.fired_ms is None else records.get(tick_job_id(row.name, row.fired_ms)),
        row.unreadable or in_words(row.cron),
        row.cron,
        row.timezone.replace("_", " "),
        yours or ("paused" if row.paused else "never"),
        there,
        buttons(context, ["run", rest, "remove"], {"entry": row.name}),
    )
