"""Conversion of old data other than jobs to key-value entries. Encrypted payloads are copied without decrypting."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.core.cluster.counters import NUMBER_MAX, first_entries
from callboard.core.codec import decode
from callboard.core.errors import CodecError
from callboard.core.execution.slots import desired_puts, draining_put
from callboard.core.limits.stored_admission import put_limit, put_spent
from callboard.core.monitoring.minutes import minute_put
from callboard.core.records import Backoff, Desired, KeyLimit, MinuteEntry, NewJob, ScheduleRow, UniqueUntil
from callboard.core.scheduling.cron_format import entry_put
from callboard.core.storage.ids import id_in_step
from callboard.core.workflows.stored_plans import put_plan, put_result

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
FEED: Final = "news"
PLANS: Final = "workflows"
RESULTS: Final = "results of steps"
"""The parts' names, for the ledger and the report."""
LOCKS: Final = "locks"
BROADCASTS: Final = "broadcasts"
MEMBERS: Final = "members"
SESSIONS: Final = "sessions"
"""Data that is not migrated."""

_PAUSE_MS: Final = 126_227_808_000_000
"""The offset that the old formats added to a paused schedule's last tick."""
_MINUTE_MS: Final = 60_000
_ENTRY_MAX_BYTES: Final = 4 << 20
_JOB_FIELDS: Final = (
    "id",
    "name",
    "queue",
    "body",
    "priority",
    "delay_s",
    "max_attempts",
    "timeout_s",
    "backoff",
    "unique",
    "has_failed_hook",
    "unique_until",
    "unique_period_s",
    "at_most_once",
    "expires_s",
    "result_ttl_s",
    "gate",
)
"""The fields of a schedule's job: stored by name on SQL, and in this order on Redis."""


def cluster(cluster_id: str, term_number: int, lock_number: int) -> Sequence[Put]:
    """Convert the cluster's id and fencing numbers."""
    if not (cluster_id and 0 <= term_number < NUMBER_MAX and 0 <= lock_number < NUMBER_MAX):
        raise ValueError("its id or its numbers are invalid")
    return first_entries(cluster_id, term_number, lock_number)


def cron_of_sql(*row: Any) -> Sequence[Put]:
    """Convert a schedule's row. Since version 6, its program and last firing were stored among the job's fields."""
    name, cron, timezone, missed, window_s, last_tick_ms, version, column = row

    def read() -> ScheduleRow:
        job = decode(column, max_bytes=_ENTRY_MAX_BYTES)
        program, fired_ms = job.get("entry") or ("", _fired_before(last_tick_ms))
        return ScheduleRow(
            name, cron, timezone, missed, window_s, _job(job), last_tick_ms, version, program=program, fired_ms=fired_ms
        )

    return _cron(name, read)


def cron_of_redis(name: str, data: bytes, tick: bytes | None, program: str, fired: bytes | None) -> Sequence[Put]:
    """Convert a schedule from its fields in four hashes."""

    def read() -> ScheduleRow:
        cron, timezone, missed, window_s, version, job, *_ = decode(data, max_bytes=_ENTRY_MAX_BYTES)
        last_tick_ms = int(tick or 0)
        fired_ms = _fired_before(last_tick_ms) if fired is None else int(fired) or None
        return ScheduleRow(
            name,
            cron,
            timezone,
            missed,
            window_s,
            _job(dict(zip(_JOB_FIELDS, job, strict=False))),
            last_tick_ms,
            version,
            program=program,
            fired_ms=fired_ms,
        )

    return _cron(name, read, program)


def desired(overrides: Sequence[tuple[str, str, Any]]) -> list[Entry[Sequence[Put]]]:
    """Convert scale commands, given oldest first. Each node gets one entry, written with its first command."""
    sound = [Desired(queue, node, int(slots)) for queue, node, slots in overrides if _is_valid(queue, node, slots)]
    puts = {put.id: put for put in desired_puts(sound)}

    def entry_puts(queue: str, node: str, slots: object) -> Sequence[Put]:
        if not _is_valid(queue, node, slots):
            raise ValueError("it is not a valid scale command")
        return [puts.pop(node)] if node in puts else []

    return [Entry(f"{order[0]} on {order[1]}", partial(entry_puts, *order)) for order in overrides]


def draining(node: str) -> Sequence[Put]:
    """Convert a node's draining flag."""
    return [draining_put(node)]


def minute(number: int, part: str, data: bytes) -> Sequence[Put]:
    """Convert one minute of history from one part of the cluster."""
    return [minute_put(MinuteEntry(number, part, data))]


def limit(key: str, running: int | None, rate: int | None, per_s: float | None, spent: bytes | None) -> Sequence[Put]:
    """Convert a key's rate usage, and its limits, which exist only if `per_s` is set."""
    numbers = [] if per_s is None else [put_limit(key, KeyLimit(running, rate, float(per_s)))]
    return [*numbers, put_spent(key, spent)] if spent else numbers


def plan(flow: str, check_ms: int, data: bytes) -> Sequence[Put]:
    """Convert a workflow's state as the leader last wrote it."""
    return [put_plan(flow, data, check_ms)]


def result(step: str, position: int | str, data: bytes) -> Sequence[Put]:
    """Convert the result of a workflow's job."""
    return [put_result(id_in_step(step, int(position)), data)]


def _is_valid(queue: str, node: str, slots: object) -> bool:
    return bool(node) and (queue + node).isprintable() and str(slots).isdecimal() and int(str(slots)) < NUMBER_MAX


def _cron(name: str, read: Callable[[], ScheduleRow], program: str = "") -> Sequence[Put]:
    """Convert a schedule. An unreadable one stays listed with the reason, and can be replaced or removed."""
    try:
        row = read()
        paused, last_tick_ms = divmod(row.last_tick_ms, _PAUSE_MS)
        return [entry_put(row._replace(last_tick_ms=last_tick_ms, paused=paused > 0))]
    except (CodecError, AttributeError, LookupError, TypeError, ValueError) as error:
        return [
            entry_put(
                ScheduleRow.not_read(name, f"it could not be read when the store was migrated: {error!a}", program)
            )
        ]


def _fired_before(last_tick_ms: int) -> int | None:
    """Infer the last firing, which the first release did not store. Only real ticks fall on whole minutes."""
    return None if last_tick_ms % _MINUTE_MS else last_tick_ms % _PAUSE_MS


def _job(found: dict[str, Any]) -> NewJob:
    known = {name: found[name] for name in _JOB_FIELDS if name in found}
    if known["backoff"] is not None:
        known["backoff"] = Backoff(*known["backoff"])
    known["unique_until"] = UniqueUntil(known.get("unique_until", UniqueUntil.DONE))
    return NewJob(**known)
