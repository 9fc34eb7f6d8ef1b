"""The leader's work on cron entries: firing ticks, and keeping the index complete.

A tick advances its entry's position by compare-and-set in the transaction that pushes its jobs, so it fires once.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final

from callboard.core.errors import Conflict
from callboard.core.kv.compare_and_set import GUARD, ask_guard, decide_and_write, hold_guard
from callboard.core.kv.kinds import SCHEDULE_GUARD
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, Put
from callboard.core.records import SkippedTick
from callboard.core.scheduling import cron_index
from callboard.core.scheduling.cron_format import CRON, entry_of, history_put
from callboard.core.scheduling.cron_index import INDEXED, INDEXING, LISTED, NEXT
from callboard.core.scheduling.cron_reads import opened
from callboard.core.scheduling.replacements import with_requests
from callboard.core.scheduling.schedule import after_firing
from callboard.core.storage.job_states import states_of
from callboard.core.storage.unique_keys import bare_key

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Drop, Found, KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, NewJob, ScheduleRow, Tick

_INDEX_PAGE: Final = 250
_RECORD_TRIES: Final = 10


class TickOutcome(IntEnum):
    """What became of a tick."""

    VOID = 0  # its entry has another last tick, is paused, unreadable or gone, or is being written
    APPLIED = 1
    DUPLICATE = 2  # it is decided, and made no job, since another job holds the unique key


def fire_ticks(store: JobStore, epoch: Epoch, ticks: Sequence[Tick]) -> tuple[TickOutcome, ...]:
    """Advance each entry's last tick and push its jobs, tick by tick, in one fenced transaction.

    Raises:
        QueueFull: A queue is full. No tick is consumed.
        StaleEpoch: The epoch has ended.
    """
    existing = _read(store, epoch, ticks)
    before = _readable(existing)
    rows = {name: row for name, row in before.items() if not row.paused}
    jobs: dict[str, list[NewJob]] = {}
    follows: list[bool] = []
    for tick in ticks:
        row = rows.get(tick.schedule)
        follows.append(row is not None and row.last_tick_ms == tick.last_tick_ms)
        if row is not None and follows[-1]:
            jobs.setdefault(row.name, []).extend(tick.jobs)
            rows[row.name] = _decided(row, tick)
    changes = [with_requests(_change(existing[name], before[name], rows[name], jobs[name])) for name in jobs]
    done = dict(zip(jobs, store.apply_changes(changes, epoch, durable=True).done, strict=True)) if changes else {}
    applied = [is_next and done[tick.schedule] for tick, is_next in zip(ticks, follows, strict=True)]
    unsure = [tick for tick, is_applied in zip(ticks, applied, strict=True) if is_applied and _may_be_duplicate(tick)]
    duplicates = _record_unique(store, epoch, unsure)
    return tuple(
        TickOutcome.DUPLICATE if is_applied and tick[:3] in duplicates else TickOutcome(is_applied)
        for tick, is_applied in zip(ticks, applied, strict=True)
    )


def duplicate_reason(tick: Tick) -> str:
    """Return the reason why a tick was a `DUPLICATE`."""
    return f"another job holds the unique key {bare_key(tick.jobs[0].unique or '')!r}"


def _may_be_duplicate(tick: Tick) -> bool:
    return bool(tick.jobs) and tick.jobs[0].unique is not None and not tick.jobs[0].replaces


def _decided(row: ScheduleRow, tick: Tick) -> ScheduleRow:
    """Return an entry after a tick. Only the push shows whether a job with a unique key is made."""
    row = row._replace(last_tick_ms=tick.tick_ms)
    if not tick.jobs:
        return row._replace(skipped=SkippedTick(tick.tick_ms, tick.reason)) if tick.reason else row
    row = after_firing(row, tick.tick_ms)
    return row if _may_be_duplicate(tick) else row._replace(fired_ms=tick.tick_ms, skipped=None)


def _record_unique(store: JobStore, epoch: Epoch, ticks: Sequence[Tick]) -> set[tuple[object, ...]]:
    """Record which of these ticks made their jobs, and return the first three fields of the others.

    If the leader dies before that, the entry shows the run before: never a job that does not exist.
    """
    made = states_of(store, [tick.jobs[0].id for tick in ticks])
    left = ticks
    for _ in range(_RECORD_TRIES):
        if not left:
            break
        existing = _read(store, epoch, left)
        before = _readable(existing)
        rows = dict(before)
        for tick in (tick for tick in left if tick.schedule in rows):
            row = rows[tick.schedule]
            if tick.jobs[0].id in made:
                rows[row.name] = row._replace(fired_ms=tick.tick_ms, skipped=None)
            else:
                rows[row.name] = row._replace(skipped=SkippedTick(tick.tick_ms, duplicate_reason(tick)))
        changes = [_change(existing[name], before[name], row, ()) for name, row in rows.items()]
        done = dict(zip(rows, store.apply_changes(changes, epoch).done, strict=True))
        left = [tick for tick in left if not done.get(tick.schedule, True)]
    return {tick[:3] for tick in ticks if tick.jobs[0].id not in made}


def _read(store: KvStore, epoch: Epoch, ticks: Sequence[Tick]) -> dict[str, KvEntry]:
    (found,) = store.read_entries([ByIds(CRON, sorted({tick.schedule for tick in ticks}))], epoch).entries
    return {entry.id: entry for entry in found}


def _readable(existing: Mapping[str, KvEntry]) -> dict[str, ScheduleRow]:
    return {row.name: row for row in map(entry_of, existing.values()) if not row.unreadable}


def _change(stored: KvEntry, before: ScheduleRow, after: ScheduleRow, jobs: Sequence[NewJob]) -> Change:
    writes: list[Put | Drop] = [history_put(stored, after)]
    if after.last_tick_ms != before.last_tick_ms:
        writes.append(cron_index.next_put(after))
    if bool(after.skipped) != bool(before.skipped):
        writes.append(cron_index.skipped_write(after))
    return Change(writes, [Expect(CRON, stored.id, stored.version)], jobs=jobs)


def rebuild_index(store: KvStore) -> Iterator[bool]:
    """Make the index complete. Yield True after each page that others follow, so that ticks can fire meanwhile."""

    def complete(found: Found) -> tuple[Change | None, None]:
        (guard,) = found.entries
        if not guard or guard[0].data != INDEXING:  # an entry was written without the index: another round follows
            return None, None
        return Change([Put(GUARD, SCHEDULE_GUARD, INDEXED)], [hold_guard(SCHEDULE_GUARD, guard)]), None

    store.apply_changes([Change([Put(GUARD, SCHEDULE_GUARD, INDEXING)])])
    seen: set[str] = set()
    for kind in (CRON, NEXT):  # the second finds the entries that are gone
        for page in scan(store, kind, _INDEX_PAGE):
            if names := [entry.id for entry in page if entry.id not in seen]:
                reindex(store, names)
                seen.update(names)
            if len(seen) >= _INDEX_PAGE:
                yield True
    decide_and_write(store, [ask_guard(SCHEDULE_GUARD)], complete, "the guard of cron entries")


def reindex(store: KvStore, names: Sequence[str]) -> None:
    """Correct the index of these entries, which may be gone."""

    def index_ids(kind: str) -> list[str]:
        return [one.id for name in names for one in cron_index.index_drops(name) if one.kind == kind]

    for _ in range(_RECORD_TRIES):
        found = store.read_entries([ByIds(CRON, names), ByIds(NEXT, names), ByIds(LISTED, index_ids(LISTED))])
        stored, nexts, listed = found.entries
        index = {(kind, one.id): one for kind, some in ((NEXT, nexts), (LISTED, listed)) for one in some}
        changes = {
            entry.id: Change(writes, [Expect(CRON, entry.id, entry.version)])
            for entry, row in zip(stored, opened(store, map(entry_of, stored)), strict=True)
            if (writes := [one for one in cron_index.index_writes(row) if not _is_written(one, index.get(one[:2]))])
        }
        present = {entry.id for entry in stored}
        for one in (one for one in nexts if one.id not in present):
            # An absent entry can't be locked, so its index stands in for it.
            expects = [Expect(CRON, one.id, ABSENT), Expect(NEXT, one.id, one.version)]
            changes[one.id] = Change(cron_index.index_drops(one.id), expects)
        done = store.apply_changes(list(changes.values())).done if changes else ()
        names = [name for name, is_done in zip(changes, done, strict=True) if not is_done]
        if not names:
            return
    raise Conflict(f"others keep changing the cron entry {names[0]!r}, so it is not indexed yet")


def _is_written(write: Put | Drop, stored: KvEntry | None) -> bool:
    if not isinstance(write, Put):
        return stored is None
    return stored is not None and (stored.list_name, stored.position) == (write.list_name, write.position)
