"""The stored form of a cron entry: one key-value entry, whose position is the last decided tick.

A node keeps the fields that it doesn't know, so fields may only be appended.
"""

from __future__ import annotations

from dataclasses import fields, replace
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.errors import CodecError, PayloadTooLarge
from callboard.core.kv.values import Put
from callboard.core.records import Backoff, ManualRun, NewJob, ScheduleRow, SkippedTick, UniqueUntil
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.payload_keys import sealing_of
from callboard.core.storage.unique_keys import bare_key, own_key

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry

CRON: Final = "cron"
FLOW_MAX_BYTES: Final = FRAME_MAX_BYTES
"""The size limit for all encoded jobs of a cron entry's workflow."""
_MAX_BYTES: Final = 2 * FRAME_MAX_BYTES  # a body or workflow, its metadata, and each job's encryption overhead
_ELEMENTS_MAX: Final = 1 << 16
_NUMBER, _NONE = (int, float), type(None)
_ENTRY: Final[Mapping[str, tuple[type, ...]]] = {
    "cron": (str,),
    "timezone": (str,),
    "missed": (str,),
    "window_s": _NUMBER,
    "version": (int,),
    "unreadable": (str,),
    "program": (str,),
    "fired_ms": (int, _NONE),
    "paused": (bool,),
}
"""The fields of ScheduleRow that are stored by name, besides "job" and a workflow's "steps"."""
_JOB: Final[Mapping[str, tuple[type, ...]]] = {
    "id": (str,),
    "name": (str,),
    "queue": (str,),
    "body": (bytes,),
    "priority": (int,),
    "delay_s": _NUMBER,
    "max_attempts": (int, _NONE),
    "timeout_s": (*_NUMBER, _NONE),
    "backoff": (list, _NONE),
    "unique": (str, _NONE),
    "unique_period_s": (*_NUMBER, _NONE),
    "expires_s": (*_NUMBER, _NONE),
    "result_ttl_s": _NUMBER,
    "gate": (bytes, _NONE),
    "waits": (bool,),
    "replaces": (bool,),
    "cancels_at_expiry": (bool,),
}
_OF_A_PUSH: Final = "eta_ms", "on_duplicate", "aliases"
"""The fields that stored jobs lack."""
_JOB_FIELDS: Final = tuple(field.name for field in fields(NewJob) if field.name not in _OF_A_PUSH)
_DEFAULTS: Final = {field.name: field.default for field in fields(NewJob)}


def entry_put(row: ScheduleRow) -> Put:
    """Return the write that stores a cron entry."""
    data = {name: getattr(row, name) for name in _ENTRY} | {"job": job_data(row.job)} | _history_data(row)
    if row.job.unique is not None:
        data["has_stored_key"] = True
    if row.module:
        data["module"] = row.module
    if row.own_options is not None:
        data |= {"own_options": list(row.own_options), "default_queue": row.default_queue}
    return _put(row, data | {"steps": _steps_data(row.steps)} if row.steps else data)


def history_put(stored: KvEntry, row: ScheduleRow) -> Put:
    """Update a readable entry's ticks, runs and pause, and preserve the rest, as a newer version may store more."""
    return _put(row, _data(stored) | _history_data(row))


def _history_data(row: ScheduleRow) -> dict[str, Any]:
    return {
        "fired_ms": row.fired_ms,
        "paused": row.paused,
        "fired_spans": [list(span) for span in row.fired_spans],
        "manual_run": row.manual_run and list(row.manual_run),
        "skipped": row.skipped and list(row.skipped),
    }


def check_flow(name: str, jobs: Sequence[NewJob]) -> None:
    """Raise PayloadTooLarge unless these jobs of a workflow fit in a cron entry."""
    try:
        encode(_steps_data(jobs), max_bytes=FLOW_MAX_BYTES, flat=True)
    except PayloadTooLarge as error:
        raise PayloadTooLarge(
            f"the {len(jobs) - 1:,} jobs of workflow {name!r} have more than the {FLOW_MAX_BYTES:,} "
            "bytes that a cron entry keeps: schedule a job that pushes or runs the workflow",
            cause=error,
        ) from error


def _steps_data(jobs: Sequence[NewJob]) -> list[dict[str, Any]]:
    """Convert a workflow's jobs to plain data, omitting defaults because there may be thousands."""
    return [{name: value for name, value in job_data(job).items() if value != _DEFAULTS[name]} for job in jobs]


