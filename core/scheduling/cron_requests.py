"""Changes of cron entries that are made in an application's transaction.

Such a transaction only adds a request, since an entry that it had locked would hold up the leader until its commit.
Readers see entries as their requests leave them. The leader applies the requests, and so does the entry's next writer.

| kind | id | list | position | data |
|---|---|---|---|---|
| `cron_request` | unique; it orders those of one millisecond | the entry's name | its time | the action, and an entry |
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from callboard.core.kv.values import Put
from callboard.core.scheduling.cron_format import entry_of, entry_put

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.records import ScheduleRow

CRON_REQUEST: Final = "cron_request"
Action = Literal["put", "pause", "resume", "remove"]


def request_put(request_id: str, name: str, action: Action, now_ms: int, row: ScheduleRow | None = None) -> Put:
    """Return the write of a request. `row` is the encrypted entry of a "put"."""
    entry = b"" if row is None else entry_put(row).data
    assert isinstance(entry, bytes)  # noqa: S101 - for type checkers
    return Put(CRON_REQUEST, request_id, action.encode() + b" " + entry, name, now_ms)


def by_entry(requests: Iterable[KvEntry]) -> dict[str, list[KvEntry]]:
    """Group requests by their entries' names, each in the order in which they were made."""
    found: dict[str, list[KvEntry]] = {}
    for request in sorted(requests, key=lambda one: (one.position, one.id)):
        found.setdefault(request.list_name, []).append(request)
    return found


def after_requests(row: ScheduleRow | None, requests: Sequence[KvEntry]) -> ScheduleRow | None:
    """Return an entry as its requests leave it. None stands for no entry."""
    for request in requests:
        action, _, entry = request.data.partition(b" ")
        if action == b"put":
            row = entry_of(request._replace(id=request.list_name, data=entry)).over(row)
        elif action == b"remove":
            row = None
        elif action in {b"pause", b"resume"} and row is not None and not row.unreadable:
            row = row.set_paused(paused=action == b"pause", now_ms=request.position)
    return row


def has_action(requests: Sequence[KvEntry], action: Action) -> bool:
    """Return True if one of these requests has this action."""
    return any(request.data.startswith(f"{action} ".encode()) for request in requests)
