"""The Cron page: each cron entry's next run and last outcome."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.monitoring.minutes import DAY_MINUTES, MINUTE_MS
from callboard.core.scheduling.cron import next_after, parse, zone
from callboard.core.scheduling.cron_description import in_words
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.text.printable import span
from callboard.reads.jobs import records_by_id
from callboard.web import charts
from callboard.web.commands import Ask, buttons
from callboard.web.upcoming import next_tick_ms, title_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from markupsafe import Markup

    from callboard.core.records import JobRecord, ScheduleRow
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 500
TICKS_MAX: Final = 100
"""An entry with more runs per day is drawn as a solid line."""


class CronRow(NamedTuple):
    """A cron entry.

    Attributes:
        yours: Its next run in the user's time zone.
        there: The same in the entry's zone if that differs, else the time remaining.
    """

    name: str
    last: str
    words: str
    cron: str
    zone: str
    yours: str
    there: str
    day: Markup | str
    actions: list[Ask]


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    now_ms = context.now.now_ms
    entries = context.now.schedules
    nexts = {row.name: next_tick_ms(row, now_ms) for row in entries}
    rows = sorted(entries, key=lambda row: (nexts[row.name] or float("inf"), row.name))[:ROWS_MAX]
    last_ids = tuple(tick_job_id(row.name, row.fired_ms) for row in rows if row.fired_ms is not None)
    records = context.read(records_by_id, last_ids)
    if not rows:
        return {
            "sentence": "There are no cron entries.",
            "rows": [],
            "under": 'Programs add them with callboard.Scheduler, or at the job: @job(cron="0 3 * * *").',
        }
    first_ms = nexts[rows[0].name]
    return {
        "sentence": "Nothing fires any more."
        if first_ms is None
        else (f"Next is {title_of(rows[0])}, at {context.times.day(first_ms, now_ms)}."),
        "under": f"{len(entries):,} entr{'y' if len(entries) == 1 else 'ies'}, in your time; the leader fires each "
        "tick once.",
        "rows": [_row(context, row, nexts[row.name], records) for row in rows],
    }


def _row(context: PageContext, row: ScheduleRow, next_ms: int | None, records: Mapping[str, JobRecord]) -> CronRow:
    now_ms = context.now.now_ms
    last = "has not run yet"
    if row.fired_ms is not None:
        record = records.get(tick_job_id(row.name, row.fired_ms))
        how = "" if record is None else f": {record.state.name.lower()}"
        last = f"last {context.times.day(row.fired_ms, now_ms)}{how}"
    yours = there = ""
    if next_ms is not None:
        yours = context.times.day(next_ms, now_ms)
        local = datetime.fromtimestamp(next_ms / 1_000, zone(row.timezone)).strftime("%H:%M")
        there = f"in {span(next_ms - now_ms)}" if yours.endswith(local) else f"{local} there"
    rest = "resume-entry" if row.paused else "pause-entry"
    return CronRow(
        title_of(row),
        last,
        row.unreadable or in_words(row.cron),
        row.cron,
        row.timezone.replace("_", " "),
        yours or ("paused" if row.paused else "never"),
        there,
        _day(context, row, next_ms),
        buttons(context, ["run", rest, "remove"], {"entry": row.name}),
    )


def _day(context: PageContext, row: ScheduleRow, next_ms: int | None) -> Markup | str:
    """Draw an entry's runs in the next 24 hours."""
    now_ms = context.now.now_ms
    if next_ms is None:
        return ""
    if next_ms - now_ms > DAY_MINUTES * MINUTE_MS:
        return f"in {span(next_ms - now_ms)}"
    ticks: list[float] = []
    cron = parse(row.cron, row.timezone)
    at_ms: int | None = next_ms
    while at_ms is not None and at_ms - now_ms <= DAY_MINUTES * MINUTE_MS and len(ticks) <= TICKS_MAX:
        ticks.append((at_ms - now_ms) / MINUTE_MS)
        at_ms = next_after(cron, at_ms)
    if len(ticks) > TICKS_MAX:
        return charts.track(DAY_MINUTES, DAY_MINUTES, [], "day")
    return charts.track(DAY_MINUTES, None, ticks, "day")
