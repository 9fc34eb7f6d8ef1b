"""The index of cron entries, so that neither the leader nor a page reads them all.

| kind | id | list | position |
|---|---|---|---|
| `cron_next` | the entry's name | | its next tick in seconds, and bits that order those of one second |
| `cron_list` | `tenant` and the name | `tenant` and its job's tenant | a digest of the name |
| `cron_list` | `program` and the name | `program`, if it has one | a digest of the name |
| `cron_list` | `skipped` and the name | `skipped`, if its last tick made no job | a digest of the name |

It is written with the entries. A write without it empties the guard `SCHEDULE_GUARD`, so the index is complete while
the guard has the data `INDEXED`. Otherwise readers read all entries, and the leader rebuilds it. A tick that is stored
without the index leaves the guard alone: it only makes a position too early, which does no harm.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from zlib import crc32

from callboard.core.errors import CodecError, InvalidSchedule
from callboard.core.kv.values import Drop, Put
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.storage.key_spec import unpack_key_spec

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.records import ScheduleRow

NEXT: Final = "cron_next"
LISTED: Final = "cron_list"
TENANT: Final = "tenant"
PROGRAM: Final = "program"
SKIPPED: Final = "skipped"
INDEXING: Final = b"indexing"
INDEXED: Final = b"indexed"
_PER_SECOND: Final = 1 << 19
"""Positions within one second. They nearly always differ, so that a position can mark the start of a page."""
_NEVER_S: Final = (1 << 33) - 1


def is_indexed(guard: Sequence[KvEntry]) -> bool:
    """Return True if the guard, as it was read, says that the index is complete."""
    return bool(guard) and guard[0].data == INDEXED


def last_due(now_ms: int) -> int:
    """Return the highest position in `NEXT` that is due at this time."""
    return (now_ms // 1000 + 1) * _PER_SECOND - 1


def tick_ms_at(position: int) -> int:
    """Return the tick of a position in `NEXT`."""
    return position // _PER_SECOND * 1000


def next_put(row: ScheduleRow) -> Put:
    """Return the write of an entry's next tick. An invalid one is always due, so that each leader judges it."""
    try:
        tick_ms = None if row.paused else next_after(parse(row.cron, row.timezone), row.last_tick_ms)
    except InvalidSchedule:
        tick_ms = 0
    tick_s = _NEVER_S if tick_ms is None else min(tick_ms // 1000, _NEVER_S)
    half = _PER_SECOND // 2
    is_frequent = row.cron.startswith(("*", "@every"))  # these go first, since their next tick would overtake them
    return Put(NEXT, row.name, b"", position=tick_s * _PER_SECOND + (0 if is_frequent else half) + _digest(row) % half)


def skipped_write(row: ScheduleRow) -> Put | Drop:
    """Return the write that says whether an entry's last tick made no job."""
    return _listed(row, SKIPPED, SKIPPED if row.skipped else None)


def index_writes(row: ScheduleRow) -> list[Put | Drop]:
    """Return the writes of an entry's whole index. `row` has its job's current options."""
    tenant = tenant_of(row)
    return [
        next_put(row),
        _listed(row, TENANT, tenant and tenant_list(tenant)),
        _listed(row, PROGRAM, row.program and PROGRAM),
        skipped_write(row),
    ]


def index_drops(name: str) -> list[Drop]:
    """Return the deletions of an entry's whole index."""
    return [Drop(NEXT, name), *(Drop(LISTED, f"{what} {name}") for what in (TENANT, PROGRAM, SKIPPED))]


def name_in(kind: str, index_id: str) -> str:
    """Return the name of the entry to which an id of the index belongs."""
    return index_id if kind == NEXT else index_id.partition(" ")[2]


def tenant_list(tenant: str) -> str:
    """Return the list of a tenant's entries."""
    return f"{TENANT} {tenant}"


def tenant_of(row: ScheduleRow) -> str | None:
    """Return the tenant of an entry's job or, if its workflow has one, of the first step that does."""
    for job in (row.job, *row.steps):
        try:
            if job.key_spec and (tenant := unpack_key_spec(job.key_spec).tenant):
                return tenant.name
        except CodecError:  # the leader fails such a job, with the reason
            continue
    return None


def _listed(row: ScheduleRow, what: str, list_name: str | None) -> Put | Drop:
    index_id = f"{what} {row.name}"
    return Put(LISTED, index_id, b"", list_name, _digest(row)) if list_name else Drop(LISTED, index_id)


def _digest(row: ScheduleRow) -> int:
    return crc32(row.name.encode())
