"""The Cron page: each cron entry's next run and last outcome."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import NAME_MAX
from callboard.core.errors import InvalidSchedule
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.scheduling.cron import next_after, parse, zone
from callboard.core.scheduling.cron_description import in_words
from callboard.core.scheduling.cron_reads import SchedulePage, read_schedules, schedules_of_tenant, upcoming_schedules
from callboard.core.scheduling.schedule import job_name, last_run
from callboard.core.text.printable import span
from callboard.reads.jobs import records_by_id
from callboard.web.commands import Ask, buttons

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, ScheduleRow
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 100
_DIGITS_MAX: Final = 20


class CronRow(NamedTuple):
    """A cron entry.

    Attributes:
        yours: Its next run in the user's time zone.
        there: The same in the entry's zone if that differs, else the time remaining.
    """

    name: str
    last: str
    last_job: JobRecord | None
    skipped: str
    words: str
    cron: str
    zone: str
    yours: str
    there: str
    actions: list[Ask]


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    now_ms, query = context.now.now_ms, context.query.get("q", "").strip()[:NAME_MAX]
    typed = context.query.get("from", "")
    start = int(typed) if typed.isdecimal() and len(typed) < _DIGITS_MAX and int(typed) <= NUMBER_MAX else 0
    found = context.read(_entries, query, start)
    nexts = {row.name: next_tick_ms(row, now_ms) for row in found.rows}
    rows = sorted(found.rows, key=lambda row: (nexts[row.name] or float("inf"), row.name))
    records = context.read(records_by_id, tuple(run[1] for run in map(last_run, rows) if run))
    if query:
        sentence = f"{'Cron entries' if rows else 'There is no cron entry'} with the name or tenant {query}."
    elif start:
        sentence = "Cron entries that run later." if rows else "There are no later cron entries."
    elif not rows:
        sentence = "There are no cron entries."
    elif (first_ms := nexts[rows[0].name]) is None:
        sentence = "These cron entries are paused or have ended."
    else:
        sentence = f"Next is {title_of(rows[0])}, at {context.times.day(first_ms, now_ms)}."
        if not context.now.status.nodes:
            sentence += " No node runs, so nothing will start."
    asked = {"q": query} if query else {}
    return {
        "sentence": sentence,
        "query": query,
        "is_part": bool(query or start or found.next),
        "first": context.to.page("schedule", **asked) if start else "",
        "later": "" if found.next is None else context.to.page("schedule", **asked, **{"from": found.next}),
        "rows": [_row(context, row, nexts[row.name], records) for row in rows],
    }


def _entries(store: JobStore, query: str, start: int) -> SchedulePage:
    """Read a page of the entries by their next ticks, or of those with this name or tenant."""
    if not query:
        return upcoming_schedules(store, ROWS_MAX, start)
    if not query.isprintable():
        return SchedulePage(())
    found = schedules_of_tenant(store, query, ROWS_MAX, start)
    named = () if start else read_schedules(store, [query])
    return found._replace(rows=tuple({row.name: row for row in (*named, *found.rows)}.values()))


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
    run = last_run(row)
    rest = "resume-entry" if row.paused else "pause-entry"
    return CronRow(
        title_of(row),
        "none yet" if run is None else context.when(run[0]),
        None if run is None else records.get(run[1]),
        "" if row.skipped is None else f"skipped {context.when(row.skipped.tick_ms)}: {row.skipped.reason}",
        row.unreadable or in_words(row.cron),
        row.cron,
        row.timezone.replace("_", " "),
        yours or ("paused" if row.paused else "never"),
        there,
        buttons(context, ["run", rest, "remove"], {"entry": row.name}),
    )
