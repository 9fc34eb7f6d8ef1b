"""Which notes the old formats' values beside the jobs become. Payloads are not opened: sealed ones stay as they are."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import decode
from callboard.core.errors import CodecError
from callboard.core.kv.admission import put_limit, put_spent
from callboard.core.kv.cluster import NUMBER_MAX, first_notes
from callboard.core.kv.cron import entry_put
from callboard.core.kv.minutes import minute_put
from callboard.core.kv.slots import desired_puts, draining_put
from callboard.core.kv.workflows import put_plan, put_result
from callboard.core.records import Backoff, Desired, KeyLimit, MinuteEntry, NewJob, ScheduleRow, UniqueUntil
from callboard.core.storage.ids import id_in_step

from .ledger import Entry

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.kv.values import Put

CLUSTER: Final = "cluster"
CRON: Final = "cron entries"
DESIRED: Final = "orders for slots"
DRAINING: Final = "draining nodes"
MINUTES: Final = "notes of the history"
LIMITS: Final = "keys with limits"
JOBS: Final = "jobs"
FORGOTTEN: Final = "forgotten ids"
KEYS: Final = "unique keys"
NEWS: Final = "news"
PLANS: Final = "workflows"
RESULTS: Final = "results of steps"
"""The parts' names, for the ledger and the report."""
LOCKS: Final = "locks"
BROADCASTS: Final = "broadcasts"
MEMBERS: Final = "members"
SESSIONS: Final = "sessions"
"""What is not carried over."""

_PAUSE_MS: Final = 126_227_808_000_000
"""A paused entry's last tick was so much later."""
_MINUTE_MS: Final = 60_000
_ENTRY_MAX_BYTES: Final = 4 << 20
_JOB_FIELDS: Final = (
    "id", "name", "queue", "body", "priority", "delay_s", "max_attempts", "timeout_s", "backoff", "unique",
    "has_failed_hook", "unique_until", "unique_period_s", "at_most_once", "expires_s", "result_ttl_s", "gate",
)
"""Of an entry's job: by name on SQL, in this order on Redis."""


def cluster(cluster_id: str, term_number: int, lock_number: int) -> Sequence[Put]:
    """The cluster goes on under its id, with the numbers that fence."""
    if not (cluster_id and 0 <= term_number < NUMBER_MAX and 0 <= lock_number < NUMBER_MAX):
        raise ValueError("its id or its numbers are none of ours")
    return first_notes(cluster_id, term_number, lock_number)


def cron_of_sql(*row: Any) -> Sequence[Put]:
    """An entry from its table's row. Program and newest firing stood beside the job's fields, since version 6."""
    name, cron, timezone, missed, window_s, last_tick_ms, version, column = row

    def read() -> ScheduleRow:
        job = decode(column, max_bytes=_ENTRY_MAX_BYTES)
        program, fired_ms = job.get("entry") or ("", _fired_before(last_tick_ms))
        return ScheduleRow(name, cron, timezone, missed, window_s, _job(job), last_tick_ms, version, program=program,
                           fired_ms=fired_ms)

    return _cron(name, read)


def cron_of_redis(name: str, data: bytes, tick: bytes | None, program: str, fired: bytes | None) -> Sequence[Put]:
    """An entry from its fields in four hashes."""
    def read() -> ScheduleRow:
        cron, timezone, missed, window_s, version, job, *_ = decode(data, max_bytes=_ENTRY_MAX_BYTES)
        last_tick_ms = int(tick or 0)
        fired_ms = _fired_before(last_tick_ms) if fired is None else int(fired) or None
        return ScheduleRow(name, cron, timezone, missed, window_s, _job(dict(zip(_JOB_FIELDS, job, strict=False))),
                           last_tick_ms, version, program=program, fired_ms=fired_ms)

    return _cron(name, read, program)


def desired(orders: Sequence[tuple[str, str, Any]]) -> list[Entry[Sequence[Put]]]:
    """Orders, the newest last. A node's share one note, which goes with its first order."""
    sound = [Desired(queue, node, int(slots)) for queue, node, slots in orders if _is_order(queue, node, slots)]
    puts = {put.id: put for put in desired_puts(sound)}

    def notes(queue: str, node: str, slots: object) -> Sequence[Put]:
        if not _is_order(queue, node, slots):
            raise ValueError("it is no order for slots")
        return [puts.pop(node)] if node in puts else []

    return [Entry(f"{order[0]} on {order[1]}", partial(notes, *order)) for order in orders]


def draining(node: str) -> Sequence[Put]:
    """A node that gets no jobs."""
    return [draining_put(node)]


def minute(number: int, part: str, data: bytes) -> Sequence[Put]:
    """What a part of the cluster said of a minute."""
    return [minute_put(MinuteEntry(number, part, data))]


def limit(key: str, running: int | None, rate: int | None, per_s: float | None, spent: bytes | None) -> Sequence[Put]:
    """A key's numbers, which it has only with a period, and what it has spent."""
    numbers = [] if per_s is None else [put_limit(key, KeyLimit(running, rate, float(per_s)))]
    return [*numbers, put_spent(key, spent)] if spent else numbers


def plan(flow: str, look_ms: int, data: bytes) -> Sequence[Put]:
    """A workflow as the leader last wrote it."""
    return [put_plan(flow, data, look_ms)]


def result(step: str, place: int | str, data: bytes) -> Sequence[Put]:
    """What a workflow's job returned."""
    return [put_result(id_in_step(step, int(place)), data)]


def _is_order(queue: str, node: str, slots: object) -> bool:
    return bool(node) and (queue + node).isprintable() and str(slots).isdecimal() and int(str(slots)) < NUMBER_MAX


def _cron(name: str, read: Callable[[], ScheduleRow], program: str = "") -> Sequence[Put]:
    """One that can't be read stays in the list, as before: it says why, and can be replaced or removed."""
    try:
        row = read()
        paused, last_tick_ms = divmod(row.last_tick_ms, _PAUSE_MS)
        return [entry_put(row._replace(last_tick_ms=last_tick_ms, paused=paused > 0))]
    except (CodecError, AttributeError, LookupError, TypeError, ValueError) as error:
        return [entry_put(ScheduleRow.not_read(name, f"it could not be read when the store was migrated: {error!a}",
                                               program))]


def _fired_before(last_tick_ms: int) -> int | None:
    """The first release did not write it down. Ticks are whole minutes; before the first, the last tick was none."""
    return None if last_tick_ms % _MINUTE_MS else last_tick_ms % _PAUSE_MS


def _job(found: dict[str, Any]) -> NewJob:
    known = {name: found[name] for name in _JOB_FIELDS if name in found}
    if known["backoff"] is not None:
        known["backoff"] = Backoff(*known["backoff"])
    known["unique_until"] = UniqueUntil(known.get("unique_until", UniqueUntil.DONE))
    return NewJob(**known)