def job_data(job: NewJob) -> dict[str, Any]:
    """Convert a job to plain data."""
    return {name: getattr(job, name) for name in _JOB_FIELDS}


def entry_of(stored: KvEntry) -> ScheduleRow:
    """Decode a cron entry, ignoring fields of newer versions. Return a placeholder if it is unreadable."""
    program = ""
    try:
        found = _data(stored)
        program = found["program"] if isinstance(found["program"], str) else ""
        _check(found, _ENTRY)
        own, run, skipped = found.get("own_options"), found.get("manual_run"), found.get("skipped")
        return ScheduleRow(
            name=stored.id,
            job=job_in(found["job"]) if found.get("has_stored_key") else _with_own_key(job_in(found["job"])),
            last_tick_ms=stored.position,
            steps=tuple(job_in({"unique_until": UniqueUntil.DONE, **one}) for one in found.get("steps", ())),
            module=str(found.get("module", "")),
            own_options=None if own is None else tuple(map(str, own)),
            default_queue=str(found.get("default_queue", "")),
            fired_spans=tuple((int(first), int(last)) for first, last in found.get("fired_spans", ())),
            manual_run=ManualRun(int(run[0]), str(run[1]), int(run[2])) if run else None,
            skipped=SkippedTick(int(skipped[0]), str(skipped[1])) if skipped else None,
            **{name: found[name] for name in _ENTRY},
        )
    except (CodecError, AttributeError, TypeError, LookupError, ValueError, OverflowError) as error:
        return ScheduleRow.not_read(stored.id, f"it can't be read from the store: {error!r}", program)


def _with_own_key(job: NewJob) -> NewJob:
    """Give a job's bare unique key to its name. An entry without `has_stored_key` has it as it was given."""
    if job.unique is None or job.name == FLOW_NAME or bare_key(job.unique) != job.unique:
        return job
    return replace(job, unique=own_key(job.unique, job.name))


def encrypted(store: KvStore, row: ScheduleRow) -> ScheduleRow:
    """Encrypt an entry's arguments if there is a payload key. An unchanged entry gives the same bytes again."""
    if (sealing := sealing_of(store)) is None:
        return row
    return _with_bodies(row, lambda job, owner: sealing.seal_body(job, "schedule", owner))


def decrypted(store: KvStore, row: ScheduleRow) -> ScheduleRow:
    """Reverse `encrypted`. If that fails, the entry is marked as unreadable."""
    if (sealing := sealing_of(store)) is None:
        return row
    try:
        return _with_bodies(row, lambda job, owner: sealing.open_body(job.body, job.name, "schedule", owner))
    except CodecError as error:
        return row if row.unreadable else row._replace(unreadable=error.message)


def _with_bodies(row: ScheduleRow, body_of: Callable[[NewJob, str], bytes]) -> ScheduleRow:
    """Replace each job's arguments. `body_of` also gets their owner: names of entries have no spaces."""
    return row._replace(
        job=replace(row.job, body=body_of(row.job, row.name)),
        steps=tuple(replace(step, body=body_of(step, f"{row.name} {step.id}")) for step in row.steps),
    )


def _data(stored: KvEntry) -> Any:
    return decode(stored.data, max_bytes=_MAX_BYTES, array_max=_ELEMENTS_MAX)


def _put(row: ScheduleRow, data: Mapping[str, object]) -> Put:
    return Put(CRON, row.name, encode(data, max_bytes=_MAX_BYTES, what="a schedule's job"), position=row.last_tick_ms)


def job_in(found: dict[str, Any]) -> NewJob:
    """Reverse `job_data`. Raises CodecError, TypeError, LookupError or ValueError for malformed data."""
    known = {name: found[name] for name in _JOB_FIELDS if name in found}
    _check(known, _JOB)
    if known.get("backoff") is not None:
        known["backoff"] = Backoff(*map(float, known["backoff"][: len(Backoff._fields)]))
    known["unique_until"] = UniqueUntil(known["unique_until"])
    return NewJob(**known)


def _check(found: Mapping[str, object], types: Mapping[str, tuple[type, ...]]) -> None:
    for name, allowed in types.items():
        if name in found and not isinstance(found[name], allowed):
            raise CodecError(f"its {name} is of the type {type(found[name]).__name__}")
