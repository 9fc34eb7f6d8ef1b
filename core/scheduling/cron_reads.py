"""Reading cron entries: by name, or a page at a time from their index."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.kv.compare_and_set import ask_guard
from callboard.core.kv.kinds import SCHEDULE_GUARD
from callboard.core.kv.store import entries_by_id, scan
from callboard.core.kv.values import NUMBER_MAX, ByIds, InList, Put, Scan
from callboard.core.scheduling import cron_index
from callboard.core.scheduling.cron_format import CRON, decrypted, entry_of
from callboard.core.scheduling.cron_index import LISTED, NEXT
from callboard.core.scheduling.cron_requests import CRON_REQUEST, after_requests, by_entry
from callboard.core.scheduling.current_options import with_current_options
from callboard.core.storage.job_states import IDS_MAX, in_parts

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import ScheduleRow

ALL: Final = 1 << 29
_FEW_REQUESTS: Final = Scan(CRON_REQUEST, 100)
_LISTS_AT_ONCE: Final = 100


class SchedulePage(NamedTuple):
    """Some entries of a list, and the `start` of the next page, which is None after the last."""

    rows: tuple[ScheduleRow, ...]
    next: int | None = None


def read_schedules(store: KvStore, names: Sequence[str] | None = None) -> tuple[ScheduleRow, ...]:
    """Return the named cron entries (None: all), sorted by name. Their jobs are those that they would push now."""
    if names is not None and len(names) > IDS_MAX:
        return tuple(row for part in in_parts(sorted(set(names))) for row in read_schedules(store, part))
    # Requests come first, since one read is no snapshot. To see one that has just been applied changes nothing.
    ask = InList(CRON) if names is None else ByIds(CRON, names)
    found = store.read_entries([_FEW_REQUESTS, ask])
    requests, stored = found.entries
    if found.cursor is not None:
        requests = tuple(read_requests(store, names))
        (stored,) = store.read_entries([ask]).entries
    rows: dict[str, ScheduleRow | None] = {entry.id: entry_of(entry) for entry in stored}
    for name, own in by_entry(requests).items():
        if names is None or name in names:
            rows[name] = after_requests(rows.get(name), own)
    return tuple(opened(store, (row for name in sorted(rows) if (row := rows[name]) is not None)))


def opened(store: KvStore, rows: Iterable[ScheduleRow]) -> list[ScheduleRow]:
    """Return stored entries decrypted, and with their jobs' current options."""
    return with_current_options(store, [decrypted(store, row) for row in rows])


def read_requests(store: KvStore, names: Sequence[str] | None) -> list[KvEntry]:
    """Return the requests for these entries (None: all)."""
    if names is None:
        return [request for page in scan(store, CRON_REQUEST, IDS_MAX) for request in page]
    return [
        request
        for part in in_parts(names, _LISTS_AT_ONCE)
        for requests in store.read_entries([InList(CRON_REQUEST, name) for name in part]).entries
        for request in requests
    ]


def upcoming_schedules(store: KvStore, limit: int, start: int = 0) -> SchedulePage:
    """Return entries by their next ticks: invalid ones first, and paused ones last."""
    return _page(store, InList(NEXT, limit=limit, first=start))


def due_schedules(store: KvStore, now_ms: int, limit: int) -> SchedulePage:
    """Return the first entries that may have a tick to decide. Invalid ones are left out."""
    return _page(store, InList(NEXT, limit=limit, first=cron_index.last_due(0) + 1, last=cron_index.last_due(now_ms)))


def schedules_of_tenant(store: KvStore, tenant: str, limit: int = ALL, start: int = 0) -> SchedulePage:
    """Return the entries whose jobs have this tenant, in no particular order."""
    page = _page(store, InList(LISTED, cron_index.tenant_list(tenant), limit, start))
    return page._replace(rows=tuple(row for row in page.rows if cron_index.tenant_of(row) == tenant))


def skipped_schedules(store: KvStore, limit: int, start: int = 0) -> SchedulePage:
    """Return the entries whose last tick made no job, in no particular order."""
    page = _page(store, InList(LISTED, cron_index.SKIPPED, limit, start))
    return page._replace(rows=tuple(row for row in page.rows if row.skipped))


def declared_schedules(store: KvStore, names: Sequence[str] = ()) -> tuple[ScheduleRow, ...]:
    """Return the entries that belong to a program, and the named ones, sorted by name."""
    return read_schedules(store, sorted({*names, *declared_entries(store)}))


def declared_entries(store: KvStore) -> dict[str, KvEntry]:
    """Return the entries that belong to a program by name, as they are stored."""
    guard, listed = store.read_entries([ask_guard(SCHEDULE_GUARD), InList(LISTED, cron_index.PROGRAM)]).entries
    if cron_index.is_indexed(guard):
        return entries_by_id(store, CRON, [cron_index.name_in(LISTED, one.id) for one in listed])
    return {entry.id: entry for entry in store.read_entries([InList(CRON)]).entries[0] if entry_of(entry).program}


def _page(store: KvStore, ask: InList) -> SchedulePage:
    """Read a page of one of the index's lists. What the index does not have yet is placed by the entry itself."""
    found = store.read_entries([ask_guard(SCHEDULE_GUARD), _FEW_REQUESTS, ask._replace(limit=ask.limit + 1)])
    guard, requests, listed = found.entries
    positions: dict[str, int] = {}
    end = NUMBER_MAX
    if cron_index.is_indexed(guard):
        requested = by_entry(requests if found.cursor is None else read_requests(store, None))
        positions = {cron_index.name_in(ask.kind, one.id): one.position for one in listed}
        positions = {name: position for name, position in positions.items() if name not in requested}
        rows = read_schedules(store, [*positions, *requested]) if positions or requested else ()
        end = listed[-1].position if len(listed) > ask.limit else end
    else:
        rows = read_schedules(store)
    placed = sorted(
        (position, row.name, row)
        for row in rows
        if (position := positions[row.name] if row.name in positions else _position_in(ask, row)) is not None
    )
    end = min(end, placed[ask.limit][0]) if len(placed) > ask.limit else end
    if placed and placed[0][0] == end:  # entries with one position stay on one page
        end += 1
    return SchedulePage(tuple(row for position, _, row in placed if position < end), None if end == NUMBER_MAX else end)


def _position_in(ask: InList, row: ScheduleRow) -> int | None:
    for write in cron_index.index_writes(row):
        if isinstance(write, Put) and (write.kind, write.list_name) == (ask.kind, ask.list_name):
            return write.position if ask.first <= write.position <= (ask.last or NUMBER_MAX) else None
    return None
